//! zones/clusters.toml: clusters, their nodes, checks and policies, shared by all zones.

pub mod balance;
pub mod checks;
pub mod nodes;
pub mod place;
pub mod policies;
pub mod shares;
pub mod targets;

use std::sync::Arc;
use std::time::Duration;

use self::balance::{Balancing, balance};
use self::checks::{WrittenCheck, check};
use self::nodes::{WrittenNode, host, node, pinned};
use self::place::{place_of, written_city};
use self::policies::{WrittenPolicy, policy};
use crate::dns::wire::name::Name;
use crate::files::document::{Table, Value, Wholeness, Written, at_most, read as read_document, same_keys};
use crate::files::issue::{At, Issue, Source, defer, is_grave};
use crate::files::keys;
use crate::files::server::fleet::{WrittenVantage, vantage};
use crate::files::text::words::shown;
use crate::health::quorum::MAX_VANTAGES;
use crate::places::cluster::{
    CLUSTERS_MAX, FAMILY_ADDRESSES_MAX, FailbackMode, IpFamily, Node, StaticOverride,
};
use crate::places::geo::cities;
use crate::places::geo::location::GeoPoint;

/// The most checks, so that ids stay small.
pub const CHECKS_MAX: usize = 1024;
/// clusters.toml as it is written: references are still names, not ids.
#[derive(Clone, Debug)]
pub struct ClustersFile {
    /// The checks, in the order of the file.
    pub checks: Vec<WrittenCheck>,
    /// The clusters, in the order of the file.
    pub clusters: Vec<WrittenCluster>,
    /// The policies, in the order of the file.
    pub policies: Vec<WrittenPolicy>,
    /// How load is balanced.
    pub balancing: Balancing,
    /// The regions of a fleet's nameservers, in the order of the file.
    pub vantages: Vec<WrittenVantage>,
    /// Whether clusters.toml exists.
    pub is_there: bool,
    /// Whether all of it is TOML.
    pub wholeness: Wholeness,
}

/// A cluster as it is written.
#[derive(Clone, Debug)]
pub struct WrittenCluster {
    /// The key of the cluster.
    pub key: Written<Arc<str>>,
    /// The location; `None`: clients reach the cluster by its `target`, and its location is unknown.
    pub place: Option<GeoPoint>,
    /// Where `place` is written.
    pub place_at: Option<At>,
    /// The host name by which clients reach the cluster, instead of nodes.
    pub target: Option<Name>,
    /// The region in which the operator put the cluster.
    pub region: Option<Arc<str>>,
    /// The capacity, in the unit that all clusters share.
    pub capacity: Option<u64>,
    /// The check of services that name none.
    pub check: Option<Written<Arc<str>>>,
    /// How many nodes must be up for the cluster to be up, counted per address family.
    pub min_nodes: Written<u16>,
    /// How long the cluster, and each of its nodes, takes to return to its full share of clients.
    pub ramp: Duration,
    /// How clients return after an outage of the whole cluster.
    pub failback: FailbackMode,
    /// The override for all nodes without one of their own.
    pub pinned: Option<StaticOverride>,
    /// The nodes, in the order of the file.
    pub nodes: Vec<WrittenNode>,
    /// Set if the cluster has neither nodes nor a `target`: the errors of that, unless it writes a dynamic zone.
    pub no_nodes: Option<Vec<Issue>>,
    /// Whether the nodes could be read without an error. If not, the cluster may seem to lack a node or an address,
    /// which is not reported.
    pub is_whole: bool,
    /// Whether the nodes have issues; without errors, these are warnings of loopback and link-local addresses. Release
    /// 0.1 did not look for errors in such a cluster or in its services, so `defer` turns them into warnings.
    pub is_warned: bool,
}

impl WrittenCluster {
    /// Whether any node has an address of `family`.
    pub fn has(&self, family: IpFamily) -> bool {
        let mut addresses = self.nodes.iter().flat_map(|node| &node.node.addresses);
        addresses.any(|address| IpFamily::from_address(address.ip) == family)
    }
}

/// Reads clusters.toml.
pub fn read(source: &Arc<Source>, issues: &mut Vec<Issue>) -> ClustersFile {
    let (file, wholeness) = read_document(source, &keys::CLUSTERS, issues, root);
    ClustersFile { wholeness, ..file }
}

/// A clusters.toml that does not exist.
pub fn missing() -> ClustersFile {
    let empty = Arc::new(Source { path: keys::CLUSTERS.name.into(), text: String::new() });
    ClustersFile { is_there: false, ..read(&empty, &mut Vec::new()) }
}

