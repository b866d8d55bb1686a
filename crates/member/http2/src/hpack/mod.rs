//! HPACK, the compression of header fields. Source: RFC 7541.
mod decoder;
mod encoder;
mod huffman;
mod integer;
mod table;

pub(crate) use decoder::Decoder;
pub use decoder::Field;
pub(crate) use encoder::Encoder;
