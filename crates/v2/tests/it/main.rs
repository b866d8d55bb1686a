//! Tests of the tree over a real store on a simulated disk.
mod harness;
mod import;
mod model;
mod rules;
