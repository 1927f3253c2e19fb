//! Tests TLS and HTTP probes against mock servers that inject faults.

mod bodies;
mod certificates;
mod grpc;
mod hls_viewer;
mod identities;
mod key_files;
mod media;
mod tls;
mod versions;
mod whip;
