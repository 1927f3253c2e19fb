//! Tests external targets (CDNs that clients reach by name) on loopback, with real resolvers, a nameserver
//! for the CDNs, and their edge servers.
//!
//! ```text
//! viewers --> unbound, PowerDNS Recursor --> steerdns    watch.live.example.com  CNAME  a.cdn.example.net, or fra.watch.steerdns.…
//!                                       \--> Knot        a.cdn.example.net  CNAME  edges.a.cdn.example.net  A  127.0.11.1
//! steerdns --> unbound --> Knot                          resolves the addresses to probe
//!         \--> edges                                     GET / with the service's name as the Host
//! ```

mod caches;
mod edge;

use std::fmt::Write;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use serde_json::Value;

use self::edge::MockEdge;
use crate::daemons::DnsDaemon;
use crate::support::dns_client::TestQuery;
use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::ports::free_port;
use crate::support::schema::schema_violations;
use crate::support::server_process::{ServerProcess, wait_until};
use crate::support::stall_detector::StallDetector;

/// The name of the service.
const SERVICE_NAME: &str = "watch.live.example.com.";
/// The name of the first CDN, and the zone of both CDNs.
const CDN_A: &str = "a.cdn.example.net.";
const CDN_ZONE: &str = "cdn.example.net.";
const EDGE_A: Ipv4Addr = Ipv4Addr::new(127, 0, 11, 1);
const EDGE_B: Ipv4Addr = Ipv4Addr::new(127, 0, 12, 1);
/// The TTL of the service. The CDN names have a TTL of one second.
const TTL: Duration = Duration::from_secs(3);

/// A steerdns server that chooses among the clusters `fra` and `sin`, with one node each, and the CDNs
/// `cdn-a` and `cdn-b`.
struct CdnFixture {
    server: ServerProcess,
    fra: MockEdge,
    cdn_a: MockEdge,
    /// The CDNs' nameserver, and the resolver through which steerdns resolves the CDN names.
    nameserver: DnsDaemon,
    resolver: DnsDaemon,
    _other_edges: [MockEdge; 2],
    _fixture: ServerFixture,
}

/// Returns the CDNs' zone file. The first CDN is omitted if `cdn_a` is `None`.
fn cdn_zone_file(serial: u32, cdn_a: Option<Ipv4Addr>) -> String {
    let mut text = format!("$TTL 1\n@ SOA ns1 hostmaster {serial} 1h 15m 2w 1\n@ NS ns1\nns1 A 127.0.0.1\n");
    for (name, address) in [("a", cdn_a), ("b", Some(EDGE_B))] {
        if let Some(address) = address {
            writeln!(text, "{name} CNAME edges.{name}\nedges.{name} A {address}").unwrap();
        }
    }
    text
}

/// Returns the text of clusters.toml. All edge servers and nodes listen on `port`.
fn clusters_toml(port: u16) -> String {
    format!(
        "[check.edge]\nkind = \"http\"\nport = {port}\ninterval = \"100ms\"\ntimeout = \"600ms\"\nfall = 3\nrise = 2\nhold_down = \"0s\"\n\
         [cluster.fra]\nplace = [50.11, 8.68]\ncheck = \"edge\"\n\
         node.fra-1 = {{ addresses = [\"203.0.113.11\", \"2001:db8:2::11\"], probe = [\"127.0.1.1\", \"127.0.1.1\"] }}\n\
         [cluster.sin]\nplace = [1.35, 103.82]\ncheck = \"edge\"\n\
         node.sin-1 = {{ addresses = [\"192.0.2.11\", \"2001:db8:1::11\"], probe = [\"127.0.2.1\", \"127.0.2.1\"] }}\n\
         [cluster.cdn-a]\ntarget = \"a.cdn.example.net\"\ncheck = \"edge\"\n\
         [cluster.cdn-b]\ntarget = \"b.cdn.example.net\"\ncheck = \"edge\"\n\
         [policy.watch]\nclusters = [\"fra\", \"sin\", \"cdn-a\", \"cdn-b\"]\nspread = {{ ipv4 = 24 }}\n\
         share = {{ own = 60, cdn-a = 20, cdn-b = 20 }}\n"
    )
}

