//! Tests of media servers, encoders and viewers.

mod eviction;
mod media_servers;
mod publish;
#[cfg(target_os = "linux")]
mod viewer_failover;
