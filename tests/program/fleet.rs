//! A fleet of nameservers on loopback: what is said at one of them, what one of them sees, and who is let in.

use std::fmt::Write as _;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};
use steerdns::insight::alert::message::format_rfc3339;
use steerdns::io::clock::unix_now;

use crate::support::ask::Question;
use crate::support::hook::Hook;
use crate::support::lacks_ipv6;
use crate::support::ports::free_port;
use crate::support::served::{Served, steerdns, until, until_or};
use crate::support::signed::SILENT;
use crate::support::site::{SERVICES, SINGAPORE, World, played, status};

/// Several nameservers of one world.
struct Fleet {
    world: World,
    ports: Vec<SocketAddr>,
    servers: Vec<Served>,
}

impl Fleet {
    /// Makes a fleet as an operator does, and waits until all hear all.
    fn start(count: usize, more: &str) -> Fleet {
        let world = World::new();
        world.write("zones/live.example.com.toml", &format!("{SERVICES}[challenge.play]\n"));
        let ports: Vec<SocketAddr> = (0..count).map(|_| free_port()).collect();
        for (number, port) in (1..).zip(&ports) {
            std::fs::create_dir(world.path(&format!("ns{number}"))).unwrap();
            let peers = if number == 1 { String::new() } else { format!("peers = [\"{}\"]\n", ports[0]) };
            let config = format!(
                "listen = [\"127.0.0.1:0\"]\nnsid = \"ns{number}\"\nzones = \"../zones\"\n\
                 [geoip]\ndatabases = [\"../countries.mmdb\"]\ngeofeeds = [\"../own.csv\"]\n\
                 [admin]\nlisten = \"127.0.0.1:0\"\n\
                 [fleet]\nname = \"ns{number}\"\nlisten = \"{port}\"\n{peers}{more}"
            );
            world.write(&format!("ns{number}/steerdns.toml"), &config);
        }
        let mut fleet = Fleet { world, ports, servers: Vec::new() };
        let run = |words: &[&str], number| {
            let output = steerdns(words, &fleet.config(number));
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            String::from_utf8(output.stdout).unwrap()
        };
        run(&["fleet", "init"], 1);
        for number in 2..=count {
            let line = run(&["fleet", "add", &format!("ns{number}")], 1);
            run(&["fleet", "join", line.trim()], number);
        }
        fleet.servers = (1..=count).map(|number| Served::start(&fleet.config(number))).collect();
        fleet.until_all_hear_all();
        fleet
    }

    fn config(&self, number: usize) -> std::path::PathBuf {
        self.world.path(&format!("ns{number}/steerdns.toml"))
    }

    fn until_all_hear_all(&self) {
        let hears_all = |served: &Served| {
            let status = status(served);
            let servers = status["fleet"]["servers"].as_array().cloned().unwrap_or_default();
            let is_whole = |server: &Value| server["heard"] == true && server["lacks"] == 0;
            servers.len() == self.servers.len() && servers.iter().all(is_whole)
        };
        let tell = || self.servers.iter().map(|served| status(served)["fleet"].to_string() + "\n").collect();
        until_or("all hear all", || self.servers.iter().all(hears_all), tell);
    }

    /// What a viewer in Singapore gets from each server.
    fn played(&self) -> Vec<Vec<String>> {
        self.servers.iter().map(|served| played(served, SINGAPORE)).collect()
    }

    fn until_played(&self, addresses: &[&str]) {
        let is = || self.played().iter().all(|played| played.iter().eq(addresses));
        until_or(&format!("all answer {addresses:?}"), is, || format!("{:?}", self.played()));
    }
}

