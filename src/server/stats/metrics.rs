//! Renders `/metrics` in the Prometheus text format.

use std::sync::atomic::Ordering;
use std::time::Instant;

use super::counters::ReloadStats;
use super::shared_state::BalanceStats;
use super::{ServerStats, all_down_services};
use steerdns_core::authority::answer::metrics::QueryTotals;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::plan::zones::ZoneCounterId;
use steerdns_core::authority::rerank::reports::NodeReports;
use steerdns_core::authority::snapshot::{Snapshot, TargetState};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::metrics::{Exposition, MetricKind};
use steerdns_core::health::target::TargetKey;
use steerdns_core::health::verdict::Verdict;
use steerdns_core::observability::alert::condition::evaluate::DatabaseBuildDate;
use steerdns_core::steering::path_trouble::TroubleKind;
use steerdns_core::topology::cluster::IpFamily;
use steerdns_core::topology::geo::embedded::BuiltinTable;
use steerdns_net::stream::ConnectionCounters;

impl ServerStats {
    pub fn render_metrics(&self, snapshot: &Snapshot, now: Instant) -> Exposition {
        let mut text = Exposition::default();
        let version = env!("CARGO_PKG_VERSION");
        let help = "A metric with a constant value of 1, labeled by the steerdns `version`.";
        text.family("steerdns_build_info", MetricKind::Gauge, help).add_sample(&[("version", version)], 1u64);
        if let Some(commit) = &snapshot.commit {
            let labels =
                [("commit", &*commit.id), ("modified", if commit.is_modified { "true" } else { "false" })];
            let help = "Git commit of the active configuration. The value is always 1. `commit` is the \
                        commit ID, and `modified` is `true` if the configuration differs from that commit. \
                        Reported only if the configuration is in a Git repository.";
            text.family("steerdns_commit_info", MetricKind::Gauge, help).add_sample(&labels, 1u64);
        }
        let help = "Start time of the process, in seconds since the Unix epoch.";
        text.family("process_start_time_seconds", MetricKind::Gauge, help)
            .add_sample(&[], self.to_unix_time(self.started).as_secs_f64());

        let totals = QueryTotals::new(&lock_ignore_poison(&self.metrics.query_counters));
        let answer_labels = lock_ignore_poison(&self.metrics.answer_labels).clone();
        totals.write_metrics(&mut text, &answer_labels);
        ConnectionCounters::write_metrics(
            &lock_ignore_poison(&self.metrics.tcp_counters),
            "steerdns_tcp_",
            "TCP",
            &mut text,
        );
        if let Some(encrypted) = self.state.encrypted.get() {
            encrypted.write_metrics(&mut text);
        }
        self.write_kernel_drops(&mut text);
        self.metrics.udp.write_metrics(&mut text);

        self.metrics.health.write_metrics(&mut text);
        self.state.readiness.write_metrics(&mut text, snapshot);
        self.write_reload_metrics(&mut text);
        let builtin = self.state.geo_sources().builtin();
        write_geoip_metrics(&mut text, &lock_ignore_poison(&self.state.database_ages), builtin);
        self.state.alerts.write_metrics(&mut text);
        self.metrics.evictions.write_metrics(&mut text);
        self.state.inventories.write_metrics(&mut text, &snapshot.plan);
        self.write_git_metrics(&mut text);
        self.write_query_log_metrics(&mut text);
        self.metrics.updates.write_metrics(&mut text);
        self.metrics.auth_failures.write_metrics(&mut text);

        write_verdict_metrics(&mut text, snapshot);
        self.write_rotation_metrics(&mut text, snapshot, now);
        write_path_metrics(&mut text, &snapshot.plan);
        write_override_metrics(&mut text, snapshot);
        write_dynamic_record_metrics(&mut text, snapshot);
        write_failback_metrics(&mut text, snapshot);
        write_certificate_metrics(&mut text, snapshot, now);
        let balance = lock_ignore_poison(&self.state.balance).clone();
        if let Some(balance) = balance {
            write_balance_metrics(&mut text, &balance);
        }
        let loads = self.state.load_reports();
        write_reported_loads(&mut text, snapshot, &NodeReports::new(snapshot, &loads, now));

        let help = "Longest scheduling delay, in seconds, of any probe or health status update during the \
                    last 10 seconds.";
        text.family("steerdns_probes_behind_seconds", MetricKind::Gauge, help)
            .add_sample(&[], self.state.probe_lag(now).as_secs_f64());

        let help = "Whether this nameserver suspects that it is isolated from the network (1) or not (0). \
                    While isolation is suspected, the health status of all nodes is frozen.";
        let is_isolated = u64::from(snapshot.isolated_since.is_some());
        text.family("steerdns_vantage_in_doubt", MetricKind::Gauge, help).add_sample(&[], is_isolated);

        let help = "Number of services whose nodes are all down in at least one address family.";
        text.family("steerdns_services_all_down", MetricKind::Gauge, help)
            .add_sample(&[], all_down_services(snapshot).len());

        let help = "Total number of DNSSEC signatures generated. Each signature is cached and reused until \
                    it is renewed.";
        text.family("steerdns_signatures_total", MetricKind::Counter, help)
            .add_sample(&[], snapshot.signing.cache.generated.count());

        let help = "Current SOA serial number of a zone. If there are too many zones to label individually, \
                    only the zones with their own `zone` label are reported.";
        let mut serials = text.family("steerdns_zone_serial", MetricKind::Gauge, help);
        // Include only zones that are counted by name, because there may be thousands.
        let is_counted =
            |index: &u32| snapshot.plan.zone_counter_ids.get(*index as usize) != Some(&ZoneCounterId::OTHER);
        for (zone, index) in snapshot.plan.served_zones.iter().zip(0..).filter(|(_, index)| is_counted(index))
        {
            serials.add_sample(&[("zone", &zone.origin.to_string())], u64::from(snapshot.serial(index)));
        }
        text
    }

