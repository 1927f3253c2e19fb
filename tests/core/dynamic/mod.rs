//! Dynamic zones, in a server without sockets and disk.

mod equivalence;
mod isolation;
mod laws;
mod services;
mod steered;
mod updates;

use std::sync::Arc;

use steerdns::dns::dynamic::rrset_write::{ChangeAuthor, RrsetWrite};
use steerdns::dns::wire::update::UpdateMessage;
use steerdns::files::zonefile::rdata::{format_wire_rdata, is_valid_rdata, type_mnemonic};
use steerdns::serving::answer::worker::{ReplyAction, UpdateResponse};
use steerdns::serving::publisher::PublisherEvent;
use steerdns::serving::update::dynamic::{SignedUpdate, evaluate_update};

use crate::support::ask::{Answer, Question, rcode_word};
use crate::support::desk::{self, Desk, NOW_S, Told, query};
use crate::support::message::Rr;
use crate::support::updates::{K8S, K8S_ZONE, keys, signed, update, whole};
use crate::support::world::Files;

const TOML: &str = "zones/k8s.example.com.toml";
const DYNAMIC: &str = "[dynamic]\nkeys = [\"ci\", \"ci2\"]\nnetworks = [\"203.0.113.0/24\", \"2001:db8:9::/48\"]\n\
    [dynamic.from]\nsin = \"sin\"\nams = [\"ams\", \"ams2\"]\n[dynamic.service]\ncheck = \"edge\"\n";
/// Viewers in Singapore and in Germany.
const NEAR_SIN: &str = "11.0.1.0/24";
const NEAR_AMS: &str = "11.16.1.0/24";

/// The small test world, and a zone that `sin`, which has nodes of its own, and `ams`, which has none, write.
fn files() -> Files {
    let mut files = desk::files();
    files.append("steerdns.toml", &keys(&["ci", "ci2", "sin", "ams", "ams2"]));
    files.append("zones/clusters.toml", "[cluster.ams]\nplace = [52.37, 4.9]\n");
    files.put("zones/k8s.example.com.zone", K8S_ZONE);
    files.put(TOML, DYNAMIC);
    files
}

/// A server with a dynamic zone, and its clients.
struct Zone {
    desk: Desk,
    /// All writes so far.
    writes: Vec<Arc<RrsetWrite>>,
}

impl Zone {
    fn new() -> Zone {
        Zone::of(&files())
    }

    fn of(files: &Files) -> Zone {
        Zone { desk: Desk::of(files).tcp(), writes: Vec::new() }
    }

    /// The number of the dynamic zone.
    fn number(&self) -> u32 {
        let served = &self.desk.world.snapshot.plan.served_zones;
        served.iter().position(|zone| zone.origin.to_string() == K8S).unwrap() as u32
    }

    /// Sends an UPDATE. Returns its RCODE, and the text of its extended error.
    fn update(&mut self, key: &str, lines: &[impl AsRef<str>]) -> String {
        let packet = signed(key, &update(lines), NOW_S);
        let (ReplyAction::Defer(ask), _) = self.desk.reply(&packet) else { panic!("not for the cold lane") };
        let by = Arc::new(ChangeAuthor { clock: self.writes.len() as u64 + 1, ..ChangeAuthor::default() });
        let (update, key) = (&UpdateMessage::parse(&ask.query).unwrap(), &ask.key.unwrap());
        let judged = evaluate_update(
            &self.desk.world.snapshot,
            self.number(),
            SignedUpdate { update, key, author: &by, is_valid_rdata },
        );
        let updated = judged.map_or_else(
            |rejection| rejection.response,
            |writes| {
                self.take(writes.into_iter().map(Arc::new).collect());
                UpdateResponse { rcode: 0, error: None }
            },
        );
        self.desk.worker().update_response = Some(updated);
        let told = self.desk.tell(&packet).unwrap();
        let text = told.option(15).map(|error| format!(": {}", String::from_utf8_lossy(&error[2..])));
        let word =
            ["YXRRSET", "NXRRSET", "NOTAUTH", "NOTZONE"].get(usize::from(told.said.rcode).wrapping_sub(7));
        word.map_or_else(|| rcode_word(told.said.rcode), |word| (*word).into()) + &text.unwrap_or_default()
    }

    /// Sends an UPDATE that must succeed, and lets all probes succeed.
    fn write(&mut self, key: &str, lines: &[&str]) {
        assert_eq!(self.update(key, lines), "NOERROR");
        self.probe("all", true);
    }

    /// Takes writes, as from another nameserver.
    fn take(&mut self, writes: Vec<Arc<RrsetWrite>>) {
        self.writes.extend(writes.iter().cloned());
        self.desk.world.handle(PublisherEvent::DynamicUpdate(writes, self.writes.len() as u64));
    }

    /// Brings an address up or down, or `all`.
    fn probe(&mut self, address: &str, is_up: bool) {
        let world = &mut self.desk.world;
        for target in world.snapshot.plan.targets.clone() {
            match address == "all" || target.spec.format_address() == address {
                true if is_up => world.up(&target),
                true => world.down(&target),
                false => {}
            }
        }
    }

    /// The answer to a viewer in a network.
    fn answer(&mut self, owner: &str, rtype: &str, network: &str) -> Answer {
        let question = Question::new(&whole(owner), rtype).subnet(network);
        Answer::read(&self.desk.tell(&question.octets()).unwrap().octets, None)
    }

    /// The IPv4 addresses that viewers in Singapore and in Germany get, or the RCODE.
    fn viewers(&mut self, owner: &str) -> [String; 2] {
        [NEAR_SIN, NEAR_AMS].map(|network| {
            let answer = self.answer(owner, "A", network);
            let mut addresses: Vec<String> = answer.addresses().iter().map(ToString::to_string).collect();
            addresses.sort();
            if addresses.is_empty() { answer.status() } else { addresses.join(" ") }
        })
    }

    /// The RCODE and the records that a key gets; without a key, everybody.
    fn ask(&mut self, key: Option<&str>, owner: &str, rtype: &str) -> (u16, Vec<String>) {
        let packet = query(&whole(owner), rtype);
        let Told { said, .. } =
            self.desk.tell(&key.map_or(packet.clone(), |key| signed(key, &packet, NOW_S))).unwrap();
        (said.rcode, said.answer.iter().map(shown).collect())
    }

    /// The records of a key's transfer beside SOA and NS, sorted.
    fn transfer(&mut self, key: &str) -> Vec<String> {
        let mut transfer = self.desk.transfer(&signed(key, &query(K8S, "AXFR"), NOW_S));
        let (mut buf, mut records) = (vec![0; 65_535], Vec::new());
        while let Some(len) = transfer.write_next_message(&mut buf, NOW_S) {
            records.extend(Told::read(&buf[..len]).said.answer);
        }
        let (of_file, written): (Vec<Rr>, Vec<Rr>) =
            records.into_iter().partition(|rr| [2, 6].contains(&rr.rtype));
        assert!([2, 6].iter().all(|rtype| of_file.iter().any(|rr| rr.rtype == *rtype)), "{of_file:?}");
        let mut written: Vec<String> = written.iter().map(shown).collect();
        written.sort();
        written
    }
}

/// A record as a line of [`update`] has it behind `add`.
fn shown(rr: &Rr) -> String {
    let owner = steerdns::dns::wire::name::Name::from_wire(&rr.owner).unwrap().to_string();
    let owner = owner.strip_suffix(&format!(".{K8S}")).unwrap_or("@");
    format!("{owner} {} {} {}", rr.ttl_s, type_mnemonic(rr.rtype), format_wire_rdata(rr.rtype, &rr.rdata))
}
