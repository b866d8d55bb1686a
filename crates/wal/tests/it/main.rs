//! Tests of the public API.

#[cfg(test)]
mod crash;
#[cfg(test)]
mod damage;
#[cfg(test)]
mod harness;
#[cfg(test)]
mod history;
#[cfg(test)]
mod reader;
#[cfg(test)]
mod recovery_decisions;
#[cfg(test)]
mod salvage;
#[cfg(test)]
mod unreadable_blocks;
#[cfg(test)]
mod writer;
