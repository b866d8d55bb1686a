//! Tests of the tree over a real store on a simulated disk.
mod harness;
mod import;
mod limits;
mod model;
mod rules;
