//! Tests a service's HTTPS and SVCB records (RFC 9460), its SRV records (RFC 2782), and the DNS names of
//! clusters and nodes.

use std::collections::BTreeSet;

use crate::support::message::ParsedRecord;
use crate::support::packet_server::{
    PacketServer, RawResponse, default_config, encode_edns_query, encode_name, encode_opt,
};
use crate::support::sim_server::{MemoryFiles, SimServer};

const ZONE: &str = "live.example.com.";

/// Returns the test configuration with `zone_settings` at the top of the zone's TOML file, and
/// `service_settings` added to the service `play`.
fn config_with(zone_settings: &str, service_settings: &str) -> MemoryFiles {
    let mut files = default_config();
    let path = std::path::Path::new("zones/live.example.com.toml");
    let text = files.0[path].replacen("ttl = \"20s\"\n", &format!("ttl = \"20s\"\n{service_settings}"), 1);
    files.insert("zones/live.example.com.toml", &format!("{zone_settings}{text}"));
    files
}

/// The priority, target and parameters of an SVCB or HTTPS record.
type SvcbFields = (u16, Vec<u8>, Vec<(u16, Vec<u8>)>);

fn parse_svcb(rr: &ParsedRecord) -> SvcbFields {
    let read_u16 = |offset: usize| u16::from_be_bytes([rr.rdata[offset], rr.rdata[offset + 1]]);
    let mut offset = 2;
    while rr.rdata[offset] != 0 {
        offset += usize::from(rr.rdata[offset]) + 1;
    }
    offset += 1;
    let target = rr.rdata[2..offset].to_vec();
    let mut params = Vec::new();
    while offset < rr.rdata.len() {
        let len = usize::from(read_u16(offset + 2));
        params.push((read_u16(offset), rr.rdata[offset + 4..offset + 4 + len].to_vec()));
        offset += 4 + len;
    }
    (read_u16(0), target, params)
}

fn answer_addresses(response: &RawResponse) -> BTreeSet<Vec<u8>> {
    response
        .message
        .answer
        .iter()
        .filter(|rr| [1, 28].contains(&rr.rtype))
        .map(|rr| rr.rdata.clone())
        .collect()
}

/// Sends a query for `owner`, relative to the zone, on behalf of a client in the /24 `network`.
fn query_from_network(server: &mut PacketServer, owner: &str, qtype: &str, network: [u8; 3]) -> RawResponse {
    let subnet = [&[0, 1, 24, 0][..], &network].concat();
    server
        .send_packet(&encode_edns_query(
            &format!("{owner}.{ZONE}"),
            qtype,
            &encode_opt(1232, 0, 0, &[(8, &subnet)]),
        ))
        .unwrap()
}

const SIN_NETWORK: [u8; 3] = [11, 0, 7];
const FRA_NETWORK: [u8; 3] = [11, 16, 7];

/// §2.2, §7.1, §7.2, §7.3: the record has ALPN, port and address hints, with keys in order. The hints equal
/// the same client's A and AAAA answers.
#[test]
fn s7_3_hints_match_a_and_aaaa_answers() {
    let mut server =
        PacketServer::from_config(&config_with("", "https = { alpn = [\"h2\", \"h3\"], port = 8443 }\n"));
    for (network, count) in [(SIN_NETWORK, 2), (FRA_NETWORK, 1)] {
        let response = query_from_network(&mut server, "play", "HTTPS", network);
        let (priority, target, params) = parse_svcb(response.single_answer("HTTPS"));
        assert_eq!((priority, &target[..]), (1, &[0][..]), "§2.4.3, §2.5.2: `.` is the owner");
        let keys: Vec<u16> = params.iter().map(|(key, _)| *key).collect();
        assert_eq!(keys, [1, 3, 4, 6], "§2.2: in increasing order");
        assert_eq!(params[0].1, b"\x02h2\x02h3");
        assert_eq!(params[1].1, 8443u16.to_be_bytes());
        let hints = |index: usize, len: usize| {
            params[index].1.chunks(len).map(<[u8]>::to_vec).collect::<BTreeSet<_>>()
        };
        let (v4, v6) = (
            query_from_network(&mut server, "play", "A", network),
            query_from_network(&mut server, "play", "AAAA", network),
        );
        assert_eq!((hints(2, 4), hints(3, 16)), (answer_addresses(&v4), answer_addresses(&v6)));
        assert_eq!(answer_addresses(&v4).len(), count);
        assert_eq!(response.edns_option(8), v4.edns_option(8), "the scope is the same as for A");
    }
}

