//! Tests that run seeds. They check that all pass, and that the same seed gives the same run.
mod regression_seeds;
mod seeds;
mod v2;
