//! Operator commands that apply to all servers of a fleet: overrides, ACME challenge records and pinned
//! commits.
//!
//! Each command (a [`SignedCommand`]) has a subject and is signed by its author, the server on which the
//! operator issued it. Of two commands for one subject, the one with the higher clock wins; ties go to the
//! greater author name. An author gives a new command a higher clock than every command it has seen, so the
//! new one supersedes those. Two commands conflict only if neither author had seen the other's: they were
//! issued simultaneously or during a partition. Every server stores all commands, so any of them can bring a
//! new server up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::signing::{Base64Bytes, MachineIdentity, MemberSigner, MemberVerifier};
use crate::dns::wire::digest::stable_digest;

/// The maximum length of a command's JSON, in bytes. Other servers reject longer ones, so the author
/// truncates the reason.
const MAX_COMMAND_LEN: usize = 4096;
/// The maximum number of authors in [`CommandEnvelope::seen_clocks`].
const MAX_SEEN_AUTHORS: usize = 32;
/// A command whose clock is further than this ahead of the local clock is rejected.
const MAX_CLOCK_AHEAD: Duration = Duration::from_secs(366 * 86_400);

/// An operator command that is replicated across the fleet. Times are Unix milliseconds by the author's
/// clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "lowercase")]
pub enum FleetCommand {
    /// An override; `verdict` is `drain`, `down`, `up` or `clear`.
    Override {
        /// The affected nodes, as a [`NodeSelector`](crate::health::overrides::NodeSelector).
        target: String,
        /// The machine that the override stays with, if any. Older releases ignore this, and follow the name.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        addresses: Vec<IpAddr>,
        /// The verdict to force on those nodes.
        verdict: String,
        /// When the override expires; `None` if it lasts until cleared.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until_ms: Option<u64>,
    },
    /// An override that starts at a set time, by each server's own clock. Older releases parse it as
    /// [`FleetCommand::Unknown`], so they do not apply it immediately.
    Scheduled {
        /// The affected nodes, as in [`FleetCommand::Override`].
        target: String,
        /// The machine, as in [`FleetCommand::Override`].
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        addresses: Vec<IpAddr>,
        /// The verdict to force on those nodes.
        verdict: String,
        /// When the override starts.
        from_ms: u64,
        /// When the override expires, or would have if it is cleared; `None` if it lasts until cleared.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until_ms: Option<u64>,
    },
    /// Adds or removes an ACME challenge record.
    #[serde(rename = "proof")]
    AcmeChallenge {
        /// The record's owner name.
        name: String,
        rdata: Base64Bytes,
        /// When the record expires; `None` if it has been removed.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until_ms: Option<u64>,
        /// When a removed record would have expired.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        unless_removed_ms: Option<u64>,
        /// The ACME client that added the record by UPDATE, and may remove it on any server.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        client: Option<Arc<str>>,
    },
    /// Which commit of the repository to serve.
    Commit {
        /// The pinned commit; `None` makes the servers follow the branch again.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pin: Option<String>,
        /// The commit that a resume activated on its author. It needs no confirmation on the other servers, whereas any
        /// other commit does.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        confirmed: Option<String>,
        /// The commits that were rolled back, for the members that missed it.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        rolled_back: Vec<Arc<str>>,
    },
    /// The removal of a server from the fleet.
    Removed {
        /// The server's name, which a new server may reuse later.
        server: Arc<str>,
        /// The public key of the server's certificate.
        key: Base64Bytes,
        /// Earlier [admissions](MachineIdentity::admitted_ms) of the name are removed too. Older releases ignore this.
        #[serde(default, skip_serializing_if = "is_zero")]
        admitted_before_ms: u64,
    },
    /// A command that only newer releases understand. This release stores it and relays it to other servers.
    #[serde(other)]
    Unknown,
}

impl FleetCommand {
    /// Creates the command that clears the override of `target` that starts at `from_ms`, or immediately.
    pub fn clear_override(target: String, from_ms: Option<u64>) -> FleetCommand {
        let addresses = Vec::new();
        let verdict = "clear".into();
        let until_ms = None;
        match from_ms {
            Some(from_ms) => FleetCommand::Scheduled { target, addresses, verdict, from_ms, until_ms },
            None => FleetCommand::Override { target, addresses, verdict, until_ms },
        }
    }

