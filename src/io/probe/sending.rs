//! SRT as an encoder, after the handshake: one data packet with a picture, which the listener must acknowledge.
//!
//! An accepted handshake proves little. SRS accepts every caller, runs its hooks then, and shuts a refused stream down; libsrt acknowledges
//! packets on a thread of its own. So the stream must also stay open for a moment after the acknowledgement.

use std::time::Duration;

use tokio::time::timeout;

use super::deadline::Deadline;
use super::fault::Fault;
use super::keying::StreamKey;
use super::picture;
use super::srt::{HEADER, IS_SHUTDOWN, control};
use super::udp::Datagrams;

const LAYER: &str = "publish";
/// The first two octets of an ACK and an ACKACK (draft-sharabayko-srt §3.2.4, §3.2.8).
const IS_ACK: u16 = 0x8002;
const IS_ACKACK: u16 = 0x8006;
/// The second word of a data packet (§3.1): the only packet of message 1; and its flag for the even key.
const WHOLE_MESSAGE: u32 = 0xC000_0001;
const EVEN_KEY: u32 = 1 << 27;
/// Sequence numbers have 31 bits.
const SEQUENCES: u32 = 0x7FFF_FFFF;

/// An accepted stream.
pub(super) struct Accepted<'s> {
    pub(super) asking: &'s Datagrams,
    /// Our socket id.
    pub(super) ours: u32,
    /// The listener's socket id.
    pub(super) theirs: u32,
    /// The sequence number of the first data packet.
    pub(super) first: u32,
    /// The time since the conclusion was sent, from which timestamps count.
    pub(super) age: Duration,
    /// The stream's key, if the check has a passphrase.
    pub(super) key: Option<&'s StreamKey>,
}

/// A control packet that matters to a sender.
enum Heard {
    /// The picture has arrived; the number of the ACK.
    Acknowledged([u8; 4]),
    ShutDown,
}

impl Accepted<'_> {
    /// Sends the picture, and waits until the listener has it and keeps the stream.
    pub(super) async fn publish(&self, deadline: &Deadline) -> Result<(), Fault> {
        let shut_down =
            || Fault::at(LAYER, "accepted, then shut down: does the server let the probe publish?");
        let heard = self.asking.ask(LAYER, &self.packet(), deadline, |octets| self.heard(octets)).await?;
        let Heard::Acknowledged(number) = heard else { return Err(shut_down()) };
        let mut confirmation = [control(IS_ACKACK, self.theirs), vec![0; 4]].concat();
        confirmation[4..8].copy_from_slice(&number);
        self.asking.send_and_forget(&confirmation);
        let end = |octets: &[u8]| self.heard(octets).filter(|heard| matches!(heard, Heard::ShutDown));
        match timeout(deadline.hold(), self.asking.receive(end)).await {
            Ok(ended) => Err(ended.map_or_else(|fault| fault, |_| shut_down())),
            Err(_) => Ok(()),
        }
    }

    fn packet(&self) -> Vec<u8> {
        let mut payload = picture::transport_stream();
        if let Some(key) = self.key {
            key.encrypt(self.first, &mut payload);
        }
        let message = WHOLE_MESSAGE | self.key.map_or(0, |_| EVEN_KEY);
        let at_us = u32::try_from(self.age.as_micros()).unwrap_or(u32::MAX);
        [[self.first, message, at_us, self.theirs].map(u32::to_be_bytes).concat(), payload].concat()
    }

    fn heard(&self, octets: &[u8]) -> Option<Heard> {
        let (header, rest) = octets.split_first_chunk::<HEADER>()?;
        let next = ((self.first + 1) & SEQUENCES).to_be_bytes();
        match u16::from_be_bytes([header[0], header[1]]) {
            _ if !header.ends_with(&self.ours.to_be_bytes()) => None,
            IS_SHUTDOWN => Some(Heard::ShutDown),
            IS_ACK if rest.starts_with(&next) => header[4..].first_chunk().copied().map(Heard::Acknowledged),
            _ => None,
        }
    }
}