#[test]
fn what_an_operator_says_to_one_nameserver_holds_at_all_and_reaches_one_that_was_away() {
    let mut fleet = Fleet::start(3, "");
    fleet.until_played(&["192.0.2.11", "192.0.2.12"]);
    let words = fleet.servers[1].told(&["drain", "sin-1", "--why", "disk", "--who", "ana"]);
    assert!(words.ends_with("all 3 nameservers of the fleet have it\n"), "{words}");
    assert_eq!(fleet.played(), [["192.0.2.12"]; 3]);
    fleet.servers[2].told(&["drain", "sin", "--why", "a look", "--here"]);
    assert_eq!(fleet.played(), [["192.0.2.12"], ["192.0.2.12"], ["203.0.113.11"]]);
    fleet.servers[2].told(&["clear", "sin", "--here"]);

    // One nameserver is away while the others hear of more.
    fleet.servers.remove(0).stop();
    let words = fleet.servers[0].told(&["clear", "sin/sin-1"]);
    assert!(words.contains("nameservers of the fleet have it"), "{words}");
    fleet.servers[1].told(&["drain", "sin-2", "--why", "disk", "--for", "2h"]);
    fleet.servers.insert(0, Served::start(&fleet.config(1)));
    fleet.until_played(&["192.0.2.11"]);
    fleet.until_all_hear_all();
    let audit = fleet.servers[0].told(&["audit"]);
    assert!(audit.contains("server ns3") && audit.contains("verdict=clear"), "{audit}");
    // A restart of all forgets nothing.
    let count = fleet.servers.len();
    fleet.servers.drain(..).for_each(|served| assert!(served.stop().success()));
    fleet.servers = (1..=count).map(|number| Served::start(&fleet.config(number))).collect();
    fleet.until_played(&["192.0.2.11"]);
    let overrides = fleet.servers[0].told(&["overrides"]);
    assert!(overrides.starts_with("sin/sin-2  drain  for 1h59m"), "{overrides}");
}

#[test]
fn a_signed_zone_has_the_same_keys_at_all_nameservers() {
    let fleet = Fleet::start(2, "");
    let signed = format!("{SERVICES}[dnssec]\n{SILENT}sign = true\n");
    fleet.world.write("zones/live.example.com.toml", &signed);
    fleet.servers.iter().for_each(|served| _ = served.told(&["reload"]));
    let question =
        |rtype| Question { edns: Some(4096), dnssec_ok: true, ..Question::new("live.example.com.", rtype) };
    let keys =
        || fleet.servers.iter().map(|served| served.ask(&question("DNSKEY")).answers()).collect::<Vec<_>>();
    let ds = fleet.servers[0].told(&["key", "generate"]);
    until("both sign", || keys().iter().all(|keys| keys.len() == 2));
    let [one, other] = &keys()[..] else { panic!() };
    assert_eq!(one[0], other[0]);
    fleet.servers.iter().for_each(|served| assert!(served.metric("steerdns_signatures_total") >= 1.0));
    assert_eq!(fleet.servers[1].told(&["key", "ds"]).lines().next(), ds.lines().last());
    // A rollover that begins at one of them goes on at both.
    fleet.servers[1].told(&["key", "roll"]);
    until("both have the new key", || keys().iter().all(|keys| keys.len() == 4));
}

#[test]
fn an_override_for_a_set_time_is_at_all_nameservers_until_one_of_them_clears_it() {
    let mut fleet = Fleet::start(2, "");
    let at = format_rfc3339(unix_now() + Duration::from_secs(3 * 86_400));
    let words = fleet.servers[0].told(&["drain", "sin", "--at", &at, "--why", "kernel"]);
    assert!(words.ends_with("all 2 nameservers of the fleet have it\n"), "{words}");
    fleet.servers[0].told(&["up", "sin", "--why", "the check is wrong"]);
    let standing = |served: &Served| {
        let status = status(served);
        let all = status["overrides"].as_array().unwrap().iter();
        all.map(|one| (one["verdict"].clone(), one["begins"].clone())).collect::<Vec<_>>()
    };
    let both = vec![(json!("up"), Value::Null), (json!("drain"), json!(at))];
    assert_eq!(standing(&fleet.servers[1]), both);
    assert!(fleet.servers.pop().unwrap().stop().success());
    fleet.servers.push(Served::start(&fleet.config(2)));
    fleet.until_all_hear_all();
    assert_eq!(standing(&fleet.servers[1]), both, "after a restart");
    let words = fleet.servers[1].told(&["clear", "sin"]);
    assert!(
        words.contains("sin: drain at ") && words.ends_with("all 2 nameservers of the fleet have it\n"),
        "{words}"
    );
    assert_eq!(fleet.servers.iter().map(standing).collect::<Vec<_>>(), [[], []]);
}

