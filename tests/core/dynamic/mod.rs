//! Tests dynamic zones on a server without sockets or disk access.

mod equivalence;
mod isolation;
mod name_groups;
mod properties;
mod services;
mod steered;
mod updates;

use std::sync::Arc;

use steerdns_config::zonefile::rdata::{format_wire_rdata, is_valid_rdata, type_mnemonic};
use steerdns_core::authority::answer::worker::{ReplyAction, UpdateResponse};
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::update::dynamic::{SignedUpdate, evaluate_update};
use steerdns_core::dns::dynamic::rrset_write::{ChangeAuthor, RrsetWrite};
use steerdns_core::dns::wire::update::UpdateMessage;

use crate::support::dns_client::{TestQuery, TestResponse, rcode_name};
use crate::support::message::ParsedRecord;
use crate::support::packet_server::{self, NOW_SECS, PacketServer, RawResponse, encode_query};
use crate::support::sim_server::MemoryFiles;
use crate::support::updates::{K8S_ORIGIN, K8S_ZONE, encode_update, keys_toml, qualify_name, sign_message};

const ZONE_TOML_PATH: &str = "zones/k8s.example.com.toml";
const DYNAMIC_TOML: &str = "[dynamic]\nkeys = [\"ci\", \"ci2\"]\nnetworks = [\"203.0.113.0/24\", \"2001:db8:9::/48\"]\n\
    [dynamic.from]\nsin = \"sin\"\nams = [\"ams\", \"ams2\"]\n[dynamic.service]\ncheck = \"edge\"\n";
/// Client networks in Singapore and in Germany.
const NEAR_SIN: &str = "11.0.1.0/24";
const NEAR_AMS: &str = "11.16.1.0/24";

/// Returns the small test configuration plus a dynamic zone that two clusters update: `sin`, which has
/// configured nodes, and `ams`, which has none.
fn config_files() -> MemoryFiles {
    let mut files = packet_server::default_config();
    files.append("steerdns.toml", &keys_toml(&["ci", "ci2", "sin", "ams", "ams2"]));
    files.append("zones/clusters.toml", "[cluster.ams]\nplace = [52.37, 4.9]\n");
    files.insert("zones/k8s.example.com.zone", K8S_ZONE);
    files.insert(ZONE_TOML_PATH, DYNAMIC_TOML);
    files
}

/// A server with a dynamic zone, and its clients.
struct DynamicZoneFixture {
    server: PacketServer,
    /// All writes so far.
    writes: Vec<Arc<RrsetWrite>>,
}

impl DynamicZoneFixture {
    fn new() -> DynamicZoneFixture {
        DynamicZoneFixture::from_files(&config_files())
    }

    fn from_files(files: &MemoryFiles) -> DynamicZoneFixture {
        DynamicZoneFixture { server: PacketServer::from_config(files).over_tcp(), writes: Vec::new() }
    }

    /// Returns the index of the dynamic zone in the plan.
    fn zone_index(&self) -> u32 {
        let served = &self.server.sim.snapshot.plan.served_zones;
        served.iter().position(|zone| zone.origin.to_string() == K8S_ORIGIN).unwrap() as u32
    }

    /// Sends an UPDATE signed with `key`. Returns the name of its RCODE, followed by the text of any extended
    /// error.
    fn send_update(&mut self, key: &str, lines: &[impl AsRef<str>]) -> String {
        let packet = sign_message(key, &encode_update(lines), NOW_SECS);
        let (ReplyAction::Defer(deferred), _) = self.server.handle_packet(&packet) else {
            panic!("the update was not deferred to the slow path")
        };
        let authorship =
            Arc::new(ChangeAuthor { clock: self.writes.len() as u64 + 1, ..ChangeAuthor::default() });
        let (update, key) = (&UpdateMessage::parse(&deferred.query).unwrap(), &deferred.key.unwrap());
        let outcome = evaluate_update(
            &self.server.sim.snapshot,
            self.zone_index(),
            SignedUpdate { update, key, author: &authorship, is_valid_rdata },
        );
        let result = outcome.map_or_else(
            |rejection| rejection.response,
            |writes| {
                self.apply_writes(writes.into_iter().map(Arc::new).collect());
                UpdateResponse { rcode: 0, error: None }
            },
        );
        self.server.worker_mut().update_response = Some(result);
        let response = self.server.send_packet(&packet).unwrap();
        let text =
            response.edns_option(15).map(|error| format!(": {}", String::from_utf8_lossy(&error[2..])));
        let update_rcode = ["YXRRSET", "NXRRSET", "NOTAUTH", "NOTZONE"]
            .get(usize::from(response.message.rcode).wrapping_sub(7));
        update_rcode.map_or_else(|| rcode_name(response.message.rcode), |update_rcode| (*update_rcode).into())
            + &text.unwrap_or_default()
    }

