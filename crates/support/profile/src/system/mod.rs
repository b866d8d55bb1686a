//! The parts that only Linux has.
mod cpu;
mod modules;
mod signal;
mod unwind;

pub use cpu::cpu_profile;
pub(crate) use modules::loaded_modules;