#[test]
fn a_damaged_key_gives_way_to_that_of_another_nameserver() {
    let mut fleet = Fleet::start(2, "");
    let signed = format!("{SERVICES}[dnssec]\n{SILENT}sign = true\n");
    fleet.world.write("zones/live.example.com.toml", &signed);
    fleet.servers.iter().for_each(|served| _ = served.told(&["reload"]));
    fleet.servers[0].told(&["key", "generate"]);
    let question =
        Question { edns: Some(4096), dnssec_ok: true, ..Question::new("live.example.com.", "DNSKEY") };
    let keys = |served: &Served| served.ask(&question).answers();
    until("both sign", || fleet.servers.iter().all(|served| keys(served).len() == 2));
    let before = keys(&fleet.servers[0])[0].clone();
    assert!(fleet.servers.pop().unwrap().stop().success());
    let directory = fleet.world.path("ns2/state/keys");
    let files = std::fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path());
    let private =
        files.into_iter().find(|path| path.extension().is_some_and(|end| end == "private")).unwrap();
    let whole = std::fs::read_to_string(&private).unwrap();
    std::fs::write(&private, &whole[..whole.len() / 2]).unwrap();
    fleet.servers.push(Served::start(&fleet.config(2)));
    until("it signs with the key of the fleet", || keys(&fleet.servers[1]).first() == Some(&before));
    assert_eq!(std::fs::read_to_string(&private).unwrap(), whole);
    let aside =
        private.with_file_name(format!("{}.unusable", private.file_name().unwrap().to_string_lossy()));
    assert_eq!(std::fs::read_to_string(aside).unwrap(), &whole[..whole.len() / 2]);
}

#[test]
fn a_nameserver_that_lost_its_certificate_says_that_it_is_outside_its_fleet_until_it_joins() {
    let mut fleet = Fleet::start(2, "[alert]\nhold = \"100ms\"\n");
    assert!(fleet.servers.pop().unwrap().stop().success());
    std::fs::write(fleet.world.path("ns2/state/fleet.json"), "{ \"name\": \"ns").unwrap();
    fleet.servers.push(Served::start(&fleet.config(2)));
    let outside = &fleet.servers[1];
    let is_alone =
        || status(outside)["alerts"].to_string().contains("is outside its fleet, and serves alone");
    until("an alert says so", is_alone);
    assert!(outside.told(&["status", "--fleet"]).starts_with("ns2 is outside its fleet since "));
    let words = outside.told(&["drain", "sin-1", "--why", "disk"]);
    assert!(words.contains("\nonly this nameserver has it, since it is outside its fleet: "), "{words}");
    let words = outside.told(&["clear", "sin-1", "--here"]);
    assert!(!words.contains("outside"), "{words}");

    let added = steerdns(&["fleet", "add", "ns2"], &fleet.config(1));
    let line = String::from_utf8(added.stdout).unwrap();
    assert!(steerdns(&["fleet", "join", line.trim()], &fleet.config(2)).status.success());
    fleet.until_all_hear_all();
    until("the alert ends", || !is_alone());
}

#[test]
fn a_proof_that_one_nameserver_takes_is_at_all_before_the_reply() {
    let fleet = Fleet::start(2, "");
    let question = Question::new("_acme-challenge.play.live.example.com.", "TXT");
    let texts = |served: &Served| served.ask(&question).answers().join(" ");
    for round in 0..5 {
        let (one, other) = (&fleet.servers[round % 2], &fleet.servers[(round + 1) % 2]);
        let text = format!("proof-{round}");
        one.told(&["challenge", "play.live.example.com", &text]);
        assert!(texts(other).contains(&text), "{}", texts(other));
        other.told(&["challenge", "play.live.example.com", &text, "--remove"]);
        assert!(!texts(one).contains(&text), "{}", texts(one));
    }
}

