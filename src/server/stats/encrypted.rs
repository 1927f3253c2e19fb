//! Counts of the encrypted listeners.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::base::metrics::{Exposition, MetricKind};
use crate::insight::status;
use crate::io::net::http::player_stats::PlayerStats;
use crate::io::net::tls_cert::CertResolver;
use crate::io::net::{quic, stream};

/// The counters of the encrypted listeners.
#[derive(Debug, Default)]
pub struct Encrypted {
    /// The addresses that answer HTTP.
    pub https: Vec<SocketAddr>,
    /// Why some addresses of the listeners are closed, a sentence each, and since when (since 1970).
    pub closed: (Vec<Arc<str>>, Duration),
    /// The certificate; `None` where a proxy ends TLS.
    pub identity: Option<Arc<CertResolver>>,
    /// Connections over TLS, of each thread.
    pub streams: Vec<Arc<stream::ConnectionCounters>>,
    /// Connections over QUIC; empty: there is no listener for them.
    pub quic: Vec<Arc<quic::QuicCounters>>,
    /// What players report.
    pub players: Arc<PlayerStats>,
}

impl Encrypted {
    /// Writes all metrics.
    pub(super) fn write(&self, text: &mut Exposition) {
        stream::ConnectionCounters::write_metrics(&self.streams, "steerdns_tls_", text);
        if !self.quic.is_empty() {
            quic::QuicCounters::write_metrics(&self.quic, text);
        }
        if let Some(identity) = &self.identity {
            let help = "For how long the certificate of the encrypted listeners is still valid.";
            let left = identity.remaining_validity().as_secs();
            text.family("steerdns_tls_certificate_left_seconds", MetricKind::Gauge, help)
                .add_sample(&[], left);
        }
        self.players.write_metrics(text);
    }

    /// The reports of players in the last minutes, for `/status`.
    pub(super) fn players(&self, unix_s: u64) -> Vec<status::PlayerReportStatus> {
        let lately = self.players.recent_totals(unix_s).into_iter();
        let row = lately.map(|(cluster, country, sum)| status::PlayerReportStatus {
            cluster,
            country: country.as_ref().map(|country| country.code().to_owned()),
            reports: sum.reports,
            bits_per_s: sum.mean_bits_per_sec(),
        });
        row.collect()
    }
}
