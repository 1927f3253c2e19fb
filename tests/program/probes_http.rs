//! Probes that speak TLS and HTTP, against servers of our own that can be made to misbehave.

mod bodies;
mod certificates;
mod grpc;
mod handshakes;
mod identities;
mod media;
mod sessions;
mod versions;
