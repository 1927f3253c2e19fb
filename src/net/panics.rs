//! Logs panics in the query handler, which are always bugs. Each source location is logged once, with the
//! packet, so that a flood of such packets cannot flood the log.

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::panic::{self, PanicHookInfo};
use std::sync::{Mutex, Once};

use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::text::encode_hex;
use steerdns_core::dns::wire::query::HEADER_LEN;

/// How many bytes at the end of a packet are saved while it is handled. They almost always include its OPT
/// record.
const TAIL_LEN: usize = 64;

thread_local! {
    /// The location and message of this thread's last handler panic.
    static LAST_PANIC: RefCell<Option<CapturedPanic>> = const { RefCell::new(None) };
    static IN_HANDLER: Cell<bool> = const { Cell::new(false) };
}

/// Installs a panic hook that captures panics in the query handler, so that each is logged once with its
/// packet. Other panics go to the previous hook.
pub fn install_panic_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if IN_HANDLER.get() {
                LAST_PANIC.set(Some(CapturedPanic::new(info)));
            } else {
                previous_hook(info);
            }
        }));
    });
}

/// Marks the current thread as running the query handler until dropped, so that the panic hook captures its
/// panics.
pub(crate) struct HandlerPanicGuard(());

impl HandlerPanicGuard {
    #[inline]
    pub(crate) fn enter() -> HandlerPanicGuard {
        IN_HANDLER.set(true);
        HandlerPanicGuard(())
    }
}

impl Drop for HandlerPanicGuard {
    #[inline]
    fn drop(&mut self) {
        IN_HANDLER.set(false);
    }
}

struct CapturedPanic {
    /// The source location, or `None` if the hook did not see the panic.
    location: Option<String>,
    /// The text for the log: `location: message`.
    description: String,
}

impl CapturedPanic {
    fn new(info: &PanicHookInfo<'_>) -> CapturedPanic {
        let location = info.location().map_or_default(ToString::to_string);
        let payload = info.payload();
        let text = payload
            .downcast_ref::<&str>()
            .copied()
            .or_else(|| payload.downcast_ref::<String>().map(String::as_str));
        let message = text.unwrap_or("(no message)");
        CapturedPanic { description: format!("{location}: {message}"), location: Some(location) }
    }
}

/// The source locations of the handler panics logged so far, across all worker threads.
#[derive(Debug, Default)]
pub struct HandlerPanicLog(Mutex<HashSet<Option<String>>>);

/// The maximum number of locations that are logged. Further panics are only counted.
const MAX_LOGGED_LOCATIONS: usize = 100;

impl HandlerPanicLog {
    /// Logs this thread's last handler panic, unless its location was logged before. The query is
    /// reconstructed from `packet` and `buf`, which the response has partly overwritten.
    #[cold]
    pub(crate) fn log_panic(&self, packet: &SavedPacket, buf: &[u8]) {
        if let Some(description) = self.take_new_panic() {
            let packet = packet.reconstruct_hex(buf);
            tracing::error!(
                %packet, "the query handler panicked at {description} (this is a bug); sent SERVFAIL in \
                          response to packet {packet}"
            );
        }
    }

    /// Logs this thread's last panic as one in a zone transfer, unless its source location was logged before.
    #[cold]
    pub(crate) fn log_transfer_panic(&self) {
        if let Some(description) = self.take_new_panic() {
            tracing::error!(
                "a zone transfer panicked at {description} (this is a bug); the connection was closed"
            );
        }
    }

    /// Takes the description of this thread's last handler panic. Returns `None` if its location has been
    /// logged before, or too many have.
    fn take_new_panic(&self) -> Option<String> {
        let CapturedPanic { location, description } = LAST_PANIC
            .take()
            .unwrap_or_else(|| CapturedPanic { location: None, description: "an unknown location".into() });
        let mut logged = lock_ignore_poison(&self.0);
        // Deduplicate by location only. A message may contain values from the packet, and a flood of variants
        // would hide other bugs.
        (logged.len() < MAX_LOGGED_LOCATIONS && logged.insert(location)).then_some(description)
    }
}

/// The header and tail of a query, saved before the response overwrites them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SavedPacket {
    pub(crate) header: [u8; HEADER_LEN],
    tail: [u8; TAIL_LEN],
    len: usize,
}

impl SavedPacket {
    pub(crate) const EMPTY: SavedPacket =
        SavedPacket { header: [0; HEADER_LEN], tail: [0; TAIL_LEN], len: 0 };

    /// Returns `None` if the header of the `len`-byte query is incomplete, or `buf` is shorter than
    /// `TAIL_LEN`.
    #[inline]
    pub(crate) fn capture(buf: &[u8], len: usize) -> Option<SavedPacket> {
        let header = *buf.first_chunk()?;
        let tail = *buf.get(len.saturating_sub(TAIL_LEN)..)?.first_chunk()?;
        (len >= HEADER_LEN).then_some(SavedPacket { header, tail, len })
    }

    /// The response in `buf` leaves the question intact, but may have overwritten the bytes between it and
    /// the saved tail.
    fn reconstruct_hex(&self, buf: &[u8]) -> String {
        let mut packet = buf[..self.len.min(buf.len())].to_vec();
        let tail = self.len.min(TAIL_LEN);
        let start = self.len - tail;
        packet[start..].copy_from_slice(&self.tail[..tail]);
        packet[..HEADER_LEN].copy_from_slice(&self.header);
        encode_hex(packet)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packet_is_reconstructed_after_the_response_overwrites_it() {
        for len in [12, 40, 64, 76, 120] {
            let mut buf = vec![0; 512];
            (0..len).for_each(|index| buf[index] = index as u8);
            let saved = SavedPacket::capture(&buf, len).unwrap();
            let original = buf[..len].iter().fold(String::new(), |hex, byte| hex + &format!("{byte:02x}"));
            buf[..HEADER_LEN].fill(0xff);
            buf[HEADER_LEN.max(len.saturating_sub(TAIL_LEN))..].fill(0xff);
            assert_eq!(saved.reconstruct_hex(&buf), original, "{len}");
        }
        assert!(SavedPacket::capture(&[0; 512], 11).is_none());
    }
}
