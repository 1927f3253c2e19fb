//! Tests non-HTTP probes against mock servers that inject faults.

mod agent;
mod dns;
mod exec;
mod external_targets;
mod mock_udp;
mod publish;
mod rtmp;
mod srt;
mod stalls;
mod stun;
