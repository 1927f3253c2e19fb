//! Publishes an SRT stream after the handshake: sends a data packet with the test frames, which the listening
//! application must read.
//!
//! An accepted handshake is not enough. SRS accepts every caller, then runs its hooks and shuts down a
//! rejected stream, so the stream must stay open briefly. An ACK is not enough either: libsrt sends it from
//! its own thread, even if the application hangs. However, each ACK reports the free space in the receive
//! buffer, which shrinks with every packet that the application has not read. So once the frames are due for
//! delivery, the probe sends padding until the free space stops shrinking.

use std::time::Duration;

use super::crypto::StreamKey;
use super::{HEADER_LEN, TYPE_SHUTDOWN, build_control_header};
use crate::probe::deadline::ProbeDeadline;
use crate::probe::error::ProbeError;
use crate::probe::test_frame;
use crate::probe::udp::UdpProbeSocket;

const LAYER: &str = "publish";
/// The first two bytes of an ACK and an ACKACK (draft-sharabayko-srt §3.2.4, §3.2.8).
const TYPE_ACK: u16 = 0x8002;
const TYPE_ACKACK: u16 = 0x8006;
/// The offset of "Available Buffer Size" after the header of an ACK.
const FREE_SPACE_OFFSET: usize = 12;
/// Flags in the second word of a data packet (§3.1): the packet is a complete message; it is encrypted with
/// the even key.
const SOLO_PACKET: u32 = 0xC000_0000;
const EVEN_KEY: u32 = 1 << 27;
/// Sequence numbers have 31 bits.
const SEQUENCE_MASK: u32 = 0x7FFF_FFFF;
/// The time between padding packets.
const PADDING_INTERVAL: Duration = Duration::from_millis(100);

/// The sending side of a stream that the listener has accepted.
pub(super) struct SrtSender<'s> {
    pub(super) socket: &'s UdpProbeSocket,
    pub(super) local_socket_id: u32,
    pub(super) peer_socket_id: u32,
    /// The sequence number of the first data packet.
    pub(super) initial_sequence: u32,
    /// The probe's elapsed time when the stream was accepted. Packet timestamps are relative to it.
    pub(super) accepted_at: Duration,
    /// How long the listener buffers a packet before its application can read it.
    pub(super) latency: Duration,
    /// The stream's key, if the check has a passphrase.
    pub(super) key: Option<&'s StreamKey>,
}

/// A control packet that is relevant to a sender.
enum SrtControlPacket {
    Ack {
        number: [u8; 4],
        /// The sequence number of the first packet that has not arrived.
        next_sequence: u32,
        /// The free space in the receive buffer. A light ACK omits it.
        free_space: Option<u32>,
    },
    Shutdown,
}

