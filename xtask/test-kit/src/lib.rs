//! Certificates, HTTP/1 requests and child processes for tests and benchmarks. It depends on no crate of the product, so the
//! tests of each can use it.

mod authority;
pub mod certificates;
mod child;
pub mod http1;

pub use authority::{Authority, CertificateFiles, TlsFiles};
pub use child::KillOnDrop;
