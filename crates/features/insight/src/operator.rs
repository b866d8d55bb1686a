//! Messages of the service `quorate.v1.Operator`, which `xtask/protogen` generates from `proto/`.
#![allow(
    missing_docs,
    unused_qualifications,
    clippy::all,
    reason = "generated code"
)]

include!("generated/quorate.v1.rs");
