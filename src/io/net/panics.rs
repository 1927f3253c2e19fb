//! Panics while answering, which are bugs. Logs each place in the code once, with the packet, so that a flood of such packets
//! cannot flood the log.

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::fmt::Write;
use std::panic::{self, PanicHookInfo};
use std::sync::{Mutex, Once};

use crate::base::lock::lock_ignore_poison;

/// How many octets at the end of a packet are kept while it is answered. They include its OPT record in nearly all cases.
const TAIL: usize = 64;
/// Octets of a header.
const HEADER: usize = 12;

thread_local! {
    /// The place and the message of this thread's last panic while answering.
    static LAST: RefCell<Option<String>> = const { RefCell::new(None) };
    static ANSWERS: Cell<bool> = const { Cell::new(false) };
}

/// Replaces the panic hook: panics while answering are logged once each, with their packet. All others are handled as before.
pub fn hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if ANSWERS.get() {
                LAST.set(Some(words(info)));
            } else {
                usual(info);
            }
        }));
    });
}

/// While this value lives, its thread counts as answering.
pub(super) struct MakesAnswers(());

impl MakesAnswers {
    #[inline]
    pub(super) fn begin() -> MakesAnswers {
        ANSWERS.set(true);
        MakesAnswers(())
    }
}

impl Drop for MakesAnswers {
    #[inline]
    fn drop(&mut self) {
        ANSWERS.set(false);
    }
}

fn words(info: &PanicHookInfo<'_>) -> String {
    let place = info.location().map(ToString::to_string).unwrap_or_default();
    let payload = info.payload();
    let said = payload
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    let what = said.unwrap_or("without a message");
    format!("{place}: {what}")
}

/// The places in the code of the panics that were logged, over all answering threads.
#[derive(Debug, Default)]
pub struct Panics(Mutex<HashSet<String>>);

/// The most panics that are logged; further ones are only counted.
const PLACES: usize = 100;

impl Panics {
    /// Logs a panic with the packet that caused it, if it is the first one at its place in the code.
    #[cold]
    pub(super) fn tell(&self, packet: &Saved, buf: &[u8]) {
        let words = LAST.take().unwrap_or_else(|| "at a place that was not noted".into());
        let mut logged = lock_ignore_poison(&self.0);
        // By the place alone: a message may hold numbers of the packet, and a flood of them would hide bugs at other places.
        let place = words.split(": ").next().unwrap_or_default();
        if logged.len() < PLACES && logged.insert(place.to_owned()) {
            let packet = packet.hex(buf);
            tracing::error!(
                target: "steerdns::net::panics",
                %packet, "an answer panicked, this is a bug, and SERVFAIL was sent: {words}; packet {packet}"
            );
        }
    }
}

/// The parts of a packet that are kept while the answer overwrites it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Saved {
    /// The packet's header.
    pub(super) header: [u8; HEADER],
    tail: [u8; TAIL],
    len: usize,
}

impl Saved {
    pub(super) const NONE: Saved = Saved { header: [0; HEADER], tail: [0; TAIL], len: 0 };

    /// Keeps the parts of a packet of `len` octets, which begins `buf`. `None`: it has no whole header, or `buf` is shorter than `TAIL`.
    #[inline]
    pub(super) fn of(buf: &[u8], len: usize) -> Option<Saved> {
        let header = *buf.first_chunk()?;
        let tail = *buf.get(len.saturating_sub(TAIL)..)?.first_chunk()?;
        (len >= HEADER).then_some(Saved { header, tail, len })
    }

    /// The packet in hexadecimal. The answer leaves the question in place, but may have overwritten what was between that and the tail.
    fn hex(&self, buf: &[u8]) -> String {
        let mut packet = buf[..self.len.min(buf.len())].to_vec();
        let tail = self.len.min(TAIL);
        let start = self.len - tail;
        packet[start..].copy_from_slice(&self.tail[..tail]);
        packet[..HEADER].copy_from_slice(&self.header);
        packet.iter().fold(String::new(), |mut hex, octet| {
            let _ = write!(hex, "{octet:02x}");
            hex
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packet_is_told_as_it_came_though_its_answer_stands_over_it() {
        for len in [12, 40, 64, 76, 120] {
            let mut buf = vec![0; 512];
            (0..len).for_each(|at| buf[at] = at as u8);
            let saved = Saved::of(&buf, len).unwrap();
            let came = buf[..len].iter().fold(String::new(), |hex, octet| hex + &format!("{octet:02x}"));
            buf[..HEADER].fill(0xff);
            buf[HEADER.max(len.saturating_sub(TAIL))..].fill(0xff);
            assert_eq!(saved.hex(&buf), came, "{len}");
        }
        assert!(Saved::of(&[0; 512], 11).is_none());
    }
}