/// Hints do not include nodes that are down.
#[test]
fn hints_exclude_down_nodes() {
    let mut server = PacketServer::from_config(&config_with("", "https = true\n"));
    for target in server.sim.select_targets("sin/sin-1", None) {
        server.sim.bring_down(&target);
    }
    let response = query_from_network(&mut server, "play", "HTTPS", SIN_NETWORK);
    let (_, _, params) = parse_svcb(response.single_answer("HTTPS"));
    assert_eq!(params[0], (4, vec![192, 0, 2, 12]));
    for target in server.sim.select_targets("sin/sin-2", None) {
        server.sim.bring_down(&target);
    }
    let (_, _, params) =
        parse_svcb(query_from_network(&mut server, "play", "HTTPS", SIN_NETWORK).single_answer("HTTPS"));
    assert_eq!(params[0], (4, vec![198, 51, 100, 21]), "the next cluster");
}

/// §2.4.1: if clusters have DNS names, the next clusters follow at lower priority, with their own addresses.
#[test]
fn s2_4_1_the_next_clusters_follow() {
    let mut server = PacketServer::from_config(&config_with("expose = \"nodes\"\n", "https = true\n"));
    for (network, first, next) in [(SIN_NETWORK, [192, 0, 2], "fra"), (FRA_NETWORK, [198, 51, 100], "sin")] {
        let response = query_from_network(&mut server, "play", "HTTPS", network);
        let mut records: Vec<_> = response.message.answer.iter().map(parse_svcb).collect();
        records.sort();
        assert_eq!(records.iter().map(|(priority, ..)| *priority).collect::<Vec<_>>(), [1, 2]);
        assert_eq!(records[0].2[0].1[..3], first);
        assert_eq!(records[1].1, encode_name(&format!("{next}.{ZONE}")));
    }
}

/// §2.3: SVCB records have a prefixed name and point to the service.
#[test]
fn s2_3_svcb_below_a_prefix() {
    let mut server =
        PacketServer::from_config(&config_with("", "svcb = { name = \"_8443._foo\", alpn = [\"moq\"] }\n"));
    let response = query_from_network(&mut server, "_8443._foo.play", "SVCB", SIN_NETWORK);
    let (priority, target, params) = parse_svcb(response.single_answer("TYPE64"));
    assert_eq!((priority, target), (1, encode_name(&format!("play.{ZONE}"))));
    assert_eq!(params[0].1, b"\x03moq");
}

/// RFC 2782: SRV records use the check's port and have one target for each node in the A answer. The targets'
/// addresses are additional records.
#[test]
fn rfc2782_srv_names_the_nodes() {
    let mut server = PacketServer::from_config(&config_with(
        "expose = \"nodes\"\n",
        "srv = { names = [\"_rtmp._tcp\"], next = 0 }\n",
    ));
    let response = query_from_network(&mut server, "_rtmp._tcp.play", "SRV", SIN_NETWORK);
    let targets: BTreeSet<Vec<u8>> =
        response.message.answer.iter().map(|rr| rr.rdata[6..].to_vec()).collect();
    let expected = ["sin-1.sin", "sin-2.sin"].map(|node| encode_name(&format!("{node}.{ZONE}")));
    assert_eq!(targets, expected.iter().cloned().collect());
    assert!(response.message.answer.iter().all(|rr| rr.rdata[4..6] == 443u16.to_be_bytes()));
    assert_eq!(response.message.additional.len(), 4, "A and AAAA of each");
    for node in ["sin-1.sin", "sin-2.sin"] {
        assert_eq!(server.query(&format!("{node}.{ZONE}"), "A").answer_types(), [1]);
    }
    for target in server.sim.select_targets("sin/sin-1", None) {
        server.sim.bring_down(&target);
    }
    assert_eq!(
        query_from_network(&mut server, "_rtmp._tcp.play", "SRV", SIN_NETWORK).message.answer.len(),
        1
    );
}