    /// Returns the command that ends this one, or `None` if it has no effect to end, or one that no command can end.
    pub(super) fn cancellation(&self) -> Option<FleetCommand> {
        match self {
            _ if self.is_cancellation() => None,
            FleetCommand::Override { target, .. } => Some(FleetCommand::clear_override(target.clone(), None)),
            FleetCommand::Scheduled { target, from_ms, until_ms, .. } => Some(FleetCommand::Scheduled {
                target: target.clone(),
                addresses: Vec::new(),
                verdict: "clear".into(),
                from_ms: *from_ms,
                until_ms: *until_ms,
            }),
            FleetCommand::Commit { .. } => {
                Some(FleetCommand::Commit { pin: None, confirmed: None, rolled_back: Vec::new() })
            }
            FleetCommand::AcmeChallenge { .. } | FleetCommand::Removed { .. } | FleetCommand::Unknown => None,
        }
    }

    /// Returns the addresses of the machine that an override stays with.
    pub fn machine_addresses(&self) -> &[IpAddr] {
        match self {
            FleetCommand::Override { addresses, .. } | FleetCommand::Scheduled { addresses, .. } => addresses,
            _ => &[],
        }
    }

    /// Returns what this command applies to, such as `override fra` or `commit`. Of several commands with the
    /// same subject, only the newest is in effect.
    pub fn subject(&self) -> String {
        match self {
            FleetCommand::Override { target, .. } => format!("override {target}"),
            FleetCommand::Scheduled { target, from_ms, .. } => format!("scheduled {from_ms} {target}"),
            FleetCommand::AcmeChallenge { name, rdata, .. } => {
                format!("proof {name} {:016x}", stable_digest([&rdata.0[..]]))
            }
            FleetCommand::Commit { .. } => "commit".into(),
            FleetCommand::Removed { server, key, .. } => {
                format!("server {server} {:016x}", stable_digest([&key.0[..]]))
            }
            FleetCommand::Unknown => "unknown".into(),
        }
    }

    /// Returns whether this only clears an override, removes an ACME challenge, or unpins a commit.
    pub(super) fn is_cancellation(&self) -> bool {
        match self {
            FleetCommand::Override { verdict, .. } | FleetCommand::Scheduled { verdict, .. } => {
                verdict == "clear"
            }
            FleetCommand::AcmeChallenge { until_ms, .. } => until_ms.is_none(),
            FleetCommand::Commit { pin, .. } => pin.is_none(),
            FleetCommand::Removed { .. } | FleetCommand::Unknown => false,
        }
    }

    /// Returns Unix milliseconds, or `None` if only another command can end this one.
    pub(super) fn expires_at_ms(&self) -> Option<u64> {
        match self {
            FleetCommand::Override { until_ms, .. }
            | FleetCommand::Scheduled { until_ms, .. }
            | FleetCommand::AcmeChallenge { until_ms, .. } => *until_ms,
            FleetCommand::Commit { .. } | FleetCommand::Removed { .. } | FleetCommand::Unknown => None,
        }
    }
}

/// The signed part of a [`SignedCommand`]: a command with its author, clock and audit details.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandEnvelope {
    /// The subject; see [`FleetCommand::subject`].
    pub subject: String,
    /// The author's hybrid clock: Unix microseconds, but higher than the clock of any command that the author
    /// had seen.
    pub clock: u64,
    /// The server on which the operator issued the command.
    pub author: Arc<str>,
    /// The commands for this subject that the author had seen: the latest clock of each of their authors.
    #[serde(default)]
    #[serde(rename = "knew")]
    pub seen_clocks: BTreeMap<Arc<str>, u64>,
    /// When the operator issued the command, in Unix milliseconds by the author's clock.
    pub at_ms: u64,
    /// The operator's name.
    #[serde(default)]
    pub who: String,
    /// The operator's reason.
    #[serde(default)]
    pub why: String,
    #[serde(rename = "said")]
    pub command: FleetCommand,
    /// An override's [addresses](crate::health::overrides::Coverage::addresses) on its author, for the members whose
    /// nodes have other names.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub covered_addresses: BTreeSet<IpAddr>,
}

