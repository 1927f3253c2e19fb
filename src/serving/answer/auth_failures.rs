//! Requests that fail TSIG authentication, and unsigned UPDATEs. Anybody can send these, so answering threads only count them and keep a
//! few samples, which another task logs. Other queries never get here.

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use crate::base::lock::lock_ignore_poison;
use crate::base::metrics::{Counter, Exposition, MetricKind};
use crate::dns::wire::name::Name;
use crate::dns::wire::query::{Query, QueryRejection};
use crate::dns::wire::tsig::{self, TsigClaim, TsigError, TsigKey, error};
use crate::dns::zone::record::rtype;

/// The most samples in one period.
const SAMPLES_MAX: usize = 32;
/// The most samples with the same cause and configured key. All unknown keys count as one, so a flood from somebody who knows no key name
/// cannot hide the failures of real clients.
const SIMILAR_SAMPLES_MAX: usize = 4;

/// Why a request is not authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Unsigned,
    Malformed,
    UnknownKey,
    WrongAlgorithm,
    WrongSecret,
    ClockSkew,
    TruncatedMac,
}

/// The values of the metric's label, in the order of [`Cause`].
const CAUSE_LABELS: [&str; 7] = [
    "unsigned",
    "malformed",
    "unknown_key",
    "wrong_algorithm",
    "wrong_secret",
    "clock_skew",
    "truncated_mac",
];

/// A request that was not authenticated. It displays as a log message.
#[derive(Clone, Debug)]
pub struct AuthFailure {
    /// The source address, which may be spoofed over UDP.
    pub client: IpAddr,
    /// `UPDATE`, `transfer` or `query`.
    request: &'static str,
    cause: Cause,
    /// What the TSIG record says; `None` if it is missing or unreadable.
    claim: Option<TsigClaim>,
    /// The configured key of the claimed name.
    key: Option<Arc<TsigKey>>,
    /// This server's clock, in seconds since 1970.
    unix_s: u64,
}

impl AuthFailure {
    /// An UPDATE without a TSIG record.
    pub(super) fn unsigned_update(client: IpAddr) -> AuthFailure {
        let client = client.to_canonical();
        AuthFailure { client, request: "UPDATE", cause: Cause::Unsigned, claim: None, key: None, unix_s: 0 }
    }

    /// An UPDATE that cannot be read as far as its TSIG record.
    pub(super) fn malformed_update(client: IpAddr) -> AuthFailure {
        AuthFailure { cause: Cause::Malformed, ..AuthFailure::unsigned_update(client) }
    }

    /// A request whose TSIG record was refused. `query` and `read` are the results of parsing `message`.
    pub(super) fn from_refusal(
        refusal: &TsigError,
        keys: &[Arc<TsigKey>],
        message: &[u8],
        (query, read): (&Query, &Result<(), QueryRejection>),
        client: IpAddr,
        unix_s: u64,
    ) -> AuthFailure {
        let claim = tsig::parse_claim(message, usize::from(query.tsig_offset));
        let key = claim.as_ref().and_then(|claim| keys.iter().find(|key| key.name == claim.key)).cloned();
        let cause = match refusal {
            TsigError::Malformed => Cause::Malformed,
            TsigError::NotAuth(refused) => match refused.error {
                error::BADKEY if key.is_some() => Cause::WrongAlgorithm,
                error::BADKEY => Cause::UnknownKey,
                error::BADSIG => Cause::WrongSecret,
                error::BADTIME => Cause::ClockSkew,
                _ => Cause::TruncatedMac,
            },
        };
        let request = match (read, query.qtype) {
            (Err(QueryRejection::Update { .. }), _) => "UPDATE",
            (Ok(()), rtype::AXFR | rtype::IXFR) => "transfer",
            _ => "query",
        };
        AuthFailure { client: client.to_canonical(), request, cause, claim, key, unix_s }
    }

    fn is_similar(&self, other: &AuthFailure) -> bool {
        self.cause == other.cause
            && self.key.as_ref().map(|key| &key.name) == other.key.as_ref().map(|key| &key.name)
    }

