//! Tracks requests that fail TSIG authentication, and unsigned UPDATEs. Anyone can send these, so worker
//! threads only count them and keep a few samples, which another task logs. Other queries never get here.

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use crate::base::lock::lock_ignore_poison;
use crate::base::metrics::{Counter, Exposition, MetricKind};
use crate::dns::wire::name::Name;
use crate::dns::wire::query::{Query, QueryRejection};
use crate::dns::wire::tsig::{self, TsigClaim, TsigError, TsigKey, error};
use crate::dns::zone::record::rtype;

/// Maximum number of samples per period.
const SAMPLES_MAX: usize = 32;
/// Maximum number of samples with the same cause and configured key. All unknown keys count as one, so a
/// flood from a client that knows no key name cannot hide the failures of real clients.
const SIMILAR_SAMPLES_MAX: usize = 4;

/// Why a request failed authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AuthFailureCause {
    Unsigned,
    Malformed,
    UnknownKey,
    WrongAlgorithm,
    WrongSecret,
    ClockSkew,
    TruncatedMac,
}

/// The values of the metric's `cause` label, in the order of [`AuthFailureCause`].
const CAUSE_LABELS: [&str; 7] = [
    "unsigned",
    "malformed",
    "unknown_key",
    "wrong_algorithm",
    "wrong_secret",
    "clock_skew",
    "truncated_mac",
];

/// A request that failed authentication. Its `Display` output is a log message.
#[derive(Clone, Debug)]
pub struct AuthFailure {
    /// The source address, which may be spoofed over UDP.
    pub client: IpAddr,
    /// `UPDATE`, `transfer` or `query`.
    request: &'static str,
    cause: AuthFailureCause,
    /// The contents of the TSIG record; `None` if it is missing or malformed.
    claim: Option<TsigClaim>,
    /// The configured key with the claimed name.
    key: Option<Arc<TsigKey>>,
    /// This server's clock, as Unix time in seconds.
    unix_secs: u64,
}

impl AuthFailure {
    pub(super) fn unsigned_update(client: IpAddr) -> AuthFailure {
        let client = client.to_canonical();
        AuthFailure {
            client,
            request: "UPDATE",
            cause: AuthFailureCause::Unsigned,
            claim: None,
            key: None,
            unix_secs: 0,
        }
    }

    pub(super) fn malformed_update(client: IpAddr) -> AuthFailure {
        AuthFailure { cause: AuthFailureCause::Malformed, ..AuthFailure::unsigned_update(client) }
    }

    pub(super) fn from_tsig_error(
        tsig_error: &TsigError,
        keys: &[Arc<TsigKey>],
        message: &[u8],
        (query, parse_result): (&Query, &Result<(), QueryRejection>),
        client: IpAddr,
        unix_secs: u64,
    ) -> AuthFailure {
        let claim = tsig::parse_claim(message, usize::from(query.tsig_offset));
        let key = claim.as_ref().and_then(|claim| keys.iter().find(|key| key.name == claim.key)).cloned();
        let cause = match tsig_error {
            TsigError::Malformed => AuthFailureCause::Malformed,
            TsigError::NotAuth(rejected) => match rejected.error {
                error::BADKEY if key.is_some() => AuthFailureCause::WrongAlgorithm,
                error::BADKEY => AuthFailureCause::UnknownKey,
                error::BADSIG => AuthFailureCause::WrongSecret,
                error::BADTIME => AuthFailureCause::ClockSkew,
                _ => AuthFailureCause::TruncatedMac,
            },
        };
        let request = match (parse_result, query.qtype) {
            (Err(QueryRejection::Update { .. }), _) => "UPDATE",
            (Ok(()), rtype::AXFR | rtype::IXFR) => "transfer",
            _ => "query",
        };
        AuthFailure { client: client.to_canonical(), request, cause, claim, key, unix_secs }
    }

    /// Returns whether both have the same cause and configured key, regardless of the client.
    fn is_similar(&self, other: &AuthFailure) -> bool {
        self.cause == other.cause
            && self.key.as_ref().map(|key| &key.name) == other.key.as_ref().map(|key| &key.name)
    }