/// If two clocks differ by more than this many milliseconds, one of them was set wrong, possibly only
/// briefly.
const MAX_NORMAL_SKEW_MS: u64 = 10 * 60_000;

impl CommandEnvelope {
    /// `now_ms` is the local Unix time, and the author's clock is currently `clock_offset_ms` ahead of it.
    ///
    /// A clock that is hours off now may have been correct when the command was issued, and vice versa, so
    /// this returns the smallest possible age.
    pub fn age(&self, now_ms: u64, clock_offset_ms: i64) -> Duration {
        let by_author_clock = now_ms.saturating_add_signed(clock_offset_ms).checked_sub(self.at_ms);
        let is_clock_wrong = clock_offset_ms.unsigned_abs() > MAX_NORMAL_SKEW_MS;
        let by_local_clock = if is_clock_wrong { now_ms.checked_sub(self.at_ms) } else { None };
        Duration::from_millis([by_author_clock, by_local_clock].into_iter().flatten().min().unwrap_or(0))
    }

    /// `until_ms` is by the author's clock, which is `clock_offset_ms` ahead of the local `now_ms`. The
    /// result never exceeds the duration that the operator requested.
    pub fn remaining_time(&self, until_ms: u64, now_ms: u64, clock_offset_ms: i64) -> Duration {
        Duration::from_millis(until_ms.saturating_sub(self.at_ms))
            .saturating_sub(self.age(now_ms, clock_offset_ms))
    }

    /// Of two commands for the same subject, the one with the higher rank wins.
    pub fn rank(&self) -> (u64, &str) {
        (self.clock, &self.author)
    }

    /// Returns the [`CommandEnvelope::seen_clocks`] for a command that replaces this one, keeping only the
    /// most recent authors. Peers use it to tell a deliberate replacement from a concurrent, conflicting
    /// command.
    pub fn seen_clocks_for_successor(&self) -> BTreeMap<Arc<str>, u64> {
        let mut seen = self.seen_clocks.clone();
        seen.insert(Arc::clone(&self.author), self.clock);
        while seen.len() > MAX_SEEN_AUTHORS
            && let Some(oldest) =
                seen.iter().min_by_key(|(_, clock)| **clock).map(|(author, _)| Arc::clone(author))
        {
            seen.remove(&oldest);
        }
        seen
    }
}

/// The wire form of a signed command, as servers relay it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct WireCommand {
    /// The JSON of [`CommandEnvelope`], exactly as it was signed.
    text: String,
    certificate: Base64Bytes,
    signature: Base64Bytes,
}

/// An operator command whose signature has been verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedCommand {
    /// The command, with its author and time.
    pub envelope: CommandEnvelope,
    /// The command as JSON, with its author's certificate and signature.
    pub wire_json: Arc<str>,
    pub author: MachineIdentity,
}

impl SignedCommand {
    /// If the JSON is too long, omits the covered addresses, and then truncates the operator's reason and name.
    pub fn sign(
        mut envelope: CommandEnvelope,
        verifier: &dyn MemberVerifier,
        signer: &dyn MemberSigner,
    ) -> SignedCommand {
        let mut text = serde_json::to_string(&envelope).unwrap_or_default();
        // The IPv4 addresses of one cluster fit, and identify its dual-stack nodes too.
        for keeps_ipv4 in [true, false] {
            if text.len() > MAX_COMMAND_LEN {
                envelope.covered_addresses.retain(|ip| keeps_ipv4 && ip.is_ipv4());
                text = serde_json::to_string(&envelope).unwrap_or_default();
            }
        }

        while text.len() > MAX_COMMAND_LEN && !(envelope.why.is_empty() && envelope.who.is_empty()) {
            let field = if envelope.why.is_empty() { &mut envelope.who } else { &mut envelope.why };
            // JSON escapes one byte into at most six (`\u001f`), so cutting a sixth of the excess never cuts
            // too much.
            let excess = (text.len() - MAX_COMMAND_LEN).div_ceil(6);
            let end = (0..=field.len().saturating_sub(excess)).rev().find(|end| field.is_char_boundary(*end));
            field.truncate(end.unwrap_or_default());
            text = serde_json::to_string(&envelope).unwrap_or_default();
        }
        let signature = signer.sign(&signing_input(&text));
        let wire = WireCommand { text, certificate: verifier.certificate().clone(), signature };
        let wire_json = serde_json::to_string(&wire).unwrap_or_default().into();
        SignedCommand { envelope, wire_json, author: verifier.own_identity() }
    }

