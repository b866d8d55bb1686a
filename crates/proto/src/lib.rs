//! Wire and record types of etcd v3: messages of clients and of Raft, and the records in the backend's tables.
//!
//! **This crate is offered** for other programs.
//!
//! `xtask/protogen` generates `src/generated` from the `.proto` files in `proto/`. The generated code is checked in, so that
//! nobody needs a Protobuf compiler. Bytes fields are [`bytes::Bytes`]. Enum fields are `i32`, with a matching Rust enum. Unknown
//! fields are dropped when decoding. Packages keep their Protobuf names. To decode messages from clients or from etcd's log, use
//! [`decode`], which accepts everything that Go's library accepts.
//!
//! ```
//! use quorate_proto::etcdserverpb::PutRequest;
//! use quorate_proto::prost::Message;
//!
//! let put = PutRequest { key: "foo".into(), value: "bar".into(), ..Default::default() };
//! let bytes = put.encode_to_vec();
//! assert_eq!(PutRequest::decode(&bytes[..]).unwrap(), put);
//! ```
#![allow(
    missing_docs,
    reason = "generated from the .proto files, where only what is not plain is commented"
)]
#![allow(clippy::all, reason = "generated code")]
#![allow(
    unused_qualifications,
    reason = "generated code names prost by its full path"
)]

pub mod concurrency;
mod decode;
mod decoded_size;
mod descriptor;
mod descriptor_set;
mod id;
mod raft_message;
mod redact;
mod schema;
mod status;
mod version;

// Messages contain types of these crates.
pub use bytes;
pub use prost;

pub use decode::{Decodable, DecodeError, TXN_STACK_BYTES, decode};
pub use decoded_size::decoded_txn_bytes;
pub use descriptor::{
    EnumDescriptor, EnumRef, FieldDescriptor, FieldType, MessageDescriptor, MessageRef,
    MethodDescriptor,
};
pub use id::{ClusterId, LeaseId, MemberId};
pub use version::Version;

pub mod authpb {
    include!("generated/authpb.rs");
}
pub mod etcdserverpb {
    include!("generated/etcdserverpb.rs");
}
pub mod leasepb {
    include!("generated/leasepb.rs");
}
pub mod membershippb {
    include!("generated/membershippb.rs");
}
pub mod mvccpb {
    include!("generated/mvccpb.rs");
}
pub mod raftpb {
    include!("generated/raftpb.rs");
}
pub mod snappb {
    include!("generated/snappb.rs");
}
pub mod v3electionpb {
    include!("generated/v3electionpb.rs");
}
pub mod v3lockpb {
    include!("generated/v3lockpb.rs");
}
pub mod walpb {
    include!("generated/walpb.rs");
}
pub mod grpc {
    pub mod health {
        pub mod v1 {
            include!("generated/grpc.health.v1.rs");
        }
    }
    pub mod reflection {
        pub mod v1 {
            include!("generated/grpc.reflection.v1.rs");
        }
        pub mod v1alpha {
            include!("generated/grpc.reflection.v1alpha.rs");
        }
    }
}

/// Serialized `FileDescriptorSet` of all `.proto` files, for server reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/descriptors.bin");
