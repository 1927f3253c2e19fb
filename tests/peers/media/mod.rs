//! Tests of media servers, encoders and viewers.

mod eviction;
mod media_servers;
mod mediamtx;
mod publish;
mod viewer_failover;
