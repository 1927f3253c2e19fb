//! dnstap: streams complete queries and responses, with timestamps and addresses, to a reader over a socket.
//!
//! ```text
//! message       query and response -> AUTH_QUERY, AUTH_RESPONSE in protobuf, one frame each -> bounded FrameQueue
//! frame_stream  FrameQueue -> Frame Streams to the reader: handshake, frames, shutdown; reconnects automatically
//! ```

mod frame_stream;
mod message;
mod queue;

pub use frame_stream::run_writer;
pub use message::DnstapSender;
pub use queue::{DnstapCounters, FrameQueue};
