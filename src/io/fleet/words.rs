//! Changes by operators that all servers of a fleet follow: overrides, ACME challenge records, pinned commits.
//!
//! Each change (a [`Word`]) has a subject, and is signed by its author: the server where the operator made it. Of two
//! changes to one subject, the one with the greater clock counts; at equal clocks, the one whose author's name is
//! greater. An author gives a new change a greater clock than all changes that it has heard, so the new one outranks
//! those. Two changes contradict each other only if neither author had heard the other's: they were made at the same
//! moment, or while the servers could not reach each other. All servers keep all changes, so each of them can bring a
//! new server up to date.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::credentials::{Credentials, FleetSigner, Octets};
use crate::dns::wire::digest::stable_digest;

/// The longest text of a change, in octets. Other servers reject a longer one, so its author shortens the reason.
const TEXT_MAX: usize = 4096;
/// The most authors in [`Spoken::knew`].
const KNEW_MAX: usize = 32;
/// A change whose clock is further ahead of this server's clock is rejected.
const AHEAD_MAX: Duration = Duration::from_secs(366 * 86_400);

/// What an operator changed. Times are milliseconds since 1970 by the author's clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "lowercase")]
pub enum Said {
    /// An override; `verdict` is `drain`, `down`, `up` or `clear`.
    Override {
        /// The nodes that it affects: a [`NodeSelector`](crate::health::overrides::NodeSelector).
        target: String,
        /// The verdict that it gives them.
        verdict: String,
        /// When it ends; `None`: once it is cleared.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until_ms: Option<u64>,
    },
    /// An override that begins at a set time, by the clock of each server. An earlier release reads it as
    /// [`Said::Unknown`], so that it does not begin at once there.
    Scheduled {
        /// The nodes that it affects, as in [`Said::Override`].
        target: String,
        /// The verdict that it gives them.
        verdict: String,
        /// When it begins.
        from_ms: u64,
        /// When it ends; `None`: once it is cleared.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until_ms: Option<u64>,
    },
    /// A record at an ACME challenge name.
    Proof {
        /// The name.
        name: String,
        /// The RDATA.
        rdata: Octets,
        /// When the record expires; `None`: it has been removed.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until_ms: Option<u64>,
        /// When a removed record would have expired.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        unless_removed_ms: Option<u64>,
        /// The ACME client that added the record by UPDATE, and may remove it at any server.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        client: Option<Arc<str>>,
    },
    /// Which commit of the repository to serve.
    Commit {
        /// The pinned commit; `None`: the servers follow the branch again.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pin: Option<String>,
    },
    /// The removal of a server from the fleet.
    Removed {
        /// The server's name, which another one may get later.
        server: Arc<str>,
        /// The public key of the server's certificate.
        key: Octets,
    },
    /// A kind of change that only later releases know. This one keeps it, and passes it on to other servers.
    #[serde(other)]
    Unknown,
}

impl Said {
    /// The subject: of several changes with the same one, only the newest counts.
    pub fn subject(&self) -> String {
        match self {
            Said::Override { target, .. } => format!("override {target}"),
            Said::Scheduled { target, from_ms, .. } => format!("scheduled {from_ms} {target}"),
            Said::Proof { name, rdata, .. } => format!("proof {name} {:016x}", stable_digest([&rdata.0[..]])),
            Said::Commit { .. } => "commit".into(),
            Said::Removed { server, key } => {
                format!("server {server} {:016x}", stable_digest([&key.0[..]]))
            }
            Said::Unknown => "unknown".into(),
        }
    }

    /// Whether the change only ends an earlier one.
    pub(super) fn is_end(&self) -> bool {
        match self {
            Said::Override { verdict, .. } | Said::Scheduled { verdict, .. } => verdict == "clear",
            Said::Proof { until_ms, .. } => until_ms.is_none(),
            Said::Commit { pin } => pin.is_none(),
            Said::Removed { .. } | Said::Unknown => false,
        }
    }

    /// When the change ends by itself; `None`: only another one ends it.
    pub(super) fn until_ms(&self) -> Option<u64> {
        match self {
            Said::Override { until_ms, .. }
            | Said::Scheduled { until_ms, .. }
            | Said::Proof { until_ms, .. } => *until_ms,
            Said::Commit { .. } | Said::Removed { .. } | Said::Unknown => None,
        }
    }
}

