//! Look-ups of SRV records and of the names of an address.
