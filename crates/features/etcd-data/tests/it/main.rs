//! Tests of the conversions on directories that were recorded from real etcd, on a simulated disk.

#[cfg(test)]
mod conversions;
#[cfg(test)]
mod crashes;
#[cfg(test)]
mod recorded;
#[cfg(test)]
mod salvage;