/// The signed part of a [`Word`]: a change, with its author and time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spoken {
    /// The subject: see [`Said::subject`].
    pub subject: String,
    /// The author's clock: microseconds since 1970, but greater than the clock of any change that the author had heard.
    pub clock: u64,
    /// The server where the operator made the change.
    pub author: Arc<str>,
    /// The changes to this subject that the author had heard: for each of their authors, the clock of the last one.
    #[serde(default)]
    pub knew: BTreeMap<Arc<str>, u64>,
    /// When the operator made the change, in milliseconds since 1970 by the author's clock.
    pub at_ms: u64,
    /// The operator's name.
    #[serde(default)]
    pub who: String,
    /// The operator's reason.
    #[serde(default)]
    pub why: String,
    /// The change itself.
    pub said: Said,
}

/// If two clocks differ by more milliseconds than this, one was set wrong, perhaps for a moment only.
const ASTRAY: u64 = 10 * 60_000;

impl Spoken {
    /// How long ago the change was made. This server's clock shows `now_ms`, and the author's is `ahead_ms` ahead of it
    /// now. Where the author's clock is hours off, it may have been right when the change was made; where it is right,
    /// it may have been hours off then. So the least possible age counts.
    pub fn age(&self, now_ms: u64, ahead_ms: i64) -> Duration {
        let there = now_ms.saturating_add_signed(ahead_ms).checked_sub(self.at_ms);
        let here = now_ms.checked_sub(self.at_ms).filter(|_| ahead_ms.unsigned_abs() > ASTRAY);
        Duration::from_millis([there, here].into_iter().flatten().min().unwrap_or(0))
    }

    /// The remaining time of a change that ends at `until_ms` by the author's clock: at most what the operator gave it.
    pub fn left(&self, until_ms: u64, now_ms: u64, ahead_ms: i64) -> Duration {
        Duration::from_millis(until_ms.saturating_sub(self.at_ms)).saturating_sub(self.age(now_ms, ahead_ms))
    }

    /// Of two changes to one subject, the one with the greater rank counts.
    pub fn rank(&self) -> (u64, &str) {
        (self.clock, &self.author)
    }

    /// What the author of the next change to this subject puts into [`Spoken::knew`].
    pub fn known(&self) -> BTreeMap<Arc<str>, u64> {
        let mut known = self.knew.clone();
        known.insert(Arc::clone(&self.author), self.clock);
        while known.len() > KNEW_MAX
            && let Some(oldest) =
                known.iter().min_by_key(|(_, clock)| **clock).map(|(author, _)| Arc::clone(author))
        {
            known.remove(&oldest);
        }
        known
    }
}

/// A change with its author's signature, as servers pass it on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Sealed {
    /// The JSON of [`Spoken`], exactly as it was signed.
    text: String,
    certificate: Octets,
    signature: Octets,
}

/// A change by an operator whose signature was checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Word {
    /// The change, with its author and time.
    pub spoken: Spoken,
    /// The change as JSON, with the certificate and signature of its author.
    pub sealed: Arc<str>,
}

impl Word {
    /// Signs a change. If its text is too long, shortens the reason, and then the operator's name.
    pub fn sign(mut spoken: Spoken, credentials: &Credentials, signer: &FleetSigner) -> Word {
        let mut text = serde_json::to_string(&spoken).unwrap_or_default();
        while text.len() > TEXT_MAX && !(spoken.why.is_empty() && spoken.who.is_empty()) {
            let longer = if spoken.why.is_empty() { &mut spoken.who } else { &mut spoken.why };
            // JSON writes one octet as six at most (`\u001f`), so to cut a sixth of the excess never cuts too much.
            let beyond = (text.len() - TEXT_MAX).div_ceil(6);
            let end =
                (0..=longer.len().saturating_sub(beyond)).rev().find(|end| longer.is_char_boundary(*end));
            longer.truncate(end.unwrap_or_default());
            text = serde_json::to_string(&spoken).unwrap_or_default();
        }
        let signature = signer.sign(&signed(&text));
        let sealed = Sealed { text, certificate: credentials.certificate.clone(), signature };
        Word { spoken, sealed: serde_json::to_string(&sealed).unwrap_or_default().into() }
    }

    /// Reads a change, and checks its signature; `None`: it is malformed, its clock is too far ahead, or another server
    /// than its author signed it.
    pub fn parse(text: &str, credentials: &Credentials, now: Duration) -> Option<Word> {
        let sealed: Sealed = serde_json::from_str(text).ok()?;
        let spoken: Spoken =
            serde_json::from_str(&sealed.text).ok().filter(|_| sealed.text.len() <= TEXT_MAX)?;
        let ahead = Duration::from_micros(spoken.clock).saturating_sub(now);
        let author = credentials.verify(&sealed.certificate, &signed(&sealed.text), &sealed.signature)?;
        let is_right = spoken.said == Said::Unknown || spoken.subject == spoken.said.subject();
        (author.name == spoken.author && is_right && ahead < AHEAD_MAX)
            .then(|| Word { spoken, sealed: text.into() })
    }
}