/// A node's name resolves even while the node is down, because operators look up failed nodes by name. A
/// cluster's name has only the addresses of nodes that are up.
#[test]
fn every_cluster_and_node_has_its_name() {
    let mut files = config_with("expose = \"nodes\"\n", "");
    let clusters = &files.0[std::path::Path::new("zones/clusters.toml")];
    // The check that decides which nodes the cluster's name returns.
    let clusters = clusters.replace("[cluster.sin]\n", "[cluster.sin]\ncheck = \"edge\"\n");
    files.insert("zones/clusters.toml", &clusters);
    let mut server = PacketServer::from_config(&files);
    let sin = |server: &mut PacketServer| server.query(&format!("sin.{ZONE}"), "A").message.answer.len();
    assert_eq!(sin(&mut server), 2);
    for target in server.sim.select_targets("sin/sin-1", None) {
        server.sim.bring_down(&target);
    }
    assert_eq!(sin(&mut server), 1);
    assert_eq!(server.query(&format!("sin-1.sin.{ZONE}"), "A").answer_types(), [1]);
    assert_eq!(server.query(&format!("sin-1.sin.{ZONE}"), "AAAA").answer_types(), [28]);
    assert_eq!(
        PacketServer::new().query(&format!("sin.{ZONE}"), "A").message.rcode,
        3,
        "cluster names do not exist without `expose`"
    );
}

/// It is an error if the zone file already defines a cluster's name.
#[test]
fn cluster_name_already_in_the_zone_file_is_an_error() {
    let mut files = config_with("expose = \"nodes\"\n", "");
    files.append("zones/live.example.com.zone", "sin A 192.0.2.1\n");
    let diagnostics = SimServer::start(&files).err().unwrap();
    assert!(diagnostics.contains("sin.live.example.com."), "{diagnostics}");
}

/// A service may be at the apex, together with SOA and NS, and answers HTTPS there. A CNAME cannot do that
/// (§1.2).
#[test]
fn a_service_at_the_apex() {
    let mut files = default_config();
    files.append(
        "zones/live.example.com.toml",
        "[service.\"@\"]\npolicy = \"near\"\ncheck = \"edge\"\nttl = \"20s\"\nhttps = true\n",
    );
    let mut server = PacketServer::from_config(&files);
    for (qtype, rtype) in [("A", 1), ("AAAA", 28), ("HTTPS", 65), ("SOA", 6), ("NS", 2), ("MX", 15)] {
        assert!(server.query(ZONE, qtype).answer_types().contains(&rtype), "{qtype}");
    }
}

/// A steered answer that does not fit has TC set, so that nothing is silently omitted.
#[test]
fn a_steered_answer_that_does_not_fit_has_tc() {
    let files = config_with("expose = \"nodes\"\n", "srv = [\"_rtmp._tcp\"]\nhttps = true\n");
    let mut server = PacketServer::from_config(&files);
    for payload in 512..700 {
        for (owner, qtype) in [("_rtmp._tcp.play", "SRV"), ("play", "HTTPS")] {
            let packet =
                encode_edns_query(&format!("{owner}.{ZONE}"), qtype, &encode_opt(payload, 0, 0, &[]));
            let response = server.send_packet(&packet).unwrap();
            assert!(response.bytes.len() <= usize::from(payload));
            assert_eq!(response.message.has_flag("tc"), response.message.answer.is_empty());
        }
    }
}
