//! The parts that only Linux has. Other systems get `fallback.rs` in place of this module.
mod cpu;
mod modules;
mod signal;
mod unwind;

pub use cpu::cpu_profile;
pub(crate) use modules::loaded_modules;