impl SrtSender<'_> {
    /// Publishes a short test video over SRT, and confirms that the listener keeps the stream open and, if
    /// the deadline allows, that the media server behind it reads the data.
    pub(super) async fn publish(&self, deadline: &ProbeDeadline) -> Result<(), ProbeError> {
        let free_space = self.send_and_await_ack(0, test_frame::build_transport_stream(), deadline).await?;
        let hold_time = deadline.stream_hold_time();
        self.keep_open(hold_time, deadline).await?;
        let Some(free_space) = free_space else { return Ok(()) };
        // The application cannot read until the latency has passed. If that leaves no time to observe a read,
        // nothing more can be verified. The probe still waits, because its duration raises the deadlines of
        // later probes, up to the check's timeout.
        let readable_in =
            (self.accepted_at + self.latency + PADDING_INTERVAL).saturating_sub(deadline.elapsed());
        let usable = deadline.remaining().saturating_sub(2 * hold_time);
        if self.latency > hold_time && readable_in > usable {
            return self.keep_open(usable, deadline).await;
        }
        self.keep_open(readable_in.min(usable), deadline).await?;
        self.confirm_application_reads(free_space, deadline).await
    }

    /// Confirms that the application behind the SRT listener reads the stream: sends padding until an ACK
    /// reports at least as much free receive buffer space as the previous one, starting from `free_space`.
    /// Fails if the deadline expires first.
    async fn confirm_application_reads(
        &self,
        mut free_space: u32,
        deadline: &ProbeDeadline,
    ) -> Result<(), ProbeError> {
        let not_read_error = || {
            ProbeError::at_layer(LAYER, format!("server accepted the stream but did not read it {deadline}"))
        };
        let mut index = 1;
        loop {
            match self.send_and_await_ack(index, test_frame::build_null_packet(), deadline).await {
                Ok(Some(new_free_space)) if new_free_space < free_space => free_space = new_free_space,
                Ok(_) => return Ok(()),
                Err(_) if index > 1 && deadline.remaining().is_zero() => return Err(not_read_error()),
                Err(error) => return Err(error),
            }
            self.keep_open(PADDING_INTERVAL.min(deadline.remaining()), deadline).await?;
            if deadline.remaining().is_zero() {
                return Err(not_read_error());
            }
            index += 1;
        }
    }

    /// Sends data packet `index`. Returns the free buffer space that its ACK reports, or `None` if the ACK
    /// has no such field.
    async fn send_and_await_ack(
        &self,
        index: u32,
        payload: Vec<u8>,
        deadline: &ProbeDeadline,
    ) -> Result<Option<u32>, ProbeError> {
        let packet =
            self.build_data_packet(index, payload, deadline.elapsed().saturating_sub(self.accepted_at));
        let is_reply = |control: &SrtControlPacket| match control {
            SrtControlPacket::Ack { next_sequence, .. } => *next_sequence == self.sequence_number(index + 1),
            SrtControlPacket::Shutdown => true,
        };
        let reply = self
            .socket
            .send_request(LAYER, &packet, deadline, |bytes| self.parse_control_packet(bytes).filter(is_reply))
            .await?;
        let SrtControlPacket::Ack { number, free_space, .. } = reply else { return Err(shutdown_error()) };
        let mut ackack = [build_control_header(TYPE_ACKACK, self.peer_socket_id), vec![0; 4]].concat();
        ackack[4..8].copy_from_slice(&number);
        self.socket.send_and_forget(&ackack);
        Ok(free_space)
    }

    /// Waits for `duration`. Fails if the listener shuts down the stream in that time.
    async fn keep_open(&self, duration: Duration, deadline: &ProbeDeadline) -> Result<(), ProbeError> {
        let parse_shutdown = |bytes: &[u8]| {
            self.parse_control_packet(bytes).filter(|control| matches!(control, SrtControlPacket::Shutdown))
        };
        match deadline.wait_for(duration, self.socket.receive(parse_shutdown)).await.transpose()? {
            Some(_) => Err(shutdown_error()),
            None => Ok(()),
        }
    }

    fn sequence_number(&self, index: u32) -> u32 {
        self.initial_sequence.wrapping_add(index) & SEQUENCE_MASK
    }

    /// `index` counts from 0. Encrypts the payload if the stream has a key.
    fn build_data_packet(&self, index: u32, mut payload: Vec<u8>, timestamp: Duration) -> Vec<u8> {
        let sequence = self.sequence_number(index);
        if let Some(key) = self.key {
            key.encrypt(sequence, &mut payload);
        }
        let message = SOLO_PACKET | self.key.map_or(0, |_| EVEN_KEY) | (index + 1);
        let timestamp_us = u32::try_from(timestamp.as_micros()).unwrap_or(u32::MAX);
        [[sequence, message, timestamp_us, self.peer_socket_id].map(u32::to_be_bytes).concat(), payload]
            .concat()
    }

    /// Parses an ACK or shutdown addressed to our socket. Returns `None` for any other packet.
    fn parse_control_packet(&self, bytes: &[u8]) -> Option<SrtControlPacket> {
        let (header, rest) = bytes.split_first_chunk::<HEADER_LEN>()?;
        let read_u32 = |offset: usize| rest.get(offset..)?.first_chunk().copied().map(u32::from_be_bytes);
        match u16::from_be_bytes([header[0], header[1]]) {
            _ if !header.ends_with(&self.local_socket_id.to_be_bytes()) => None,
            TYPE_SHUTDOWN => Some(SrtControlPacket::Shutdown),
            TYPE_ACK => Some(SrtControlPacket::Ack {
                number: *header[4..].first_chunk()?,
                next_sequence: read_u32(0)?,
                free_space: read_u32(FREE_SPACE_OFFSET),
            }),
            _ => None,
        }
    }
}

fn shutdown_error() -> ProbeError {
    ProbeError::at_layer(
        LAYER,
        "server accepted the stream, then shut it down; check that the server allows the probe to publish",
    )
}
