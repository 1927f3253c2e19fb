//! The authoritative core: turns the compiled configuration and health status into DNS responses.

pub mod answer;
pub(crate) mod capacity;
pub mod content_steering;
pub mod dynamic;
pub mod export;
pub mod impact;
pub mod plan;
pub mod publisher;
pub mod rerank;
pub mod snapshot;
pub mod update;