impl CdnFixture {
    /// Starts all servers and waits until all nodes and CDNs have been probed. Returns `None` if a program is
    /// missing.
    fn start() -> Option<CdnFixture> {
        let port = free_port().port();
        let nameserver = DnsDaemon::start_knot(CDN_ZONE, &cdn_zone_file(1, Some(EDGE_A)))?;
        let resolver = DnsDaemon::start_unbound(&[(CDN_ZONE, nameserver.addr)], None)?;
        let fixture = ServerFixture::new();
        let health = format!("[health]\nresolvers = [\"{}\"]\n", resolver.addr);
        fixture.write_file("steerdns.toml", &(SERVER_TOML.to_owned() + &health));
        fixture.write_file("zones/clusters.toml", &clusters_toml(port));
        let service = format!("[service.watch]\npolicy = \"watch\"\nttl = \"{}s\"\n", TTL.as_secs());
        fixture.write_file("zones/live.example.com.toml", &(service + "https = { alpn = [\"h2\"] }\n"));
        let edges = [Ipv4Addr::new(127, 0, 1, 1), Ipv4Addr::new(127, 0, 2, 1), EDGE_A, EDGE_B];
        let [fra, sin, cdn_a, b] = edges.map(|address| MockEdge::start((address, port).into()));
        let server = fixture.start_warm_server();
        Some(CdnFixture {
            server,
            fra,
            cdn_a,
            nameserver,
            resolver,
            _other_edges: [sin, b],
            _fixture: fixture,
        })
    }

    /// Returns the CNAME target that clients in the subnet `viewer` get.
    fn cname_target(&self, viewer: &str) -> String {
        let answers = self.server.query(&TestQuery::new(SERVICE_NAME, "A").with_subnet(viewer)).answers();
        let (_, target) = answers[0].split_once(" CNAME ").unwrap();
        target.to_owned()
    }

    /// Returns a subnet whose clients get a CNAME to `name`.
    fn find_subnet_for(&self, name: &str) -> String {
        let mut viewers = (0..=255).map(|number| format!("11.0.{number}.0/24"));
        viewers.find(|viewer| self.cname_target(viewer) == name).unwrap()
    }

    /// Waits until `viewer` is no longer sent to `name`, and asserts that this takes less than one TTL.
    fn wait_for_failover(&self, viewer: &str, name: &str) {
        let (stall_detector, start) = (StallDetector::start(), Instant::now());
        wait_until(&format!("{viewer} fails over from {name}"), || self.cname_target(viewer) != name);
        assert!(
            start.elapsed() < TTL + stall_detector.stall_time(start, Instant::now()),
            "{viewer} failed over from {name} only after {:?}",
            start.elapsed()
        );
    }

    /// Waits until `viewer` is sent to `name` again.
    fn wait_for_failback(&self, viewer: &str, name: &str) {
        wait_until(&format!("{viewer} fails back to {name}"), || self.cname_target(viewer) == name);
    }

    /// Returns how many times a node or CDN has been marked down.
    fn down_transitions(&self) -> f64 {
        self.server.metric_sum_with_label("steerdns_health_transitions_total", "to=\"down\"")
    }
}

#[test]
fn viewers_fail_over_from_a_cdn_that_is_down_slow_or_unresolvable() {
    let Some(mut fixture) = CdnFixture::start() else { return };
    let viewer = fixture.find_subnet_for(CDN_A);
    fixture.cdn_a.close();
    fixture.wait_for_failover(&viewer, CDN_A);
    fixture.cdn_a.open();
    fixture.wait_for_failback(&viewer, CDN_A);
    // Longer than the check's timeout.
    fixture.cdn_a.set_delay(Duration::from_millis(900));
    fixture.wait_for_failover(&viewer, CDN_A);
    fixture.cdn_a.set_delay(Duration::ZERO);
    fixture.wait_for_failback(&viewer, CDN_A);
    fixture.nameserver.reload_zone(&cdn_zone_file(2, None));
    wait_until("the CDN name no longer resolves", || {
        fixture.resolver.query(&TestQuery::new(CDN_A, "A")).status() == "NXDOMAIN"
    });
    fixture.wait_for_failover(&viewer, CDN_A);
    let nodes = fixture.server.cli_stdout(&["nodes", "cdn-a"]);
    assert!(
        nodes.contains("resolve: lookup of `a.cdn.example.net.` failed (Non-Existent Domain)"),
        "{nodes}"
    );
}