    /// Sends an UPDATE, asserts that it succeeds, and brings all targets up.
    fn update_and_probe(&mut self, key: &str, lines: &[&str]) {
        assert_eq!(self.send_update(key, lines), "NOERROR");
        self.set_health("all", true);
    }

    /// Applies writes as if they had been replicated from another nameserver.
    fn apply_writes(&mut self, writes: Vec<Arc<RrsetWrite>>) {
        self.writes.extend(writes.iter().cloned());
        self.server.sim.handle_event(PublisherEvent::DynamicUpdate(writes, self.writes.len() as u64));
    }

    /// Brings the targets at `address` up or down. The address `all` selects every target.
    fn set_health(&mut self, address: &str, is_up: bool) {
        let sim = &mut self.server.sim;
        for target in sim.snapshot.plan.targets.clone() {
            match address == "all" || target.spec.format_address() == address {
                true if is_up => sim.bring_up(&target),
                true => sim.bring_down(&target),
                false => {}
            }
        }
    }

    /// Returns the answer that a client in `network` gets.
    fn query_from_network(&mut self, owner: &str, rtype: &str, network: &str) -> TestResponse {
        let question = TestQuery::new(&qualify_name(owner), rtype).with_subnet(network);
        TestResponse::parse(&self.server.send_packet(&question.to_bytes()).unwrap().bytes, None)
    }

    /// Returns the IPv4 addresses that clients in Singapore and in Germany get, or the response status if
    /// there are none.
    fn viewer_answers(&mut self, owner: &str) -> [String; 2] {
        [NEAR_SIN, NEAR_AMS].map(|network| {
            let answer = self.query_from_network(owner, "A", network);
            let mut addresses: Vec<String> = answer.addresses().iter().map(ToString::to_string).collect();
            addresses.sort();
            if addresses.is_empty() { answer.status() } else { addresses.join(" ") }
        })
    }

    /// Sends a query, signed with `key` if given, and returns the RCODE and the formatted answer records.
    fn query_records(&mut self, key: Option<&str>, owner: &str, rtype: &str) -> (u16, Vec<String>) {
        let packet = encode_query(&qualify_name(owner), rtype);
        let RawResponse { message, .. } = self
            .server
            .send_packet(&key.map_or(packet.clone(), |key| sign_message(key, &packet, NOW_SECS)))
            .unwrap();
        (message.rcode, message.answer.iter().map(format_record).collect())
    }

    /// Transfers the zone with `key` and returns its formatted records, sorted and without SOA and NS.
    fn transfer_records(&mut self, key: &str) -> Vec<String> {
        let mut transfer =
            self.server.start_transfer(&sign_message(key, &encode_query(K8S_ORIGIN, "AXFR"), NOW_SECS));
        let (mut buf, mut records) = (vec![0; 65_535], Vec::new());
        while let Some(len) = transfer.write_next_message(&mut buf, NOW_SECS) {
            records.extend(RawResponse::parse(&buf[..len]).message.answer);
        }
        let (static_records, dynamic_records): (Vec<ParsedRecord>, Vec<ParsedRecord>) =
            records.into_iter().partition(|rr| [2, 6].contains(&rr.rtype));
        assert!(
            [2, 6].iter().all(|rtype| static_records.iter().any(|rr| rr.rtype == *rtype)),
            "{static_records:?}"
        );
        let mut dynamic_records: Vec<String> = dynamic_records.iter().map(format_record).collect();
        dynamic_records.sort();
        dynamic_records
    }
}

/// Formats a record as it appears after `add` in a line for [`encode_update`].
fn format_record(rr: &ParsedRecord) -> String {
    let owner = steerdns_core::dns::wire::name::Name::from_wire(&rr.owner).unwrap().to_string();
    let owner = owner.strip_suffix(&format!(".{K8S_ORIGIN}")).unwrap_or("@");
    format!("{owner} {} {} {}", rr.ttl_secs, type_mnemonic(rr.rtype), format_wire_rdata(rr.rtype, &rr.rdata))
}
