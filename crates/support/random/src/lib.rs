//! Seeded random numbers for tests, fuzz targets and simulations.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! The same seed gives the same numbers in every version, because recorded seeds must repeat their runs.
//!
//! ```
//! use quorate_random::SplitMix64;
//!
//! let mut random = SplitMix64::new(7);
//! assert!(random.below(10) < 10);
//! assert_eq!(SplitMix64::new(7).next_u64(), SplitMix64::new(7).next_u64());
//! ```

mod split_mix64;

pub use split_mix64::SplitMix64;
