//! Writes News to the log, the stats and the events.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::alerting::unix_now;
use super::{failback, overrides};
use crate::files::text::duration;
use crate::health::scheduler::{IsolationEvent, TargetResult};
use crate::health::target::ProbeSpec;
use crate::health::verdict::ProbeResult;
use crate::io::admin::events::EventKind;
use crate::server::stats::Stats;
use crate::serving::publisher::changes::StateChanges;

/// How often probes that cannot run on this machine are logged for each check.
const LOG_LOCAL: Duration = Duration::from_secs(60);

/// Logs and records News, and adds them to the events.
pub(super) fn tell(news: &StateChanges, stats: &Stats, now: Instant) {
    let event = |kind, what: &str, details| stats.events().publish(unix_now(), kind, what, details);
    for certificate in &news.certificates {
        let (key, days) = (&certificate.spec.key, certificate.remaining.as_secs() / 86_400);
        let address = certificate.spec.format_address();
        let Some(within) =
            certificate.spec.check.kind.tls().map(|tls| duration::format_duration(tls.expires_within))
        else {
            continue;
        };
        let what = match certificate.renewed {
            true => "the certificate is renewed".into(),
            false => format!("the certificate expires within {within}: renew it"),
        };
        if certificate.renewed {
            tracing::info!(
                cluster = %key.cluster, node = %key.node, address = %address, check = %key.check, days, "{what}"
            );
        } else {
            tracing::warn!(
                cluster = %key.cluster, node = %key.node, address = %address, check = %key.check, days, "{what}"
            );
        }
        let mut details = of(&certificate.spec);
        details["days_left"] = days.into();
        event(EventKind::Certificate, &format!("{}/{}: {what}", key.cluster, key.node), details);
    }
    for all in &news.all_down {
        let family = all.family.rtype();
        let (service, others) = (&all.service, all.other_count);
        let more = |word| if others == 0 { String::new() } else { format!(" ({word} {others} more)") };
        let what = match all.is_down {
            true => format!("all nodes of {service} {family} are down{}", more("and of")),
            false => format!("{service} {family} has a node again{}", more("as")),
        };
        if all.is_down {
            tracing::error!(%service, family, others, "{what}");
        } else {
            tracing::info!(%service, family, others, "{what}");
        }
        let details = json!({ "service": service.to_string(), "family": family, "others": others, "down": all.is_down });
        event(EventKind::Service, &what, details);
    }
    news.overrides.iter().for_each(|event| overrides::report(event, stats));
    news.failbacks.iter().for_each(|news| failback::report(news, stats));
    for doubt in &news.isolation {
        let IsolationEvent {
            family,
            began,
            recently_failed: fallen,
            failing_canaries: failing,
            connectivity_loss: no_way,
        } = doubt;
        let family = family.name();
        let (fallen, targets, canaries, of) = (fallen.count, fallen.total, failing.count, failing.total);
        let what = match (began, no_way) {
            (true, Some(no_way)) => format!("{no_way}; answers keep using the verdicts from before"),
            (true, None) => format!(
                "{fallen} of {targets} {family} targets fell at once, and {canaries} of {of} canaries fail: this server \
                 doubts its own network, and keeps the verdicts of before"
            ),
            (false, _) => {
                format!("this server trusts its own network again over {family}: probes decide again")
            }
        };
        if *began {
            tracing::error!(family, fallen, targets, canaries, of, "{what}");
        } else {
            tracing::warn!(family, "{what}");
        }
        event(EventKind::Vantage, &what, json!({ "doubts": began, "family": family }));
    }
    for (aim, death) in &news.deferred_failures {
        stats.buried(aim, death, now);
    }
    for turned in &news.verdicts {
        let (key, address) = (&turned.spec.key, turned.spec.format_address());
        let cause = turned.cause.as_ref().map(ToString::to_string).unwrap_or_default();
        let (from, to) = (turned.from.as_str(), turned.to.as_str());
        tracing::info!(
            cluster = %key.cluster, node = %key.node, address = %address, check = %key.check, verdict = %to, %cause,
            "{from} -> {to}"
        );
        let why = if cause.is_empty() || to == "up" { String::new() } else { format!(": {cause}") };
        let what = format!("{}/{} {} by {}: {from} -> {to}{why}", key.cluster, key.node, address, key.check);
        let mut details = of(&turned.spec);
        (details["from"], details["to"], details["cause"]) = (from.into(), to.into(), cause.into());
        event(EventKind::Verdict, &what, details);
        stats.turned(turned, now);
    }
}

/// The target in an event.
fn of(aim: &ProbeSpec) -> Value {
    let key = &aim.key;
    json!({ "cluster": &*key.cluster, "node": &*key.node, "address": aim.format_address(), "check": &*key.check })
}

/// Logs probes that cannot run on this machine, at most once a minute for each check, since there may be many.
#[derive(Default)]
pub(super) struct LocalFailures {
    /// For each check, when a failure was last logged, and how many came since.
    logged: HashMap<Arc<str>, (Option<Instant>, u64)>,
}

impl LocalFailures {
    pub(super) fn tell(&mut self, observation: &TargetResult, now: Instant) {
        let (ProbeResult::LocalError(what) | ProbeResult::Unsent(what)) = &observation.timed.result else {
            return;
        };
        let (key, address) = (&observation.spec.key, observation.spec.format_address());
        let (logged, unlogged) = self.logged.entry(Arc::clone(&key.check)).or_default();
        *unlogged += 1;
        if logged.is_none_or(|logged| now.saturating_duration_since(logged) >= LOG_LOCAL) {
            let count = std::mem::take(unlogged);
            tracing::warn!(
                cluster = %key.cluster, node = %key.node, address = %address, check = %key.check, count,
                "this machine cannot run probes, so their verdicts stay: {what}"
            );
            *logged = Some(now);
        }
    }
}