fn root(mut table: Table<'_>, issues: &mut Vec<Issue>) -> ClustersFile {
    let checks = table.named("check", issues, check);
    let clusters = table.named("cluster", issues, cluster);
    let policies = table.named("policy", issues, policy);
    let balancing = balance(&mut table, issues);
    let vantages = table.named("vantage", issues, vantage);
    let at = table.at().clone();
    table.finish(issues);
    same_keys(checks.iter().map(|check| &check.key), "check", issues);
    same_keys(clusters.iter().map(|cluster| &cluster.key), "cluster", issues);
    same_keys(policies.iter().map(|policy| &policy.key), "policy", issues);
    at_most(checks.len(), CHECKS_MAX, "checks", &at, issues);
    at_most(clusters.len(), CLUSTERS_MAX, "clusters", &at, issues);
    same_keys(vantages.iter().map(|vantage| &vantage.key), "vantage", issues);
    at_most(vantages.len(), MAX_VANTAGES, "vantages", &at, issues);
    let wholeness = Wholeness::Whole;
    ClustersFile { checks, clusters, policies, balancing, vantages, is_there: true, wholeness }
}

fn cluster(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<WrittenCluster> {
    let key = value.label("cluster", issues);
    match value.named("cluster", issues) {
        Some(table) => described(key, table, issues),
        // The cluster stays known by its key, so that policies that name it are not reported, too.
        None => {
            let cluster = described(key, value.unwritten(), &mut Vec::new())?;
            Some(WrittenCluster { no_nodes: None, is_whole: false, is_warned: false, ..cluster })
        }
    }
}

fn described(
    key: Written<Arc<str>>,
    mut table: Table<'_>,
    issues: &mut Vec<Issue>,
) -> Option<WrittenCluster> {
    let target = table.take("target");
    let told = issues.len();
    let place = match target {
        Some(_) => table.take("place"),
        None => table.need("place", issues),
    };
    // The example for a missing place is the cluster's own city, since people paste it.
    if let Some((missing, city)) =
        issues.get_mut(told).and_then(|issue| Some((issue, cities::find_by_cluster_key(&key.value)?)))
    {
        missing.remedy = Some(format!("e.g. `place = {}`", written_city(city)));
    }
    let place_at = place.as_ref().map(|value| value.at.clone());
    let place = place.and_then(|value| place_of(&value, issues));
    // A cluster without a place has its error already.
    let place = if target.is_some() { place } else { place.or(GeoPoint::new(0.0, 0.0)) };
    let region = table.take("region").and_then(|value| value.label_text(issues));
    let capacity = table.take("capacity").and_then(|value| value.whole(issues));
    let check = table.take("check").and_then(|value| value.reference(issues));
    let min_nodes_at = table.peek("min_nodes").map_or_else(|| table.at().clone(), |value| value.at);
    let min_nodes = Written { value: table.whole("min_nodes", issues), at: min_nodes_at };
    let ramp = table.duration("ramp", issues);
    let failback = table.word("failback", &FailbackMode::ALL, issues);
    let pinned = table.take("override").and_then(|value| pinned(&value, issues));
    let told = issues.len();
    let node_at = table.peek("node").map(|value| value.key_at);
    let mut nodes = table.named("node", issues, node);
    let name = target.as_ref().and_then(|target| host(target, issues));
    let mut no_nodes = None;
    match (&target, node_at) {
        (Some(target), Some(node_at)) => {
            let issue = Issue::error(node_at, "a cluster has nodes or a `target`, not both");
            let issue = issue.also(target.key_at.clone(), "`target` is here");
            issues.push(issue.remedy("write a second cluster, and name both in the policy"));
        }
        (Some(target), None) => nodes.extend(name.as_ref().map(|name| {
            let (node, at) = (Node::from_external_target(name), target.at.clone());
            (
                Written { value: node.key.clone(), at: at.clone() },
                WrittenNode { node, addresses_at: vec![at], probe_at: None, probed_by: Vec::new() },
            )
        })),
        (None, _) if nodes.is_empty() => table.missing("node", no_nodes.insert(Vec::new())),
        _ => {}
    }
    let (is_whole, is_warned) = (!is_grave(&issues[told..]), issues.len() > told);
    let at = table.at().clone();
    table.finish(issues);
    same_keys(nodes.iter().map(|(key, _)| key), "node", issues);
    let nodes: Vec<WrittenNode> = nodes.into_iter().map(|(_, node)| node).collect();
    if is_whole {
        let told = issues.len();
        short_of_nodes(&min_nodes, &key.value, &nodes, issues);
        if is_warned {
            defer(&mut issues[told..]);
        }
    }
    for family in IpFamily::ALL {
        let addresses = nodes.iter().flat_map(|node| &node.node.addresses);
        let count = addresses.filter(|address| IpFamily::from_address(address.ip) == family).count();
        at_most(count, FAMILY_ADDRESSES_MAX, "addresses of one family in a cluster", &at, issues);
    }
    Some(WrittenCluster {
        key,
        place,
        place_at,
        target: name,
        region: region.map(|region| region.value),
        capacity,
        check,
        min_nodes,
        ramp,
        failback,
        pinned,
        nodes,
        no_nodes,
        is_whole,
        is_warned,
    })
}

/// Reports a family in which the cluster can never be up: some nodes have such an address, but fewer than `min_nodes`.
fn short_of_nodes(needed: &Written<u16>, key: &str, nodes: &[WrittenNode], issues: &mut Vec<Issue>) {
    for family in IpFamily::ALL {
        let has = |node: &&WrittenNode| {
            node.node.addresses.iter().any(|own| IpFamily::from_address(own.ip) == family)
        };
        let count = nodes.iter().filter(has).count();
        if (1..usize::from(needed.value)).contains(&count) {
            let what = format!(
                "`min_nodes` is {}, but `{}` has {count} with an {} address: it would never be up there",
                needed.value,
                shown(key),
                family.name()
            );
            issues.push(Issue::error(needed.at.clone(), what).remedy(format!("at most {count}")));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::check::{
        CheckKind, DnsCheck, DnsCheckTransport, ExecCheck, ExpectedJsonValue, HttpMethod, HttpVersion,
        IcmpCheck, IcmpLossLimit, SrtCheck, SrtRejectPolicy,
    };
    use crate::health::load_source::{LoadMetric, LoadSource, PrometheusSeries};
    use crate::places::cluster::OverrideKind;
    use std::time::Duration;

    fn file(text: &str) -> ClustersFile {
        let mut issues = Vec::new();
        let source = Arc::new(Source { path: "zones/clusters.toml".into(), text: text.into() });
        let file = read(&source, &mut issues);
        assert!(issues.is_empty(), "{issues:?}");
        file
    }

    #[test]
    fn clusters_keep_the_order_of_the_file() {
        let one =
            |key: &str| format!("[cluster.{key}]\nplace = [0, 0.5]\nnode = {{ n1 = [\"192.0.2.1\"] }}\n");
        let keys: Vec<String> = ["sin", "bkk", "ams"].map(one).into();
        let file = file(&keys.concat());
        let keys: Vec<&str> = file.clusters.iter().map(|cluster| &*cluster.key.value).collect();
        assert_eq!(keys, ["sin", "bkk", "ams"]);
    }

    #[test]
    fn a_node_may_be_probed_elsewhere() {
        let file = file(
            "[cluster.sin]\nplace = [1.35, 103.82]\n[cluster.sin.node]\n\
             sin-1 = [\"192.0.2.11\", \"2001:db8::11\"]\n\
             sin-2 = { addresses = [\"192.0.2.12\", \"2001:db8::12\"], weight = 2, \
             probe = [\"10.0.0.12\", \"[fd00::12]:8080\"], override = { verdict = \"drain\", why = \"disk\" } }",
        );
        let [one, two] = &file.clusters[0].nodes[..] else { panic!("two nodes") };
        assert!(one.node.addresses.iter().all(|address| address.probe_ip == address.ip));
        assert_eq!((one.node.weight, &one.node.static_override), (1, &None));
        let probes: Vec<_> =
            two.node.addresses.iter().map(|address| (address.probe_ip, address.probe_port)).collect();
        assert_eq!(probes, [("10.0.0.12".parse().unwrap(), None), ("fd00::12".parse().unwrap(), Some(8080))]);
        assert_eq!(
            two.node.static_override,
            Some(StaticOverride { kind: OverrideKind::Drain, reason: "disk".into() })
        );
        assert_eq!(two.node.weight, 2);
    }

    #[test]
    fn a_check_has_the_port_of_its_kind() {
        let file = file(
            "check.t = { kind = \"tcp\", port = 8890 }\ncheck.h = { kind = \"http\" }\n\
             check.s = { kind = \"https\" }\ncheck.r = { kind = \"rtmp\" }\ncheck.l = { kind = \"tls\" }",
        );
        let ports: Vec<u16> = file.checks.iter().map(|check| check.check.port).collect();
        assert_eq!(ports, [8890, 80, 443, 1935, 443]);
        let [_, http, https, rtmp, _] = &file.checks[..] else { panic!("five checks") };
        assert!(
            matches!(&http.check.kind, CheckKind::Http(http) if http.path == "/" && http.status == [(200, 299)])
        );
        assert!(matches!(&https.check.kind, CheckKind::Https(_, tls) if tls.verify));
        let two_weeks = Duration::from_secs(14 * 86_400);
        assert!(
            file.checks
                .iter()
                .filter_map(|check| check.check.kind.tls())
                .all(|tls| tls.expires_within == two_weeks)
        );
        assert!(matches!(&rtmp.check.kind, CheckKind::Rtmp(rtmp) if rtmp.app == "live"));
        assert_eq!((http.check.fall, http.check.rise), (5, 5));
    }

    #[test]
    fn checks_beyond_http_have_the_defaults_of_the_documentation() {
        let file = file(
            "check.a = { kind = \"rtmps\", play = \"show\" }\ncheck.b = { kind = \"srt\", port = 9000 }\n\
             check.c = { kind = \"stun\" }\ncheck.d = { kind = \"dns\", name = \"www.example.com\" }\n\
             check.e = { kind = \"icmp\", loss_max = 0.2 }\n\
             check.f = { kind = \"exec\", command = [\"/bin/true\", \"${NODE}\"] }\n\
             check.g = { kind = \"agent\", port = 9999 }",
        );
        let ports: Vec<u16> = file.checks.iter().map(|check| check.check.port).collect();
        assert_eq!(ports, [443, 9000, 3478, 53, 0, 0, 9999]);
        let kinds: Vec<_> = file.checks.into_iter().map(|check| check.check.kind).collect();
        let [rtmps, srt, stun, dns, icmp, exec, agent] = &kinds[..] else { panic!("seven checks") };
        let CheckKind::Rtmps(rtmp, tls) = rtmps else { panic!("{rtmps:?}") };
        assert_eq!((rtmp.play.as_deref(), tls.verify), (Some("show"), true));
        assert_eq!(
            srt,
            &CheckKind::Srt(SrtCheck { streamid: None, on_reject: SrtRejectPolicy::Pass, publish: None })
        );
        let name = Name::parse("www.example.com.", None).unwrap();
        let asked = DnsCheck {
            name,
            rtype: 1,
            transport: DnsCheckTransport::Udp,
            rcode: 0,
            min_answers: 1,
            authoritative: false,
        };
        assert_eq!(dns, &CheckKind::Dns(asked));
        assert_eq!(icmp, &CheckKind::Icmp(IcmpCheck { loss: Some(IcmpLossLimit { max: 0.2, window: 20 }) }));
        let command = vec!["/bin/true".into(), "${NODE}".into()];
        assert_eq!(
            exec,
            &CheckKind::Exec(ExecCheck { command, load_label: "load".into(), unknown_is_failure: false })
        );
        assert_eq!((stun, agent), (&CheckKind::Stun, &CheckKind::Agent));
    }

    #[test]
    fn a_dns_check_that_wants_an_error_wants_no_records() {
        let file = file(
            "check.d = { kind = \"dns\", name = \".\", rcode = \"REFUSED\", type = \"SOA\", tcp = true }",
        );
        let CheckKind::Dns(dns) = &file.checks[0].check.kind else { panic!("dns") };
        assert_eq!((dns.rcode, dns.min_answers, dns.rtype, dns.transport), (5, 0, 6, DnsCheckTransport::Tcp));
    }

    #[test]
    fn an_http_check_says_what_is_asked_and_what_must_come_back() {
        let file = file(
            "[check.edge]\nkind = \"https\"\nport = 8443\nmethod = \"GET\"\npath = \"/live?x=1\"\n\
             host = \"play.example.com\"\nheaders = { X-Probe = \"1\" }\nsni = \"edge.example.com\"\nroots = \"own.pem\"\n\
             expect = { status = [200, \"301-302\"], body = \"ok\", header = { Server = \"nginx\" } }",
        );
        let CheckKind::Https(http, tls) = &file.checks[0].check.kind else { panic!("https") };
        assert_eq!((http.method, &*http.path), (HttpMethod::Get, "/live?x=1"));
        assert_eq!(http.host.as_deref(), Some("play.example.com"));
        assert_eq!(http.headers, [("X-Probe".into(), "1".into())]);
        assert_eq!(http.status, [(200, 200), (301, 302)]);
        assert_eq!(http.body.as_deref(), Some("ok"));
        assert_eq!(http.expect_headers, [("Server".into(), "nginx".into())]);
        assert_eq!(tls.sni.as_deref(), Some("edge.example.com"));
        let roots = file.checks[0].roots.as_ref().map(|roots| roots.value.clone());
        assert_eq!(roots, Some("zones/own.pem".into()));
    }

    #[test]
    fn checks_of_media_say_what_is_looked_at() {
        let file = file(
            "[check.h]\nkind = \"hls\"\npath = \"/live/a.m3u8\"\nmax_age = \"9s\"\n\
             [check.f]\nkind = \"flv\"\npath = \"/live/a.flv\"\ntags = 150\ntls = true\nroots = \"own.pem\"\nexpires_within = \"3d\"\n\
             [check.w]\nkind = \"whip\"\npath = \"/whip\"\npost = true\ntoken = \"t0ken\"\nhost = \"in.example.com\"\n\
             [check.g]\nkind = \"grpc\"\nport = 50051\nservice = \"live.Ingest\"\nheaders = { X-Probe = \"1\" }\n",
        );
        let [h, f, w, g] = &file.checks[..] else { panic!("four checks") };
        let ports: Vec<u16> = file.checks.iter().map(|check| check.check.port).collect();
        assert_eq!(ports, [80, 443, 80, 50051]);
        let CheckKind::Hls(hls) = &h.check.kind else { panic!("hls") };
        assert_eq!(
            (&*hls.resource.path, hls.live, hls.max_age),
            ("/live/a.m3u8", true, Some(Duration::from_secs(9)))
        );
        let CheckKind::Flv(flv) = &f.check.kind else { panic!("flv") };
        let tls = flv.resource.tls.as_ref().unwrap();
        assert_eq!(
            (flv.min_tags, tls.verify, tls.expires_within),
            (150, true, Duration::from_secs(3 * 86_400))
        );
        assert_eq!(f.roots.as_ref().map(|roots| roots.value.clone()), Some("zones/own.pem".into()));
        let CheckKind::Whip(whip) = &w.check.kind else { panic!("whip") };
        assert_eq!((whip.post, whip.token.as_deref()), (true, Some("t0ken")));
        assert_eq!((whip.resource.host.as_deref(), &whip.resource.tls), (Some("in.example.com"), &None));
        let CheckKind::Grpc(grpc) = &g.check.kind else { panic!("grpc") };
        assert_eq!((&*grpc.service, &*grpc.resource.path), ("live.Ingest", "/grpc.health.v1.Health/Check"));
        assert_eq!(grpc.resource.headers, [("X-Probe".into(), "1".into())]);
    }

    #[test]
    fn an_http_check_says_its_version_what_json_must_hold_and_where_load_is() {
        let file = file(
            "[check.a]\nkind = \"http\"\nhttp = \"2\"\nexpect.json = { \"/ready\" = true, \"/n\" = 2, \"/s\" = \"up\" }\n\
             load = { json = \"/out\", max = 9e9 }\n\
             [check.b]\nkind = \"https\"\nhttp = \"any\"\nload = { prometheus = 'out{dev=\"e\"}', max = 5, rate = true }\n",
        );
        let [a, b] = &file.checks[..] else { panic!("two checks") };
        let (CheckKind::Http(a), CheckKind::Https(b, _)) = (&a.check.kind, &b.check.kind) else {
            panic!("http, https")
        };
        assert_eq!((a.version, b.version), (HttpVersion::Http2, HttpVersion::Any));
        let wanted = [
            ExpectedJsonValue::Boolean(true),
            ExpectedJsonValue::Number(2.0),
            ExpectedJsonValue::String("up".into()),
        ];
        assert_eq!(a.json.len(), wanted.len());
        for wanted in wanted {
            assert!(a.json.iter().any(|(_, is)| *is == wanted), "{wanted}");
        }
        let figure = LoadMetric::Json("/out".into());
        assert_eq!(a.load, Some(LoadSource { metric: figure, max: 9e9, is_rate: false }));
        let figure = LoadMetric::Prometheus(PrometheusSeries::parse("out{dev=\"e\"}").unwrap());
        assert_eq!(b.load, Some(LoadSource { metric: figure, max: 5.0, is_rate: true }));
    }
}
