//! SRT as an encoder, after the handshake: a data packet with a picture, which the listener's program must read.
//!
//! An accepted handshake proves little. SRS accepts every caller, runs its hooks then, and shuts a refused stream down, so the stream must
//! stay open for a moment. An acknowledgement proves no more: libsrt sends it from a thread of its own, even if its program hangs. But
//! each ACK reports the free space in the receive buffer, which shrinks with every packet that the program has not read. So the probe
//! sends padding once the picture is due for delivery, until the free space stops shrinking.

use std::time::Duration;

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
/// The offset of "Available Buffer Size" after the header of an ACK.
const FREE_SPACE_AT: usize = 12;
/// Flags in the second word of a data packet (§3.1): the only packet of its message; the even key.
const WHOLE_MESSAGE: u32 = 0xC000_0000;
const EVEN_KEY: u32 = 1 << 27;
/// Sequence numbers have 31 bits.
const SEQUENCES: u32 = 0x7FFF_FFFF;
/// The time between packets of padding.
const PADDING_EVERY: Duration = Duration::from_millis(100);

/// An accepted stream.
pub(super) struct Accepted<'s> {
    pub(super) asking: &'s Datagrams,
    /// Our socket id.
    pub(super) ours: u32,
    /// The listener's socket id.
    pub(super) theirs: u32,
    /// The sequence number of the first data packet.
    pub(super) first: u32,
    /// The probe's time when the stream was accepted. Timestamps count from it.
    pub(super) since: Duration,
    /// How long the listener buffers a packet before its program can read it.
    pub(super) latency: Duration,
    /// The stream's key, if the check has a passphrase.
    pub(super) key: Option<&'s StreamKey>,
}

/// A control packet that matters to a sender.
enum Control {
    Ack {
        number: [u8; 4],
        /// The sequence number of the first packet that has not arrived.
        next: u32,
        /// The free space in the receive buffer; a light ACK has none.
        free: Option<u32>,
    },
    Shutdown,
}

impl Accepted<'_> {
    /// Sends the picture, and waits until the listener keeps the stream and its program has read from it.
    pub(super) async fn publish(&self, deadline: &Deadline) -> Result<(), Fault> {
        let free = self.deliver(0, picture::transport_stream(), deadline).await?;
        let hold = deadline.hold();
        self.keep_open(hold, deadline).await?;
        let Some(free) = free else { return Ok(()) };
        // The program cannot read before the latency has passed. If that leaves no time to see it read, nothing more can be proved. The
        // probe waits anyway: its duration lengthens the deadlines of later probes, up to the check's timeout.
        let readable_in = (self.since + self.latency + PADDING_EVERY).saturating_sub(deadline.passed());
        let usable = deadline.left().saturating_sub(2 * hold);
        if self.latency > hold && readable_in > usable {
            return self.keep_open(usable, deadline).await;
        }
        self.keep_open(readable_in.min(usable), deadline).await?;
        self.confirm_reading(free, deadline).await
    }

    /// Sends padding until an ACK reports no less free space than the one before it.
    async fn confirm_reading(&self, mut free: u32, deadline: &Deadline) -> Result<(), Fault> {
        let unread = || {
            Fault::at(LAYER, format!("the stream was accepted, and the server did not read it {deadline}"))
        };
        let mut index = 1;
        loop {
            match self.deliver(index, picture::padding(), deadline).await {
                Ok(Some(now_free)) if now_free < free => free = now_free,
                Ok(_) => return Ok(()),
                Err(_) if index > 1 && deadline.left().is_zero() => return Err(unread()),
                Err(fault) => return Err(fault),
            }
            self.keep_open(PADDING_EVERY.min(deadline.left()), deadline).await?;
            if deadline.left().is_zero() {
                return Err(unread());
            }
            index += 1;
        }
    }

    /// Sends the data packet with this index, and returns the free space that its ACK reports.
    async fn deliver(&self, index: u32, payload: Vec<u8>, deadline: &Deadline) -> Result<Option<u32>, Fault> {
        let packet = self.packet(index, payload, deadline.passed().saturating_sub(self.since));
        let is_reply = |control: &Control| match control {
            Control::Ack { next, .. } => *next == self.sequence(index + 1),
            Control::Shutdown => true,
        };
        let reply =
            self.asking.ask(LAYER, &packet, deadline, |octets| self.read(octets).filter(is_reply)).await?;
        let Control::Ack { number, free, .. } = reply else { return Err(shut_down()) };
        let mut confirmation = [control(IS_ACKACK, self.theirs), vec![0; 4]].concat();
        confirmation[4..8].copy_from_slice(&number);
        self.asking.send_and_forget(&confirmation);
        Ok(free)
    }

    /// Waits for `span`; fails if the listener shuts the stream down meanwhile.
    async fn keep_open(&self, span: Duration, deadline: &Deadline) -> Result<(), Fault> {
        let end = |octets: &[u8]| self.read(octets).filter(|control| matches!(control, Control::Shutdown));
        match deadline.wait_for(span, self.asking.receive(end)).await.transpose()? {
            Some(_) => Err(shut_down()),
            None => Ok(()),
        }
    }

    fn sequence(&self, index: u32) -> u32 {
        self.first.wrapping_add(index) & SEQUENCES
    }

    fn packet(&self, index: u32, mut payload: Vec<u8>, timestamp: Duration) -> Vec<u8> {
        let sequence = self.sequence(index);
        if let Some(key) = self.key {
            key.encrypt(sequence, &mut payload);
        }
        let message = WHOLE_MESSAGE | self.key.map_or(0, |_| EVEN_KEY) | (index + 1);
        let at_us = u32::try_from(timestamp.as_micros()).unwrap_or(u32::MAX);
        [[sequence, message, at_us, self.theirs].map(u32::to_be_bytes).concat(), payload].concat()
    }

    fn read(&self, octets: &[u8]) -> Option<Control> {
        let (header, rest) = octets.split_first_chunk::<HEADER>()?;
        let word = |at: usize| rest.get(at..)?.first_chunk().copied().map(u32::from_be_bytes);
        match u16::from_be_bytes([header[0], header[1]]) {
            _ if !header.ends_with(&self.ours.to_be_bytes()) => None,
            IS_SHUTDOWN => Some(Control::Shutdown),
            IS_ACK => Some(Control::Ack {
                number: *header[4..].first_chunk()?,
                next: word(0)?,
                free: word(FREE_SPACE_AT),
            }),
            _ => None,
        }
    }
}

fn shut_down() -> Fault {
    Fault::at(LAYER, "accepted, then shut down: does the server let the probe publish?")
}