#[test]
fn the_fleet_tells_of_a_dead_node_once_whoever_of_it_lives() {
    let hook = Hook::start(&[]);
    let timing = "[alert]\nhold = \"300ms\"\nresolve_after = \"1s\"\ngroup_wait = \"500ms\"\n";
    let to = format!(
        "[alert.to.chat]\nkind = \"webhook\"\nurl = \"http://{}/alert\"\nseverity = \"warning\"\n",
        hook.at
    );
    let mut fleet = Fleet::start(3, &format!("{timing}{to}"));
    fleet.world.backends[0].close();
    fleet.until_played(&["192.0.2.12"]);
    let fired = hook.heard(1).remove(0).body;
    assert_eq!(
        [&fired["alert"], &fired["status"], &fired["server"]],
        [&json!("NodeDown"), &json!("firing"), &json!("ns1")]
    );
    let leave = |servers: &[Served], status: &str| {
        let says = format!("another nameserver has sent this alert: {status}");
        servers.iter().filter(|served| served.messages().iter().any(|one| one.starts_with(&says))).count()
    };
    until("the others leave it to the first", || leave(&fleet.servers[1..], "") == 2);
    // The one that told it is killed. Another tells the end, of the same incident.
    fleet.servers.remove(0).signal("KILL");
    fleet.world.backends[0].open();
    fleet.until_played(&["192.0.2.11", "192.0.2.12"]);
    let resolved = hook.heard(2).remove(1).body;
    assert_eq!([&resolved["status"], &resolved["key"]], [&json!("resolved"), &fired["key"]]);
    // The other one learns of it in time, and holds its tongue.
    until("one leaves it to the other", || leave(&fleet.servers, "resolved") == 1);
    assert_eq!(hook.heard(2).len(), 2, "{:#?}", hook.heard(2));
}

#[test]
fn a_report_at_any_nameserver_tells_the_story_of_all_and_names_one_that_is_missing() {
    let mut fleet = Fleet::start(3, "");
    fleet.until_played(&["192.0.2.11", "192.0.2.12"]);
    let since = format_rfc3339(unix_now());
    fleet.world.backends[0].close();
    fleet.until_played(&["192.0.2.12"]);
    fleet.servers[0].told(&["drain", "fra", "--why", "disk", "--who", "ana"]);
    // A history of several pages.
    let line = format!(
        "{}\n",
        json!({ "ms": unix_now().as_millis() as u64, "kind": "event", "of": "drill", "what": "x".repeat(300) })
    );
    let long = fleet.world.path("ns1/state/history/00000000.jsonl");
    std::fs::write(
        long,
        format!("{}\n{}", json!({ "ms": 0, "kind": "server", "name": "ns1" }), line.repeat(600)),
    )
    .unwrap();
    let (config, other) = (fleet.config(2), fleet.config(3));
    let story = |more: &[&str]| -> Value {
        let words = [&["report", "--since", &since, "--format", "json"], more].concat();
        serde_json::from_slice(&steerdns(&words, &config).stdout).unwrap()
    };
    let all = json!(["ns1", "ns2", "ns3"]);
    let is_whole = |story: Value| {
        story["failures"][0]["servers"] == all && story["changes"][0]["servers"] == json!(["ns1"])
    };
    until_or("all tell of it", || is_whole(story(&[])), || story(&[])["gaps"].to_string());
    let told = story(&[]);
    let count = |key: &str| told[key].as_array().unwrap().len();
    let long = told["events"].as_array().unwrap().iter().filter(|event| event["kind"] == "drill").count();
    assert_eq!([count("failures"), count("changes"), long], [1, 1, 600]);
    assert_eq!(story(&["--here"])["changes"][0]["from"], "server ns1");

    drop(fleet.servers.remove(2));
    let is_missed = |gap: &Value| gap["server"] == "ns3" && gap["why"].to_string().contains("--with");
    until("its history is missed", || story(&[])["gaps"].as_array().unwrap().iter().any(is_missed));
    let log = steerdns(&["report", "--since", &since, "--here", "--format", "log"], &other).stdout;
    fleet.world.write("ns3.jsonl", &String::from_utf8(log).unwrap());
    let told = story(&["--with", fleet.world.path("ns3.jsonl").to_str().unwrap()]);
    assert!(!told["gaps"].as_array().unwrap().iter().any(is_missed) && is_whole(told));
}