    fn write_rotation_metrics(&self, text: &mut Exposition, snapshot: &Snapshot, now: Instant) {
        let help = "Fraction (0 to 1) of a cluster's nodes that are in rotation, as in `steerdns status`. A node \
                    that is down for only some of its services or addresses counts half. Nodes that are still \
                    booting are not counted. Absent for an unused cluster, and until the first probes finish.";
        let mut ratios = text.family("steerdns_cluster_in_rotation_ratio", MetricKind::Gauge, help);
        for cluster in self.cluster_statuses(snapshot, &self.cluster_shares(), now) {
            if let Some(ratio) = cluster.rotation_ratio() {
                ratios.add_sample(&[("cluster", &cluster.cluster)], ratio);
            }
        }
    }

    fn write_reload_metrics(&self, text: &mut Exposition) {
        let ReloadStats { counts, is_rejected: rejected, .. } = &self.metrics.reloads;
        let help =
            "Total number of configuration reloads, by `outcome`: `taken` (applied) or `refused` (rejected).";
        let mut reloads = text.family("steerdns_reloads_total", MetricKind::Counter, help);
        for (label, count) in ["taken", "refused"].into_iter().zip(counts) {
            reloads.add_sample(&[("outcome", label)], count.count());
        }
        let help = "Whether the last reload was rejected (1) or not (0). After a rejected reload, the \
                    previous configuration remains active.";
        let rejected = u64::from(rejected.load(Ordering::Relaxed));
        text.family("steerdns_reload_refused", MetricKind::Gauge, help).add_sample(&[], rejected);
        let help =
            "Whether a reload has changed settings that take effect only after a restart (1) or not (0).";
        let is_pending = u64::from(!self.state.listeners.pending_restart().is_empty());
        text.family("steerdns_restart_required", MetricKind::Gauge, help).add_sample(&[], is_pending);
        let help = "Time when the active configuration was loaded, in seconds since the Unix epoch.";
        let loaded = self.to_unix_time(self.loaded_at()).as_secs_f64();
        text.family("steerdns_loaded_timestamp_seconds", MetricKind::Gauge, help).add_sample(&[], loaded);
    }

    fn write_git_metrics(&self, text: &mut Exposition) {
        let Some(repository) = self.state.repository_state() else { return };
        let help = "Total number of fetches from the Git repository, by `outcome`: `good` (succeeded) or \
                    `failed`.";
        let mut fetches = text.family("steerdns_git_fetches_total", MetricKind::Counter, help);
        for (outcome, count) in ["good", "failed"].iter().zip(&self.metrics.fetches) {
            fetches.add_sample(&[("outcome", outcome)], count.count());
        }
        let help = "Whether the latest commit in the Git repository was rejected (1) or not (0).";
        let rejected = u64::from(repository.rejected.is_some());
        text.family("steerdns_git_refused", MetricKind::Gauge, help).add_sample(&[], rejected);
        let help = "Whether a commit is pinned by `steerdns rollback` (1) or not (0).";
        text.family("steerdns_git_pinned", MetricKind::Gauge, help)
            .add_sample(&[], u64::from(repository.pin.is_some()));
    }

    fn write_query_log_metrics(&self, text: &mut Exposition) {
        let help = "Total number of dnstap messages, by `outcome`: `sent`, or `dropped` because the receiver \
                    was too slow or not connected.";
        text.family("steerdns_dnstap_messages_total", MetricKind::Counter, help)
            .add_sample(&[("outcome", "sent")], self.metrics.dnstap.sent.count())
            .add_sample(&[("outcome", "dropped")], self.metrics.dnstap.dropped.count());
        let help = "Total number of queries selected for the query log, by `outcome`: `logged`, or `dropped` \
                    because the buffer was full.";
        text.family("steerdns_logged_queries_total", MetricKind::Counter, help)
            .add_sample(&[("outcome", "logged")], self.metrics.query_log[0].count())
            .add_sample(&[("outcome", "dropped")], self.metrics.query_log[1].count());
    }

