//! The configuration that the simulated fleets serve.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use steerdns_core::authority::plan::Plan;
use steerdns_core::observability::alert::timing::AlertTiming;
use steerdns_core::observability::eviction::hook::EvictionHook;
use steerdns_core::topology::geo::location_table::LocationTable;

use crate::support::sim_server::MemoryFiles;
use crate::support::updates::{K8S_ZONE, keys_toml};

/// The nodes that can fail, with their addresses.
pub(super) const NODES: [(&str, IpAddr); 3] =
    [("sin-1", address(11)), ("sin-2", address(12)), ("fra-1", address(21))];
/// The node whose outage may outlast the faults. No override selects it, so it always raises an alert.
pub(super) const LASTING_NODE: usize = 1;
/// The configured node that the eviction hook selects.
pub(super) const EVICTED_NODE: usize = 2;
pub(super) const OVERRIDE_TARGETS: [&str; 4] = ["sin/sin-1", "fra", "fra/fra-1", MARKET_DRAIN];
/// Applies to the second of the [`CLIENTS`].
pub(super) const MARKET_DRAIN: &str = "sin@prefix:203.0.113.0/24";
/// The name and the network of each client. A rule limits the first to `fra`, and the second may also use `sin`. The
/// third uses [`SITE`], or else `fra`.
pub(super) const CLIENTS: [(&str, &str); 3] = [
    ("play.live.example.com.", "198.51.100.0/24"),
    ("play.live.example.com.", "203.0.113.0/24"),
    ("cast.live.example.com.", "203.0.113.0/24"),
];

/// A node that never fails, to which the IPv6 clients of [`SITE`] can go.
pub(super) const IPV6_NODE: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 1, 0, 0, 0, 0, 1);
/// The cluster whose nodes come from an inventory.
pub(super) const SITE: &str = "ams";
pub(super) const SITE_TTL_SECS: u64 = 5;
pub(super) const FETCH_INTERVAL_SECS: u64 = 2;
pub(super) const DRAIN_SECS: u64 = 10;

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
geoip = { builtin = 'countries', databases = ["test-country.mmdb"] }
evict.edges = { kind = "exec", command = ["/bin/true"], services = ["cast.live.example.com"], max_per_minute = 100 }
"#;
const CLUSTERS_TOML: &str = r#"
check.edge = { kind = "tcp", port = 443, interval = "500ms", timeout = "1s" }
cluster.sin = { place = [1.35, 103.82], node = { sin-1 = ["192.0.2.11"], sin-2 = ["192.0.2.12"] } }
cluster.fra = { place = [50.11, 8.68], node = { fra-1 = ["192.0.2.21"] } }
cluster.lon = { place = [51.51, -0.13], node = { lon-1 = ["2001:db8:1::1"] } }
"#;

pub(super) struct ConfigVersion {
    pub(super) plan: Arc<Plan>,
    pub(super) hooks: Vec<Arc<EvictionHook>>,
    pub(super) locations: LocationTable,
}

impl ConfigVersion {
    pub(super) fn load(files: &MemoryFiles) -> Arc<ConfigVersion> {
        let loaded = files.load().unwrap_or_else(|diagnostics| panic!("{diagnostics}"));
        Arc::new(ConfigVersion {
            plan: Arc::new(loaded.plan),
            hooks: loaded.eviction_hooks,
            locations: loaded.locations.unwrap(),
        })
    }
}

pub(super) static CONFIGS: LazyLock<[Arc<ConfigVersion>; 2]> = LazyLock::new(|| {
    [20, 30].map(|ttl_secs| {
        let mut files = MemoryFiles::default();
        files.insert("steerdns.toml", &format!("{SERVER_TOML}{}", keys_toml(&["ci"])));
        let site = format!(
            "[cluster.{SITE}]\nplace = [52.37, 4.9]\n[cluster.{SITE}.inventory]\nfile = \"site.json\"\nmax = 20\n\
             networks = [\"192.0.2.128/25\", \"2001:db8::/64\"]\ninterval = \"{FETCH_INTERVAL_SECS}s\"\ndrain = \"{DRAIN_SECS}s\"\n"
        );
        files.insert("zones/clusters.toml", &format!("{CLUSTERS_TOML}{site}"));
        files.insert("zones/live.example.com.zone", K8S_ZONE);
        let service = format!(
            "[service.play]\ncheck = \"edge\"\nttl = \"{ttl_secs}s\"\nclusters = [\"sin\", \"fra\"]\n\
             [[service.play.rule]]\nfrom.prefix = [\"{}\"]\nonly = [\"fra\"]\n\
             [service.cast]\ncheck = \"edge\"\nttl = \"{SITE_TTL_SECS}s\"\nipv6 = \"far\"\n\
             clusters = [\"{SITE}\", \"fra\", \"lon\"]\n\
             [[service.cast.rule]]\nfrom.prefix = [\"{}\"]\nprefer = [\"{SITE}\"]\n",
            CLIENTS[0].1, CLIENTS[2].1
        );
        files.insert("zones/live.example.com.toml", &service);
        files.insert("zones/k8s.example.com.zone", K8S_ZONE);
        files.insert("zones/k8s.example.com.toml", "[dynamic]\nkeys = [\"ci\"]\n");
        ConfigVersion::load(&files)
    })
});

const fn address(host: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, host))
}