#[test]
fn nameservers_hear_each_other_while_hundreds_of_nodes_are_down_and_three_receivers_hear_of_them() {
    let hook = Hook::start(&[]);
    let mut more = String::from(
        "[health]\ndistrust = 0.99\n[alert]\nhold = \"1s\"\ngroup_wait = \"2s\"\nresolve_after = \"1m\"\n",
    );
    for to in ["chat", "mail", "pager"] {
        let url = format!("http://{}/{to}", hook.at);
        write!(more, "[alert.to.{to}]\nkind = \"webhook\"\nurl = \"{url}\"\nseverity = \"warning\"\n")
            .unwrap();
    }
    let fleet = Fleet::start(2, &more);
    let (dead, mut clusters) = (free_port(), String::new());
    for cluster in 1..15 {
        write!(clusters, "[cluster.c{cluster}]\nplace = [{cluster}, 0]\n[cluster.c{cluster}.node]\n")
            .unwrap();
        let up = fleet.world.backends[2].at;
        writeln!(clusters, "up = {{ addresses = [\"198.18.{cluster}.1\"], probe = [\"{up}\"] }}").unwrap();
        for node in 2..31 {
            let address = format!("198.18.{cluster}.{node}");
            writeln!(clusters, "n{node} = {{ addresses = [\"{address}\"], probe = [\"{dead}\"] }}").unwrap();
        }
    }
    let clusters = fleet.world.clusters(&["sin-1", "sin-2"], &clusters);
    let clusters = clusters.replace("interval = \"100ms\"", "interval = \"400ms\"");
    fleet.world.write("zones/clusters.toml", &clusters);
    fleet.servers.iter().for_each(|served| _ = served.told(&["reload"]));
    hook.heard(3 * 14);
    for (number, served) in fleet.servers.iter().enumerate() {
        let words = served.told(&["drain", &format!("c{}", number + 1), "--why", "it is one of many"]);
        assert!(words.ends_with("all 2 nameservers of the fleet have it\n"), "{words}");
    }
    fleet.until_all_hear_all();
}

#[test]
fn nameservers_that_only_dial_out_are_one_fleet_by_ipv6_through_one_that_listens() {
    if lacks_ipv6() {
        return;
    }
    let mut fleet = Fleet::start(3, "");
    fleet.servers.drain(..).for_each(|served| assert!(served.stop().success()));
    let first = fleet.ports[0];
    for (number, port) in (1..).zip(&fleet.ports) {
        let path = format!("ns{number}/steerdns.toml");
        let config = std::fs::read_to_string(fleet.world.path(&path)).unwrap();
        let own = if number == 1 { format!("listen = \"[::1]:{}\"\n", port.port()) } else { String::new() };
        let config = config.replace(&format!("listen = \"{port}\"\n"), &own);
        fleet
            .world
            .write(&path, &config.replace(&format!("\"{first}\""), &format!("\"[::1]:{}\"", first.port())));
    }
    fleet.servers = (1..=3).map(|number| Served::start(&fleet.config(number))).collect();
    fleet.until_all_hear_all();
    let words = fleet.servers[1].told(&["drain", "sin-1", "--why", "disk"]);
    assert!(words.ends_with("all 3 nameservers of the fleet have it\n"), "{words}");
    assert_eq!(fleet.played(), [["192.0.2.12"]; 3]);
}

#[test]
fn a_failed_cluster_waits_for_an_operator_at_all_nameservers_also_at_one_that_was_away() {
    let mut fleet = Fleet::start(3, "");
    fleet.until_played(&["192.0.2.11", "192.0.2.12"]);
    let clusters = std::fs::read_to_string(fleet.world.path("zones/clusters.toml")).unwrap();
    let manual = clusters.replace("[cluster.sin]\n", "[cluster.sin]\nfailback = \"manual\"\n");
    fleet.world.write("zones/clusters.toml", &manual);
    fleet.servers.iter().for_each(|served| _ = served.told(&["reload"]));
    // One nameserver is away while the cluster fails and recovers.
    fleet.servers.remove(0).stop();
    fleet.world.backends[..2].iter_mut().for_each(|backend| backend.close());
    fleet.until_played(&["203.0.113.11"]);
    fleet.world.backends[..2].iter_mut().for_each(|backend| backend.open());
    let what = "sin is up again, but its clients stay elsewhere";
    fleet.servers.iter().for_each(|served| _ = served.until_logged(0, what));
    fleet.servers.insert(0, Served::start(&fleet.config(1)));
    fleet.servers[0].until_logged(0, what);
    assert_eq!(fleet.played(), [["203.0.113.11"]; 3]);
    let words = fleet.servers[0].told(&["clear", "sin"]);
    assert_eq!(words, "sin: its clients return\nall 3 nameservers of the fleet have it\n");
    fleet.until_played(&["192.0.2.11", "192.0.2.12"]);
}