    /// Writes the number of UDP queries that the kernel dropped, summed over all sockets and XDP.
    fn write_kernel_drops(&self, text: &mut Exposition) {
        let sockets = lock_ignore_poison(&self.metrics.sockets).clone();
        let drops: u64 = sockets
            .iter()
            .filter_map(|socket| steerdns_net::udp::options::kernel_drop_count(socket))
            .map(u64::from)
            .sum();
        let help = "Total number of UDP queries dropped by the kernel because a socket or XDP receive queue \
                    was full.";
        text.family("steerdns_udp_kernel_drops_total", MetricKind::Counter, help)
            .add_sample(&[], drops + self.metrics.udp.xdp_drops());
    }
}

/// Writes the metric for the build times of the GeoIP databases, including the built-in country table if
/// `builtin` is set.
fn write_geoip_metrics(
    text: &mut Exposition,
    databases: &[DatabaseBuildDate],
    builtin: Option<BuiltinTable>,
) {
    let help = "Build time of an active GeoIP database, in seconds since the Unix epoch. `database` is the \
                name of the database, or `built-in` for the built-in table.";
    let mut built = text.family("steerdns_geoip_build_timestamp_seconds", MetricKind::Gauge, help);
    for database in databases {
        built.add_sample(&[("database", &database.name)], database.built_at.as_secs());
    }
    if let Some(table) = builtin {
        built.add_sample(&[("database", "built-in")], table.info().build_epoch);
    }
}

fn write_reported_loads(text: &mut Exposition, snapshot: &Snapshot, reports: &NodeReports<'_>) {
    let help = "Load that a cluster's nodes report, where 1 is their full capacity. Absent while the cluster has \
                no current load reports.";
    let mut reported = text.family("steerdns_load_reported_ratio", MetricKind::Gauge, help);
    for (cluster, pools) in snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools) {
        if let Some(load) = reports.cluster_load(cluster, pools) {
            reported.add_sample(&[("cluster", &cluster.key)], load);
        }
    }
}

fn write_balance_metrics(text: &mut Exposition, balance: &BalanceStats) {
    let clusters = || balance.plan.inventory.clusters.iter();
    let paths = || {
        clusters().zip(&balance.paths).flat_map(|(cluster, paths)| {
            let labels = |label| [("cluster", &*cluster.key), ("family", label)];
            let paths = IpFamily::ALL.into_iter().zip(paths);
            paths.filter_map(move |(family, path)| Some((labels(family.label()), path.as_ref()?)))
        })
    };

    let mut rise = text.family(
        "steerdns_way_rise_seconds",
        MetricKind::Gauge,
        "Increase, in seconds, in the cost of the network path to a cluster, relative to the path's \
         baseline. The cost is the probe latency plus a penalty for packet loss. Any increase common to all \
         clusters is excluded. `family` is `ipv4` or `ipv6`.",
    );
    for (labels, path) in paths() {
        rise.add_sample(&labels, f64::from(path.rise_ms) / 1000.0);
    }

    let mut loss = text.family(
        "steerdns_way_loss_ratio",
        MetricKind::Gauge,
        "Fraction (0 to 1) of a cluster's probes that experienced packet loss. `family` is `ipv4` or `ipv6`.",
    );
    for (labels, path) in paths() {
        loss.add_sample(&labels, f64::from(path.loss));
    }

    let shares = || clusters().zip(&balance.reranking.cluster_balances);
    let help = "Client demand that load balancing assigns to a cluster. The unit is the same as for the \
                `capacity` setting, or Mbit/s for link speeds.";
    let mut assigned = text.family("steerdns_load_assigned", MetricKind::Gauge, help);
    for (cluster, share) in shares() {
        assigned.add_sample(&[("cluster", &cluster.key)], share.assigned);
    }

    let help = "Combined capacity of a cluster's healthy nodes. The unit is the same as for the `capacity` \
                setting, or Mbit/s for link speeds.";
    let mut capacity = text.family("steerdns_load_capacity", MetricKind::Gauge, help);
    for (cluster, share) in shares() {
        capacity.add_sample(&[("cluster", &cluster.key)], share.capacity);
    }

    let help = "Client demand in excess of the combined capacity of all clusters. The unit is the same as \
                for the `capacity` setting, or Mbit/s for link speeds.";
    text.family("steerdns_capacity_short", MetricKind::Gauge, help)
        .add_sample(&[], balance.reranking.shortage);
}

