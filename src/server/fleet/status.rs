//! Collects the inputs for the fleet's part of `/status`, metrics and alerts, and adds the certificate's state.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::{Fleet, HeartbeatCache};
use steerdns_core::base::metrics::{self, Exposition};
use steerdns_core::base::text::format_count;
use steerdns_core::base::time::format_date;
use steerdns_core::fleet::local::consistency::{RecordDigests, SummaryInputs, rule_networks_digest};
use steerdns_core::observability::alert::condition::{
    AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line,
};
use steerdns_io::fleet::credentials::{FleetCredentials, RENEWAL_WINDOW};

/// How long a certificate's renewal may be overdue before it is reported.
const RENEWAL_GRACE_PERIOD: Duration = Duration::from_secs(60 * 86_400);

impl Fleet {
    pub(super) async fn publish_summary(&self, cache: &mut HeartbeatCache) {
        let snapshot = arc_swap::Guard::into_inner(self.shared.snapshot_cell.load());
        if cache.rule_networks_digest.as_ref().is_none_or(|(plan, _)| !plan.is_from_same_load(&snapshot.plan))
        {
            let plan = Arc::clone(&snapshot.plan);
            let digest = tokio::task::spawn_blocking(move || rule_networks_digest(&plan)).await;
            cache.rule_networks_digest = digest.ok().map(|digest| (Arc::clone(&snapshot.plan), digest));
        }
        let Some((_, rule_networks_digest)) = cache.rule_networks_digest else { return };
        let databases = self.shared.stats.state.database_ages();
        let databases = databases.iter().map(|database| {
            let name = database.name.rsplit('/').next().unwrap_or_default();
            format!("{name} {}", format_date(database.built_at))
        });
        let geoip_checksums = self.shared.stats.state.geo_sources().checksums().collect();
        let inputs = SummaryInputs {
            rule_networks_digest,
            geoip_checksums,
            databases: databases.collect(),
            records_digest: self.records_digest(),
        };
        self.update(|member, time| member.publish_summary(&snapshot, inputs, time));
    }

    pub(super) fn status_json(&self) -> Value {
        let digests = self.record_digests();
        let mut status = self.member().status_json(&digests, Instant::now());
        status["certificate_days_left"] = (self.credentials().remaining_validity().as_secs() / 86_400).into();
        status
    }

    pub(crate) fn write_metrics(&self, text: &mut Exposition) {
        let digests = self.record_digests();
        self.member().write_metrics(text, &digests, Instant::now());
        let help = "Seconds until this nameserver's fleet certificate expires.";
        text.family("steerdns_fleet_certificate_seconds", metrics::MetricKind::Gauge, help)
            .add_sample(&[], self.credentials().remaining_validity().as_secs());
        for (direction, bytes) in ["sent", "received"].into_iter().zip(&self.mesh.traffic_bytes) {
            let help = format!("Total bytes {direction} over fleet connections.");
            let name = format!("steerdns_fleet_{direction}_bytes_total");
            text.family(&name, metrics::MetricKind::Counter, &help)
                .add_sample(&[], bytes.load(Ordering::Relaxed));
        }
    }

    pub(super) fn alert_conditions(&self, unix_time: Duration) -> Vec<AlertCondition> {
        let digests = self.record_digests();
        let mut conditions = self.update(|member, time| member.alert_conditions(&digests, time));
        let credentials = self.credentials();
        let overdue =
            (RENEWAL_WINDOW - RENEWAL_GRACE_PERIOD).saturating_sub(credentials.remaining_validity());
        if credentials.is_locked_out() || !overdue.is_zero() {
            let summary = describe_certificate_problem(&credentials);
            conditions.push(AlertCondition::new(
                AlertKey::with_label(AlertKind::FleetCertificate, AlertLabel::Nameserver, self.name()),
                sanitize_line(&summary),
                unix_time.saturating_sub(overdue),
            ));
        }
        conditions
    }

    fn record_digests(&self) -> RecordDigests {
        RecordDigests { peers: self.peer_digests(), local: self.records_digest() }
    }
}

fn describe_certificate_problem(credentials: &FleetCredentials) -> String {
    let name = &credentials.name;
    let remaining = credentials.remaining_validity();
    if credentials.is_locked_out() {
        let problem = if remaining.is_zero() { "has expired" } else { "is not valid yet" };
        return format!(
            "the fleet certificate of nameserver {name} {problem}; if the clock is correct, rejoin with \
             `steerdns fleet add {name}` on the CA's nameserver and `steerdns fleet join --replace` here, then restart"
        );
    }
    format!(
        "the fleet certificate of nameserver {name} expires in {} and has not been renewed; \
         check that the nameserver with the fleet's CA key is reachable",
        format_count((remaining.as_secs() / 86_400) as usize, "day")
    )
}