#[test]
fn a_removed_nameserver_stays_outside_until_it_is_added_anew() {
    let mut fleet = Fleet::start(3, "");
    let refused = fleet.servers[0].run(&["fleet", "remove", "ns9", "--why", "gone"]);
    let refused = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(refused.contains("`ns9`, only `ns2` and `ns3`"), "{refused}");
    let words = fleet.servers[0].told(&["fleet", "remove", "ns3", "--why", "stolen"]);
    assert!(words.ends_with("all 2 nameservers of the fleet have it\n"), "{words}");
    let removed = fleet.servers.pop().unwrap();
    fleet.until_all_hear_all();
    // It says what it likes: nobody hears it, not even after a restart.
    until("it is alone", || status(&removed)["fleet"]["alone"] == true);
    removed.told(&["drain", "sin", "--why", "theft"]);
    fleet.servers.drain(..).for_each(|served| assert!(served.stop().success()));
    fleet.servers = (1..=2).map(|number| Served::start(&fleet.config(number))).collect();
    fleet.servers[0].until_logged(0, "a connection to the fleet is closed: ");
    fleet.until_all_hear_all();
    assert_eq!(fleet.played(), [["192.0.2.11", "192.0.2.12"]; 2]);
    removed.stop();
    for file in ["words.json", "overrides.json"] {
        std::fs::remove_file(fleet.world.path(&format!("ns3/state/{file}"))).unwrap();
    }
    // With a new certificate, its name is welcome again.
    let added = steerdns(&["fleet", "add", "ns3"], &fleet.config(1));
    let line = String::from_utf8(added.stdout).unwrap();
    assert!(steerdns(&["fleet", "join", line.trim()], &fleet.config(3)).status.success());
    fleet.servers.push(Served::start(&fleet.config(3)));
    fleet.until_all_hear_all();
}

#[test]
fn strangers_are_shown_out_with_one_line_in_the_log() {
    let fleet = Fleet::start(2, "");
    let from = fleet.servers[0].logged();
    for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0; 300], &[0xff; 9]] {
        let mut stream = TcpStream::connect(fleet.ports[0]).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(15))).unwrap();
        stream.write_all(garbage).unwrap();
        let _ = stream.shutdown(std::net::Shutdown::Write);
        // A TLS alert may come first; then the connection is closed.
        let _ = stream.read_to_end(&mut Vec::new());
    }
    fleet.servers[0].until_logged(from, "a connection to the fleet is closed: ");
    let told = |served: &Served| {
        let messages = served.messages();
        messages.iter().filter(|message| message.starts_with("a connection to the fleet is closed")).count()
    };
    assert_eq!(told(&fleet.servers[0]), 1);

    // A server of another fleet with the same names stays outside, too.
    let other = Fleet::start(1, "");
    drop(other.servers);
    let config = std::fs::read_to_string(other.world.path("ns1/steerdns.toml")).unwrap();
    let config = config.replace("[fleet]\n", &format!("[fleet]\npeers = [\"{}\"]\n", fleet.ports[0]));
    other.world.write("ns1/steerdns.toml", &config);
    let stranger = Served::start(&other.world.path("ns1/steerdns.toml"));
    stranger.until_logged(0, &format!("{}: no connection to this server of the fleet: ", fleet.ports[0]));
    assert_eq!(status(&stranger)["fleet"]["servers"].as_array().unwrap().len(), 1);
    until("both still hear each other", || status(&fleet.servers[0])["fleet"]["alone"] == false);
}
