//! gRPC connections to etcd endpoints, over TCP or Unix sockets, with or without TLS.