    /// Returns `None` if the command is malformed, its clock is too far ahead of the Unix time `now`, or its
    /// author did not sign it.
    pub fn parse_and_verify(
        text: &str,
        verifier: &dyn MemberVerifier,
        now: Duration,
    ) -> Option<SignedCommand> {
        let wire: WireCommand = serde_json::from_str(text).ok()?;
        if wire.text.len() > MAX_COMMAND_LEN {
            return None;
        }

        let envelope: CommandEnvelope = serde_json::from_str(&wire.text).ok()?;
        let ahead = Duration::from_micros(envelope.clock).saturating_sub(now);
        let author = verifier.identify(&wire.certificate)?;
        let is_authentic = author.name == envelope.author
            && verifier.is_valid_signature(&wire.certificate, &signing_input(&wire.text), &wire.signature);
        let subject_matches =
            envelope.command == FleetCommand::Unknown || envelope.subject == envelope.command.subject();
        (is_authentic && subject_matches && ahead < MAX_CLOCK_AHEAD).then(|| SignedCommand {
            envelope,
            wire_json: text.into(),
            author,
        })
    }
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A fixed first line prevents other signed fleet data from being accepted as a command.
fn signing_input(text: &str) -> String {
    format!("steerdns word\n{text}")
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Builds an override of `sin` that never expires. `clock` is also its time in milliseconds, and `seen`
    /// lists the commands that it supersedes.
    pub(crate) fn override_envelope(
        author: &str,
        clock: u64,
        seen: &[(&str, u64)],
        verdict: &str,
    ) -> CommandEnvelope {
        let command = FleetCommand::Override {
            target: "sin".into(),
            addresses: Vec::new(),
            verdict: verdict.into(),
            until_ms: None,
        };
        let subject = command.subject();
        let author = author.into();
        let seen = seen.iter().map(|(author, clock)| ((*author).into(), *clock)).collect();
        CommandEnvelope {
            subject,
            clock,
            author,
            seen_clocks: seen,
            at_ms: clock,
            who: "ana".into(),
            why: "disk".into(),
            covered_addresses: BTreeSet::new(),
            command,
        }
    }

    #[test]
    fn override_keeps_its_duration_when_a_clock_is_briefly_hours_ahead() {
        let hour = 3_600_000;
        let minute = 60_000;
        let now = 100 * hour;
        let issued_at = |at_ms| CommandEnvelope { at_ms, ..override_envelope("ns1", 1, &[], "drain") };
        let remaining_ms = |at_ms: u64, offset_hours: i64| {
            issued_at(at_ms).remaining_time(at_ms + 2 * hour, now, offset_hours * hour as i64).as_millis()
                as u64
        };
        assert_eq!(remaining_ms(now - hour, 0), hour);
        assert_eq!(
            remaining_ms(now + 5 * hour, 5),
            2 * hour,
            "issued just now, and the clock is still ahead"
        );
        assert_eq!(
            remaining_ms(now + 5 * hour, 0),
            2 * hour,
            "the clock has been corrected since the command was issued"
        );
        assert_eq!(remaining_ms(now - hour, 5), hour, "the clock jumped ahead after the command was issued");
        let slow = issued_at(now - 4 * minute).remaining_time(now + minute, now, -3 * minute as i64);
        assert_eq!(slow.as_millis() as u64, 4 * minute, "an offset of a few minutes is compensated for");
    }
}