/// The text that an author signs. Its first line keeps other signed texts of the fleet from passing for changes.
fn signed(text: &str) -> String {
    format!("steerdns word\n{text}")
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn spoken(author: &str, clock: u64, knew: &[(&str, u64)], verdict: &str) -> Spoken {
        let said = Said::Override { target: "sin".into(), verdict: verdict.into(), until_ms: None };
        let (subject, author) = (said.subject(), author.into());
        let knew = knew.iter().map(|(author, clock)| ((*author).into(), *clock)).collect();
        Spoken { subject, clock, author, knew, at_ms: clock, who: "ana".into(), why: "disk".into(), said }
    }

    #[test]
    fn a_word_is_believed_if_its_author_signed_it() {
        let first = Credentials::found("ns1").unwrap();
        let second = first.admit("ns2").unwrap();
        let said = Word::sign(spoken("ns2", 5, &[], "drain"), &second, &second.signer().unwrap());
        let now = Duration::from_secs(1);
        assert_eq!(Word::parse(&said.sealed, &first, now), Some(said.clone()));
        // Another server cannot change it, and none can speak for another.
        let changed = said.sealed.replace("drain", "clear");
        assert_eq!(Word::parse(&changed, &first, now), None);
        let forged = Word::sign(spoken("ns1", 5, &[], "drain"), &second, &second.signer().unwrap());
        assert_eq!(Word::parse(&forged.sealed, &first, now), None);
        let ahead = Word::sign(spoken("ns2", u64::MAX, &[], "drain"), &second, &second.signer().unwrap());
        assert_eq!(Word::parse(&ahead.sealed, &first, now), None);
        assert_eq!(Word::parse("{}", &first, now), None);
    }

    #[test]
    fn a_change_with_a_long_reason_is_believed_all_the_same() {
        let own = Credentials::found("ns1").unwrap();
        let why = "the disk ü\n".repeat(1000);
        let said = Word::sign(
            Spoken { why: why.clone(), ..spoken("ns1", 5, &[], "drain") },
            &own,
            &own.signer().unwrap(),
        );
        assert_eq!(Word::parse(&said.sealed, &own, Duration::ZERO), Some(said.clone()));
        assert!(why.starts_with(&said.spoken.why) && said.spoken.why.len() > 3000);
    }

    #[test]
    fn what_a_later_release_says_is_passed_on() {
        let first = Credentials::found("ns1").unwrap();
        let said = Said::Scheduled {
            target: "sin".into(),
            verdict: "drain".into(),
            from_ms: 1_799_546_400_000,
            until_ms: None,
        };
        let word = Spoken { subject: said.subject(), said, ..spoken("ns1", 5, &[], "") };
        let known = Word::sign(word.clone(), &first, &first.signer().unwrap());
        assert_eq!(Word::parse(&known.sealed, &first, Duration::ZERO), Some(known.clone()));
        // What a release reads that does not know this kind of change.
        let text =
            serde_json::to_string(&word).unwrap().replace("\"what\":\"scheduled\"", "\"what\":\"newer\"");
        let read: Spoken = serde_json::from_str(&text).unwrap();
        assert_eq!((read.subject, read.said), (word.subject, Said::Unknown));
    }

    #[test]
    fn an_override_lasts_as_long_as_it_was_given_for_though_a_clock_was_hours_ahead_for_a_moment() {
        let (hour, minute) = (3_600_000, 60_000);
        let now = 100 * hour;
        let given = |at_ms| Spoken { at_ms, ..spoken("ns1", 1, &[], "drain") };
        let left = |at_ms: u64, ahead: i64| {
            given(at_ms).left(at_ms + 2 * hour, now, ahead * hour as i64).as_millis() as u64
        };
        assert_eq!(left(now - hour, 0), hour);
        assert_eq!(left(now + 5 * hour, 5), 2 * hour, "just now, and the clock is still ahead");
        assert_eq!(left(now + 5 * hour, 0), 2 * hour, "it is right again");
        assert_eq!(left(now - hour, 5), hour, "it is ahead only since");
        let slow = given(now - 4 * minute).left(now + minute, now, -3 * minute as i64);
        assert_eq!(slow.as_millis() as u64, 4 * minute, "clocks that differ by minutes are converted");
    }
}
