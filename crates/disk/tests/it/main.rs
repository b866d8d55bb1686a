//! Tests of the crate's public API.

#[cfg(test)]
mod contract;
mod directory;
#[cfg(test)]
mod pinned;
#[cfg(test)]
mod replace;
#[cfg(test)]
mod simulated;