#[test]
fn a_cdn_stays_up_while_its_addresses_change_or_its_nameserver_is_unresponsive() {
    let Some(mut fixture) = CdnFixture::start() else { return };
    let (viewer, failures) = (fixture.find_subnet_for(CDN_A), fixture.down_transitions());
    let new_address = Ipv4Addr::new(127, 0, 11, 2);
    let mut new_edge = MockEdge::start((new_address, fixture.cdn_a.addr.port()).into());
    fixture.nameserver.reload_zone(&cdn_zone_file(2, Some(new_address)));
    wait_until("probes reach the new address", || new_edge.request_count() > 0);
    fixture.cdn_a.close();
    let assert_stays_up = |count: usize| {
        let before = new_edge.request_count();
        wait_until("probes continue", || new_edge.request_count() >= before + count);
        assert_eq!((fixture.cname_target(&viewer), fixture.down_transitions()), (CDN_A.into(), failures));
    };
    assert_stays_up(10);
    // Three seconds, long enough for the name to expire from all caches.
    fixture.nameserver.send_signal("STOP");
    assert_stays_up(30);
    new_edge.close();
    fixture.wait_for_failover(&viewer, CDN_A);
}

#[test]
fn output_shows_the_cdn_name_and_probes_send_the_service_name() {
    let Some(mut fixture) = CdnFixture::start() else { return };
    let viewer = fixture.find_subnet_for(CDN_A);
    fixture.cdn_a.close();
    fixture.wait_for_failover(&viewer, CDN_A);
    let explain = ["explain", "watch.live.example.com", "--client", &viewer];
    let commands: [&[&str]; 5] =
        [&["nodes"], &["status"], &explain, &["status", "--format", "json"], &["events"]];
    let outputs = commands.map(|args| (args.join(" "), fixture.server.cli_stdout(args)));
    let paths =
        ["/plan", "/status", "/metrics"].map(|path| (path.to_owned(), fixture.server.admin_get(path)));
    let log = ("the log".to_owned(), format!("{:?}", fixture.server.log_entries()));
    for (source, text) in outputs.into_iter().chain(paths).chain([log]) {
        assert!(text.contains("a.cdn.example.net"), "{source}: {text}");
        // An external target is keyed by an internal address in 0.0.0.0/8, which must never be shown.
        let numbers = text.split(|c: char| !c.is_ascii_digit() && c != '.');
        let mut addresses = numbers.filter_map(|token| token.parse::<Ipv4Addr>().ok());
        let key = addresses.find(|address| address.octets()[0] == 0 && !address.is_unspecified());
        assert_eq!(key, None, "{source}: {text}");
    }
    assert_eq!(fixture.cdn_a.hosts(), ["watch.live.example.com"]);
}

#[test]
fn api_responses_with_a_cdn_match_the_openapi_schema() {
    let Some(fixture) = CdnFixture::start() else { return };
    let get_json = |path: &str| -> Value { serde_json::from_str(&fixture.server.admin_get(path)).unwrap() };
    let document = get_json("/openapi.json");
    let explain =
        format!("?name={SERVICE_NAME}&client={}", fixture.find_subnet_for(CDN_A).replace('/', "%2F"));
    for (route, query) in
        [("/status", ""), ("/nodes", ""), ("/plan", ""), ("/map", ""), ("/explain", &explain)]
    {
        let content = &document["paths"][route]["get"]["responses"]["200"]["content"];
        let violations = schema_violations(
            &document,
            &content["application/json"]["schema"],
            &get_json(&format!("{route}{query}")),
        );
        assert!(violations.is_empty(), "{route}: {violations:#?}");
    }
}