    fn is_repetition(&self, other: &AuthFailure) -> bool {
        (self.cause, self.client, self.request) == (other.cause, other.client, other.request)
            && self.claim.as_ref().map(|claim| (&claim.key, &claim.algorithm))
                == other.claim.as_ref().map(|claim| (&claim.key, &claim.algorithm))
    }
}

impl fmt::Display for AuthFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} from {} rejected: ", self.request, self.client)?;
        let Some(claim) = &self.claim else {
            return f.write_str(match self.cause {
                Cause::Unsigned => "the request is unsigned; give the client a TSIG key",
                _ => "the request or its TSIG record is malformed",
            });
        };
        let bare = |name: &Name| name.to_string().trim_end_matches('.').to_owned();
        let key = bare(&claim.key);
        match (self.cause, &self.key) {
            (Cause::WrongAlgorithm, Some(configured)) => write!(
                f,
                "TSIG key `{key}` uses {}, but the client used {} (BADKEY); set the client's algorithm",
                configured.algorithm_name(),
                bare(&claim.algorithm)
            ),
            (Cause::UnknownKey, _) => {
                write!(f, "unknown TSIG key `{key}` (BADKEY); the name must match a `[key]` in steerdns.toml")
            }
            (Cause::WrongSecret, _) => {
                write!(
                    f,
                    "wrong signature for TSIG key `{key}` (BADSIG); check that both sides have the same secret"
                )
            }
            (Cause::ClockSkew, _) => write!(
                f,
                "the time signed with TSIG key `{key}` is {} s {} this server's clock (BADTIME); synchronize the clocks",
                claim.time_secs.abs_diff(self.unix_s),
                if claim.time_secs > self.unix_s { "ahead of" } else { "behind" }
            ),
            (Cause::TruncatedMac, _) => {
                write!(
                    f,
                    "truncated MAC for TSIG key `{key}` (BADTRUNC); configure the client to send the full MAC"
                )
            }
            _ => write!(f, "malformed signature for TSIG key `{key}`: the MAC is truncated or too long"),
        }
    }
}

/// The failures of all answering threads.
#[derive(Debug, Default)]
pub struct AuthFailures {
    counts: [Counter; CAUSE_LABELS.len()],
    samples: Mutex<Samples>,
}

/// The samples of the current period.
#[derive(Debug, Default)]
struct Samples {
    failures: Vec<AuthFailure>,
    /// How many of them were taken for the log.
    taken: usize,
}

impl AuthFailures {
    /// Counts a failure, and keeps it if it adds something to the samples of this period. Never waits for another thread.
    #[cold]
    pub(super) fn record(&self, failure: AuthFailure) {
        self.counts[failure.cause as usize].increment_shared();
        let Ok(mut samples) = self.samples.try_lock() else { return };
        let similar = || samples.failures.iter().filter(|sample| sample.is_similar(&failure));
        if samples.failures.len() < SAMPLES_MAX
            && similar().count() < SIMILAR_SAMPLES_MAX
            && !similar().any(|sample| sample.is_repetition(&failure))
        {
            samples.failures.push(failure);
        }
    }

    /// The samples that no earlier call returned.
    pub fn take_samples(&self) -> Vec<AuthFailure> {
        let mut samples = lock_ignore_poison(&self.samples);
        let new = samples.failures[samples.taken..].to_vec();
        samples.taken = samples.failures.len();
        new
    }

    /// Starts a new period, in which the failures that were taken can be sampled again.
    pub fn start_period(&self) {
        let mut samples = lock_ignore_poison(&self.samples);
        let taken = std::mem::take(&mut samples.taken);
        samples.failures.drain(..taken);
    }

    /// The number of failures since the start.
    pub fn total(&self) -> u64 {
        self.counts.iter().map(Counter::count).sum()
    }

    /// Writes the metric.
    pub fn write(&self, text: &mut Exposition) {
        let help = "Requests that failed TSIG authentication, and unsigned UPDATEs.";
        let mut family = text.family("steerdns_tsig_failures_total", MetricKind::Counter, help);
        for (cause, count) in CAUSE_LABELS.into_iter().zip(&self.counts) {
            family.add_sample(&[("cause", cause)], count.count());
        }
    }
}
