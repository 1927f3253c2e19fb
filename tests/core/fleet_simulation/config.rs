//! The configuration that the simulated fleets serve.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use steerdns_core::authority::plan::Plan;
use steerdns_core::fleet::local::consistency::config_digest;
use steerdns_core::observability::alert::timing::AlertTiming;

use crate::support::sim_server::MemoryFiles;
use crate::support::updates::{K8S_ZONE, keys_toml};

/// The nodes that can fail, with their addresses.
pub(super) const NODES: [(&str, &str); 3] =
    [("sin-1", "192.0.2.11"), ("sin-2", "192.0.2.12"), ("fra-1", "192.0.2.21")];
/// The node whose outage may outlast the faults. No override selects it, so it always raises an alert.
pub(super) const LASTING_NODE: usize = 1;
pub(super) const OVERRIDE_TARGETS: [&str; 3] = ["sin/sin-1", "fra", "fra/fra-1"];
/// One network that a rule limits to `fra`, and one that may use any cluster.
pub(super) const CLIENT_NETWORKS: [&str; 2] = ["198.51.100.0/24", "203.0.113.0/24"];

/// Short enough that alerts fire, repeat and resolve during the faults.
pub(super) const ALERT_TIMING: AlertTiming = AlertTiming {
    hold: Duration::from_secs(2),
    resolve_after: Duration::from_secs(4),
    group_wait: Duration::from_secs(1),
    repeat: Duration::from_secs(45),
};

const SERVER_TOML: &str = r#"
listen = ["127.0.0.1:5300"]
zones = "zones"
geoip = { databases = ["tests/data/maxmind/GeoIP2-Country-Test.mmdb"] }
"#;
const CLUSTERS_TOML: &str = r#"
check.edge = { kind = "tcp", port = 443 }
cluster.sin = { place = [1.35, 103.82], node = { sin-1 = ["192.0.2.11"], sin-2 = ["192.0.2.12"] } }
cluster.fra = { place = [50.11, 8.68], node = { fra-1 = ["192.0.2.21"] } }
"#;

/// Two versions of the configuration, each with its digest.
pub(super) static PLANS: LazyLock<[(Arc<Plan>, u64); 2]> = LazyLock::new(|| {
    [20, 30].map(|ttl_secs| {
        let mut files = MemoryFiles::default();
        files.insert("steerdns.toml", &format!("{SERVER_TOML}{}", keys_toml(&["ci"])));
        files.insert("zones/clusters.toml", CLUSTERS_TOML);
        files.insert("zones/live.example.com.zone", K8S_ZONE);
        let service = format!(
            "[service.play]\ncheck = \"edge\"\nttl = \"{ttl_secs}s\"\n\
             [[service.play.rule]]\nfrom.prefix = [\"{}\"]\nonly = [\"fra\"]\n",
            CLIENT_NETWORKS[0]
        );
        files.insert("zones/live.example.com.toml", &service);
        files.insert("zones/k8s.example.com.zone", K8S_ZONE);
        files.insert("zones/k8s.example.com.toml", "[dynamic]\nkeys = [\"ci\"]\n");
        let plan = files.load().unwrap_or_else(|diagnostics| panic!("{diagnostics}")).plan;
        let digest = config_digest(&plan);
        (Arc::new(plan), digest)
    })
});
