//! Fuzz targets on bytes, one for each parser of this project. The README says how to run them.

mod input;
mod target;

mod archive;
mod certificates;
mod etcd_directory;
mod gateway_json;
mod http1;
mod http2;
mod image;
mod kubernetes;
mod log;
mod peer_messages;
mod protobuf;

pub use target::{TARGETS, Target};