    /// Returns whether both failures have the same cause, client, request kind, and claimed key and
    /// algorithm.
    fn is_duplicate(&self, other: &AuthFailure) -> bool {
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
                AuthFailureCause::Unsigned => "the request is unsigned; configure the client with a TSIG key",
                _ => "the request or its TSIG record is malformed",
            });
        };

        let format_name = |name: &Name| name.to_string().trim_end_matches('.').to_owned();
        let key = format_name(&claim.key);
        match (self.cause, &self.key) {
            (AuthFailureCause::WrongAlgorithm, Some(configured)) => write!(
                f,
                "TSIG key `{key}` uses {}, but the client used {} (BADKEY); configure the same algorithm on \
                 the client",
                configured.algorithm_name(),
                format_name(&claim.algorithm)
            ),
            (AuthFailureCause::UnknownKey, _) => {
                write!(
                    f,
                    "unknown TSIG key `{key}` (BADKEY); the name must match a `[key]` section in steerdns.toml"
                )
            }
            (AuthFailureCause::WrongSecret, _) => {
                write!(
                    f,
                    "invalid signature for TSIG key `{key}` (BADSIG); check that both sides use the same \
                     secret"
                )
            }
            (AuthFailureCause::ClockSkew, _) => write!(
                f,
                "request signed with TSIG key `{key}` has a timestamp {}s {} this server's clock \
                 (BADTIME); synchronize the clocks",
                claim.time_secs.abs_diff(self.unix_secs),
                if claim.time_secs > self.unix_secs { "ahead of" } else { "behind" }
            ),
            (AuthFailureCause::TruncatedMac, _) => {
                write!(
                    f,
                    "truncated MAC for TSIG key `{key}` (BADTRUNC); configure the client to send the full MAC"
                )
            }
            _ => write!(f, "malformed signature for TSIG key `{key}`: the MAC is truncated or too long"),
        }
    }
}

/// Counts and samples the authentication failures of all worker threads.
#[derive(Debug, Default)]
pub struct AuthFailureTracker {
    counts: [Counter; CAUSE_LABELS.len()],
    samples: Mutex<FailureSamples>,
}

/// The samples of the current period.
#[derive(Debug, Default)]
struct FailureSamples {
    failures: Vec<AuthFailure>,
    /// How many of them have been handed to the logger.
    logged_count: usize,
}

impl AuthFailureTracker {
    /// Counts the failure, and samples it unless the period already has a duplicate or too many samples.
    /// Never blocks.
    #[cold]
    pub(super) fn record(&self, failure: AuthFailure) {
        self.counts[failure.cause as usize].increment_shared();
        let Ok(mut samples) = self.samples.try_lock() else { return };
        let similar = || samples.failures.iter().filter(|sample| sample.is_similar(&failure));
        if samples.failures.len() < SAMPLES_MAX
            && similar().count() < SIMILAR_SAMPLES_MAX
            && !similar().any(|sample| sample.is_duplicate(&failure))
        {
            samples.failures.push(failure);
        }
    }

    /// Returns the samples that no earlier call returned.
    pub fn take_samples(&self) -> Vec<AuthFailure> {
        let mut samples = lock_ignore_poison(&self.samples);
        let new_samples = samples.failures[samples.logged_count..].to_vec();
        samples.logged_count = samples.failures.len();
        new_samples
    }

    /// Starts a new period, in which failures that were already logged can be sampled again.
    pub fn start_period(&self) {
        let mut samples = lock_ignore_poison(&self.samples);
        let logged_count = std::mem::take(&mut samples.logged_count);
        samples.failures.drain(..logged_count);
    }

    /// Returns the number of failures since startup.
    pub fn total(&self) -> u64 {
        self.counts.iter().map(Counter::count).sum()
    }

    pub fn write_metrics(&self, exposition: &mut Exposition) {
        let help = "Total number of requests that failed TSIG authentication, including unsigned UPDATEs.";
        let mut family = exposition.family("steerdns_tsig_failures_total", MetricKind::Counter, help);
        for (cause, count) in CAUSE_LABELS.into_iter().zip(&self.counts) {
            family.add_sample(&[("cause", cause)], count.count());
        }
    }
}
