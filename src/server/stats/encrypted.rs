//! Counters and state of the encrypted listeners.

use std::net::SocketAddr;
use std::sync::Arc;

use steerdns_core::base::metrics::{Exposition, MetricKind};
use steerdns_core::observability::status;
use steerdns_net::http::player_stats::PlayerStats;
use steerdns_net::tls_cert::CertResolver;
use steerdns_net::{quic, stream};

#[derive(Debug, Default)]
pub(crate) struct EncryptedStats {
    /// The addresses that serve HTTP.
    pub https_addresses: Vec<SocketAddr>,
    /// The certificate, or `None` if a proxy terminates TLS.
    pub identity: Option<Arc<CertResolver>>,
    /// The TLS connection counters of each thread.
    pub tls_counters: Vec<Arc<stream::ConnectionCounters>>,
    /// The QUIC connection counters. Empty if there is no QUIC listener.
    pub quic_counters: Vec<Arc<quic::QuicCounters>>,
    /// Reports from video players.
    pub players: Arc<PlayerStats>,
    /// How players with Content Steering leave drained nodes. `None` if no address is configured for HTTP.
    pub steering: Option<status::SteeringDrainTiming>,
}

impl EncryptedStats {
    pub(super) fn write_metrics(&self, text: &mut Exposition) {
        stream::ConnectionCounters::write_metrics(&self.tls_counters, "steerdns_tls_", "TLS", text);
        if !self.quic_counters.is_empty() {
            quic::QuicCounters::write_metrics(&self.quic_counters, text);
        }
        if let Some(identity) = &self.identity {
            let help = "Seconds until the TLS certificate used by the encrypted listeners expires.";
            let remaining_secs = identity.remaining_validity().as_secs();
            text.family("steerdns_tls_certificate_left_seconds", MetricKind::Gauge, help)
                .add_sample(&[], remaining_secs);
        }
        self.players.write_metrics(text);
    }

    /// Covers the last few minutes. `unix_secs` is the current time.
    pub(super) fn player_status(&self, unix_secs: u64) -> Vec<status::PlayerReportStatus> {
        let recent = self.players.recent_totals(unix_secs).into_iter();
        let rows = recent.map(|(cluster, country, sum)| status::PlayerReportStatus {
            cluster,
            country: country.as_ref().map(|country| country.code().to_owned()),
            reports: sum.reports,
            bits_per_s: sum.mean_bits_per_sec(),
        });
        rows.collect()
    }
}