/// Omits nodes from an inventory that are still booting, so that dashboards and alerting rules do not count them as
/// down.
fn write_verdict_metrics(text: &mut Exposition, snapshot: &Snapshot) {
    let mut write = |name, help, verdict: fn(&TargetState) -> Verdict| {
        let mut states = text.family(name, MetricKind::Gauge, help);
        let targets = snapshot.pools.iter().flat_map(|pools| &pools.targets);
        for target_state in targets.filter(|state| !state.is_starting) {
            let up = match verdict(target_state) {
                Verdict::Up | Verdict::Suspect { .. } => 1.0,
                Verdict::Down => 0.0,
                Verdict::Unknown => f64::NAN,
            };
            let address = target_state.target.spec.format_address();
            states.add_sample(&target_labels(&target_state.target.spec.key, &address), up);
        }
    };
    let help = "Result of a health check for a node address: 1 if up or suspect, 0 if down, NaN if unknown. \
                In a fleet, this is the result of the vote.";
    write("steerdns_health_up", help, |state| state.health.status.verdict);
    let help = "Like `steerdns_health_up`, but from this nameserver's own probes. NaN if only other members \
                probe the address.";
    write("steerdns_health_local_up", help, |state| state.local.verdict_for_metrics());
}

fn write_override_metrics(text: &mut Exposition, snapshot: &Snapshot) {
    let help = "A node's active override, set by a command or in the configuration. The value is always 1. \
                `verdict` is `drain`, `down` (forced down) or `up` (forced up).";
    let mut overrides = text.family("steerdns_override", MetricKind::Gauge, help);
    for (cluster, pools) in snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools) {
        for (node, node_override) in cluster.nodes.iter().zip(&pools.overrides) {
            let Some(node_override) = node_override else { continue };
            let labels =
                [("cluster", &*cluster.key), ("node", &node.key), ("verdict", node_override.kind.keyword())];
            overrides.add_sample(&labels, 1u64);
        }
    }
}

fn write_dynamic_record_metrics(text: &mut Exposition, snapshot: &Snapshot) {
    let help = "Number of dynamic records in a zone. `by` is the name of the cluster that owns the records, \
                or `keys` if they were added with a key listed in the zone's `keys` setting.";
    let mut records = text.family("steerdns_dynamic_records", MetricKind::Gauge, help);
    for zone in snapshot.dynamic.iter() {
        for (writer, used) in zone.usage() {
            let by = writer.cluster().map_or("keys", |key| key);
            records.add_sample(&[("zone", &zone.origin().to_string()), ("by", by)], used.records);
        }
    }
}

fn write_failback_metrics(text: &mut Exposition, snapshot: &Snapshot) {
    let help = "Whether a cluster has recovered and is awaiting manual failback (1) or not (0).";
    let mut held_back = text.family("steerdns_cluster_held_back", MetricKind::Gauge, help);
    for (cluster, pools) in snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools) {
        held_back
            .add_sample(&[("cluster", &cluster.key)], u64::from(pools.failback_pending_since().is_some()));
    }
}

/// Writes the seconds until each probed certificate expires, or 0 if it has expired.
fn write_certificate_metrics(text: &mut Exposition, snapshot: &Snapshot, now: Instant) {
    let help = "Seconds until a node's TLS certificate expires, or 0 if it has already expired. The value is \
                based on the certificate most recently seen at the node's address.";
    let mut expiry = text.family("steerdns_certificate_expiry_seconds", MetricKind::Gauge, help);
    for target_state in snapshot.pools.iter().flat_map(|pools| &pools.targets) {
        let Some(certificate) = target_state.health.certificate else { continue };
        let address = target_state.target.spec.format_address();
        let seconds = certificate.expires_at().saturating_duration_since(now).as_secs();
        expiry.add_sample(&target_labels(&target_state.target.spec.key, &address), seconds);
    }
}

fn target_labels<'k>(key: &'k TargetKey, address: &'k str) -> [(&'static str, &'k str); 4] {
    [("cluster", &key.cluster), ("node", &key.node), ("address", address), ("check", &key.check)]
}

fn write_path_metrics(text: &mut Exposition, plan: &Plan) {
    let help = "Number of network paths to a cluster that the RTT tables report as `blocked` or `slow`. A path starts at \
                a carrier or a country.";
    let mut family = text.family("steerdns_cluster_troubled_paths", MetricKind::Gauge, help);

    let mut counts = vec![[0_u64; TroubleKind::ALL.len()]; plan.inventory.clusters.len()];
    for path in &plan.troubled_paths {
        counts[usize::from(path.cluster.0)][TroubleKind::from_trouble(path.trouble) as usize] += 1;
    }
    for (cluster, counts) in plan.inventory.clusters.iter().zip(counts) {
        for (kind, count) in TroubleKind::ALL.into_iter().zip(counts) {
            family.add_sample(&[("cluster", &cluster.key), ("kind", kind.name())], count);
        }
    }
}
