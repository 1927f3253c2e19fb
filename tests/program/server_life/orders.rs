//! Overrides while the server runs: `drain`, `down`, `up`, `clear`, `overrides`.

use std::fs;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use steerdns::insight::alert::message::{format_rfc3339, humanize_rfc3339};
use steerdns::io::clock::unix_now;

use crate::support::hook::Hook;
use crate::support::served::{Served, steerdns, until, until_or};
use crate::support::site::{SERVER, SINGAPORE, World, played, status, until_held};

const BOTH: [&str; 2] = ["192.0.2.11", "192.0.2.12"];

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

const BY_ANA: [&str; 4] = ["--why", "disk replaced", "--who", "ana"];

#[test]
fn a_drained_node_has_left_when_the_command_returns_and_stays_away_over_a_crash_until_it_is_cleared() {
    let world = World::new();
    let served = world.serve_warm();
    assert_eq!(played(&served, SINGAPORE), BOTH);
    let words = served.told(&[&["drain", "sin/sin-1", "--for", "2h"], &BY_ANA[..]].concat());
    assert_eq!(words, "sin/sin-1 (1 node): drain for 2h\nits clients go to the other nodes of sin\n");
    assert_eq!(played(&served, SINGAPORE), BOTH[1..]);
    let said = |served: &Served| {
        let mut order = status(served)["overrides"][0].clone();
        let left = order["ends_in_s"].as_u64().unwrap();
        assert!((7000..=7200).contains(&left), "{left}");
        order["ends_in_s"] = Value::Null;
        order["age_s"] = Value::Null;
        order
    };
    let order = json!({
        "target": "sin/sin-1", "verdict": "drain", "why": "disk replaced", "who": "ana",
        "age_s": null, "begins": null, "begins_in_s": null, "ends_in_s": null, "nodes": ["sin/sin-1"], "fleet": false, "in_files": [], "kept": true,
    });
    assert_eq!(said(&served), order);
    // The server is killed, but a confirmed override is on the disk.
    drop(served);
    let served = world.serve_warm();
    assert_eq!(played(&served, SINGAPORE), BOTH[1..]);
    assert_eq!(said(&served), order);
    let listed = served.told(&["overrides"]);
    assert!(listed.starts_with("sin/sin-1  drain  for ") && listed.lines().count() == 1, "{listed}");
    assert!(listed.ends_with(" more, 1 node, set by ana: disk replaced\n"), "{listed}");
    let explained = served.told(&["explain", "play.live.example.com", "--client", SINGAPORE]);
    assert!(explained.contains("drain by ana: disk replaced"), "{explained}");
    assert_eq!(served.told(&["clear", "sin/sin-1"]), "sin/sin-1: override cleared, probes decide again\n");
    assert_eq!(played(&served, SINGAPORE), BOTH);
    assert_eq!(served.told(&["overrides"]), "there are no overrides\n");
    drop(served);
    let served = world.serve_warm();
    assert_eq!(played(&served, SINGAPORE), BOTH, "what was cleared does not come back");
}

#[test]
fn whoever_takes_a_cluster_out_hears_where_its_clients_go_and_takes_it_back_with_the_same_flags() {
    let world = World::new();
    let served = world.serve_warm();
    let said = served.told(&[&["down", "sin"], &BY_ANA[..]].concat());
    assert!(said.contains("\nits clients go to fra\n"), "{said}");
    let cleared = served.told(&[&["clear", "sin", "--format", "json"], &BY_ANA[..]].concat());
    let cleared: Value = serde_json::from_str(&cleared).unwrap();
    assert_eq!(cleared["outcome"], "sin: override cleared, probes decide again");
    served.told(&[&["reload"], &BY_ANA[..]].concat());
    let written = served.told(&["audit", "--format", "json"]);
    let written: Vec<Value> = written.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let of = |change: &Value| (change["who"].clone(), change["asked"]["why"].clone());
    assert_eq!(written.iter().map(of).collect::<Vec<_>>(), vec![(json!("ana"), json!("disk replaced")); 3]);
}

#[test]
fn a_reload_that_renames_a_drained_node_says_that_the_drain_is_gone() {
    let world = World::new();
    let served = world.serve_warm();
    served.told(&[&["drain", "sin/sin-1"], &BY_ANA[..]].concat());
    let clusters = fs::read_to_string(world.path("zones/clusters.toml")).unwrap();
    world.write("zones/clusters.toml", &clusters.replace("sin-1", "sin-one"));
    let reloaded = served.told(&["reload"]);
    assert!(reloaded.contains("sin/sin-1 is overridden no more"), "{reloaded}");
    assert!(!served.told(&["reload"]).contains("overridden"), "it is news once");
}

/// Taking out the last nodes gives a warning; drained nodes still answer then.
#[test]
fn an_order_that_leaves_nobody_says_so() {
    let world = World::new();
    let served = world.serve_warm();
    let said = served.told(&[&["drain", "*"], &BY_ANA[..]].concat());
    assert!(said.contains("no other node is up for play.live.example.com. A"), "{said}");
    assert!(said.contains("these stay in the answers"), "{said}");
    assert_eq!(played(&served, SINGAPORE), BOTH);
    let said = served.told(&[&["down", "*"], &BY_ANA[..]].concat());
    assert!(said.contains("`all_down` decides"), "{said}");
}

/// Even with invalid files an operator can take a broken node out.
#[test]
fn a_server_takes_orders_while_its_file_is_broken() {
    let world = World::new();
    let served = world.serve_warm();
    world.write("steerdns.toml", &format!("nsidd = \"a\"\n{SERVER}"));
    let output = served.run(&[&["drain", "sin/sin-1"], &BY_ANA[..]].concat());
    assert!(output.status.success() && played(&served, SINGAPORE).len() == 1, "{}", stderr(&output));
    assert!(stderr(&output).contains("`nsidd` is not a key"), "{}", stderr(&output));
    // The cluster can be omitted, also in `clear`.
    let told = |words: &[&str]| String::from_utf8(served.run(words).stdout).unwrap();
    assert_eq!(
        told(&[&["drain", "sin-2"], &BY_ANA[..]].concat()),
        "sin/sin-2 (1 node): drain until it is cleared\nits clients go to fra\n"
    );
    assert_eq!(told(&["undrain", "sin-2"]), "sin/sin-2: override cleared, probes decide again\n");
}

#[test]
fn who_is_not_known_at_the_terminal_is_known_by_his_number() {
    let world = World::new();
    let served = world.serve_warm();
    let mut drain = Command::new(env!("CARGO_BIN_EXE_steerdns"));
    drain.args(["drain", "sin/sin-1", "--why", "a test", "--config"]).arg(&served.config);
    for name in ["SUDO_USER", "USER", "LOGNAME"] {
        drain.env_remove(name);
    }
    assert!(drain.output().unwrap().status.success());
    assert_eq!(status(&served)["overrides"][0]["who"], format!("uid {}", nix::unistd::getuid()));
}

#[test]
fn an_override_ends_when_its_time_is_over_and_that_is_told_once() {
    let hook = Hook::start(&[]);
    let world = World::new();
    let alerts = format!("[alert.to.chat]\nkind = \"webhook\"\nurl = \"http://{}/alert\"\n", hook.at);
    world.write("steerdns.toml", &format!("{SERVER}{alerts}"));
    let served = world.serve_warm();
    let begun = Instant::now();
    served.told(&[&["drain", "sin/sin-1", "--for", "2s"], &BY_ANA[..]].concat());
    until("it is back", || played(&served, SINGAPORE) == BOTH);
    assert!(begun.elapsed() >= Duration::from_secs(2), "not before its time");
    assert_eq!(status(&served)["overrides"], json!([]));
    served.until_logged(0, "override expired: ");
    let messages = served.messages();
    let of = |word: &str| format!("override {word}: sin/sin-1 drain");
    let orders: Vec<&String> = messages.iter().filter(|message| message.starts_with("override ")).collect();
    assert_eq!(orders, [&of("given"), &of("expired")]);
    let heard = hook.heard(1).remove(0).body;
    assert_eq!(heard["summary"], "the override `drain` of sin/sin-1 has ended (given by ana: disk replaced)");
    assert_eq!([&heard["alert"], &heard["severity"]], ["OverrideExpired", "info"]);
    assert_eq!(heard["alerts"][0]["labels"], json!({ "target": "sin/sin-1", "verdict": "drain" }));
    let firing = "steerdns_alerts_firing{alert=\"OverrideExpired\",severity=\"info\"}";
    assert_eq!(served.metric(firing), 1.0);
    // A restart neither reports it again nor restores the override.
    let kept = || std::fs::read_to_string(world.path("state/alerts.json")).unwrap_or_default();
    until_or(
        "it is kept as told",
        || kept().contains("OverrideExpired") && kept().contains("\"undelivered\":{}"),
        kept,
    );
    drop(served);
    let served = world.serve_warm();
    assert_eq!(played(&served, SINGAPORE), BOTH);
    assert_eq!(hook.heard(2).remove(1).body["event"], "resolved");
    until("it is over", || status(&served)["alerts"] == json!([]));
    assert_eq!(hook.heard(2).len(), 2);
}

#[test]
fn an_override_for_a_set_time_is_listed_begins_then_and_can_be_taken_back() {
    let world = World::new();
    let served = world.serve_warm();
    let ahead = |seconds| unix_now() + Duration::from_secs(seconds);
    let drain = |target: &str, at: Duration| {
        served.told(&[&["drain", target, "--at", &format_rfc3339(at), "--for", "1h"], &BY_ANA[..]].concat())
    };
    let later = ahead(86_400 + 5400);
    let shown = humanize_rfc3339(&format_rfc3339(later));
    assert_eq!(
        drain("sin", later),
        format!(
            "sin (2 nodes): drain at {shown}, in 1 day 1 h, for 1h\n\
             if the health of all nodes is then as it is now:\nits clients go to fra\n"
        )
    );
    let soon = ahead(4);
    drain("sin-1", soon);
    until("it has begun", || played(&served, SINGAPORE) == BOTH[1..]);
    assert!(unix_now() >= soon, "not before its time");
    served.until_logged(0, "override given: sin/sin-1 drain");
    let messages = served.messages();
    let of_orders: Vec<_> = messages.iter().filter(|message| message.starts_with("override ")).collect();
    let scheduled = |target: &str, at| {
        format!("override scheduled: {target} drain at {}", humanize_rfc3339(&format_rfc3339(at)))
    };
    let expected =
        [scheduled("sin", later), scheduled("sin/sin-1", soon), "override given: sin/sin-1 drain".into()];
    assert_eq!(of_orders, expected.iter().collect::<Vec<_>>());
    // The server is killed.
    drop(served);
    let served = world.serve_warm();
    assert_eq!(played(&served, SINGAPORE), BOTH[1..]);
    let listed = served.told(&["overrides"]);
    let lines: Vec<&str> = listed.lines().collect();
    assert!(lines[0].starts_with("sin/sin-1  drain  for 59m"), "{listed}");
    assert_eq!(
        lines[1..],
        [format!("sin  drain  at {shown}, in 1 day 1 h, for 1h, 2 nodes, set by ana: disk replaced")]
    );
    let exported = served.told(&["overrides", "--format", "toml"]);
    assert!(exported.starts_with(&format!("# `drain sin` begins at {shown}: ")), "{exported}");
    assert_eq!(served.told(&["clear", "sin"]), format!("sin: drain at {shown} cancelled\n"));
    assert_eq!(served.told(&["clear", "sin-1"]), "sin/sin-1: override cleared, probes decide again\n");
    assert_eq!(
        (played(&served, SINGAPORE), &*served.told(&["overrides"])),
        (BOTH.map(String::from).into(), "there are no overrides\n")
    );
    let wrong = served.run(&["drain", "sin", "--at", "tomorrow", "--why", "a test"]);
    assert!(stderr(&wrong).contains("`tomorrow` is no time: write e.g. `20"), "{}", stderr(&wrong));
}

#[test]
fn an_override_that_ends_while_the_server_is_away_is_told_at_the_next_start_and_not_at_that_after() {
    let world = World::new();
    let served = world.serve_warm();
    served.told(&[&["drain", "sin/sin-1", "--for", "1h"], &BY_ANA[..]].concat());
    served.told(&[&["drain", "sin/sin-2"], &BY_ANA[..]].concat());
    served.stop();
    // An hour later.
    let kept = world.path("state/overrides.json");
    let mut orders: Value = serde_json::from_str(&std::fs::read_to_string(&kept).unwrap()).unwrap();
    for time in ["since_unix_ms", "until_unix_ms"] {
        orders[0][time] = (orders[0][time].as_u64().unwrap() - 3_600_001).into();
    }
    world.write("state/overrides.json", &orders.to_string());
    let served = world.serve_warm();
    served.until_logged(0, "override expired: sin/sin-1 drain");
    // Expired overrides stay in the file with a mark, in case the clock was ahead.
    let standing = || {
        let rows: Value = serde_json::from_str(&std::fs::read_to_string(&kept).unwrap()).unwrap();
        rows.as_array().unwrap().iter().filter(|row| row["over"] != true).count()
    };
    until("the other one alone stands", || standing() == 1);
    served.stop();
    let served = world.serve_warm();
    assert_eq!(played(&served, SINGAPORE), BOTH[..1]);
    served.told(&[&["up", "fra"], &BY_ANA[..]].concat());
    served.until_logged(0, "override given: ");
    let messages = served.messages();
    let of_orders: Vec<_> = messages.iter().filter(|message| message.starts_with("override ")).collect();
    assert_eq!(of_orders, ["override given: fra up"], "nothing of the one that was told");
}

#[test]
fn a_node_is_held_up_though_it_is_dead_and_a_cluster_down_though_it_lives() {
    let mut world = World::new();
    let served = world.serve_warm();
    world.backends[0].close();
    until_held(&served, "sin-1", "down");
    until("it has left", || played(&served, SINGAPORE) == BOTH[1..]);
    let words = served.told(&["up", "sin/sin-1", "--why", "the check is wrong"]);
    assert_eq!(words, "sin/sin-1 (1 node): up until it is cleared\n");
    assert_eq!(played(&served, SINGAPORE), BOTH);
    assert_eq!(
        served.told(&["down", "sin", "--why", "moving"]),
        "sin (2 nodes): down until it is cleared\nits clients go to the other nodes of sin\n"
    );
    assert_eq!(played(&served, SINGAPORE), ["203.0.113.11"], "the newest of two holds");
    served.told(&["clear", "sin"]);
    assert_eq!(played(&served, SINGAPORE), BOTH);
    served.told(&["clear", "sin/sin-1"]);
    assert_eq!(played(&served, SINGAPORE), BOTH[1..], "the probes decide");
}

/// The override and its reason for each node of Singapore.
fn said(served: &Served) -> Vec<(String, String)> {
    let status = status(served);
    let sin = status["clusters"].as_array().unwrap().iter().find(|of| of["cluster"] == "sin").unwrap();
    let word = |target: &Value, key: &str| target["override"][key].as_str().unwrap_or("nothing").to_owned();
    let targets = sin["targets"].as_array().unwrap().iter();
    targets.map(|target| (word(target, "verdict"), word(target, "why"))).collect()
}

/// clusters.toml with the exported lines where their comments say.
fn pasted(clusters: &str, exported: &str) -> String {
    let mut lines: Vec<String> = clusters.lines().map(str::to_owned).collect();
    let mut at = None;
    for line in exported.lines() {
        let place = |wanted: &str| lines.iter().position(|line| line.starts_with(wanted)).unwrap();
        match line.strip_prefix("# in [cluster.sin") {
            Some("]:") => at = Some((place("[cluster.sin]"), false)),
            Some(node) => {
                let node = node.strip_prefix(".node], ").unwrap();
                let (node, _) = node.split_once(" = { addresses = …, and this }:").unwrap();
                at = Some((place(&format!("{node} = {{ ")), true));
            }
            None if line.starts_with('#') => {}
            None => match at.take().unwrap() {
                (at, false) => lines[at] = format!("{}\n{line}", lines[at]),
                (at, true) => {
                    // Replaces an existing override.
                    let own = lines[at].split(", override").next().unwrap().trim_end_matches(" }").to_owned();
                    lines[at] = format!("{own}, {line} }}");
                }
            },
        }
    }
    lines.join("\n")
}

/// Gives these overrides, and checks that the files have the same effect with the exported lines after all overrides are cleared.
fn outlives(clusters: impl Fn(&World) -> String, orders: &[&[&str]], held: [&str; 2]) -> String {
    let world = World::new();
    let before = clusters(&world);
    world.write("zones/clusters.toml", &before);
    let served = world.serve_warm();
    for order in orders {
        served.told(&[order, &["--who", "ana", "--why", order[0]][..]].concat());
    }
    let words = |said: Vec<(String, String)>| said.into_iter().map(|(word, _)| word).collect::<Vec<_>>();
    let today = words(said(&served));
    assert_eq!(today, held);
    let exported = served.told(&["overrides", "--format", "toml"]);
    world.write("zones/clusters.toml", &pasted(&before, &exported));
    served.told(&["reload"]);
    for order in orders {
        served.told(&["clear", order[1]]);
    }
    assert_eq!(words(said(&served)), today, "{exported}");
    exported
}

fn plain(world: &World) -> String {
    world.clusters(&["sin-1", "sin-2"], "")
}

#[test]
fn what_is_exported_holds_as_it_held_once_it_stands_in_the_files() {
    // The newest override applies, even if an older one names the node itself: the export has no line for sin-1.
    let exported = outlives(plain, &[&["up", "sin/sin-1"], &["drain", "sin"]], ["drain", "drain"]);
    let drain = "override = { verdict = \"drain\", why = \"drain (ana)\" }\n";
    assert_eq!(exported, format!("# in [cluster.sin]:\n{drain}"));
    let exported = outlives(plain, &[&["drain", "sin"], &["up", "sin/sin-1"]], ["up", "drain"]);
    assert_eq!(
        exported,
        format!(
            "# in [cluster.sin.node], sin-1 = {{ addresses = …, and this }}:\n\
             override = {{ verdict = \"up\", why = \"up (ana)\" }}\n# in [cluster.sin]:\n{drain}"
        )
    );
    // A node that two patterns match gets one override.
    let exported = outlives(plain, &[&["down", "*/sin-*"], &["up", "s*/*-2", "--for", "2h"]], ["down", "up"]);
    assert_eq!(exported.matches("override = ").count(), 2, "{exported}");
    assert!(exported.starts_with("# ends by itself in "), "{exported}");
    assert!(exported.contains("; in a file it stands until you take it out\n"), "{exported}");
    // The files hold sin-2 up, but the override of its cluster outranks that.
    let pinned = |world: &World| {
        let clusters = plain(world);
        let line = clusters.lines().find(|line| line.starts_with("sin-2")).unwrap();
        let held =
            format!("{}, override = {{ verdict = \"up\", why = \"x\" }} }}", line.trim_end_matches(" }"));
        clusters.replace(line, &held)
    };
    outlives(pinned, &[&["drain", "sin"]], ["drain", "drain"]);
}

#[test]
fn the_reason_is_exported_letter_by_letter() {
    let world = World::new();
    let served = world.serve_warm();
    served.told(&["drain", "sin", "--why", "a \"quoted\" \\ reason", "--who", "ana"]);
    let exported = served.told(&["overrides", "--format", "toml"]);
    world.write("zones/clusters.toml", &pasted(&plain(&world), &exported));
    served.told(&["reload"]);
    served.told(&["clear", "sin"]);
    assert_eq!(played(&served, SINGAPORE), ["203.0.113.11"], "now the file says so");
    assert_eq!(said(&served)[0], ("drain".into(), "a \"quoted\" \\ reason (ana)".into()));
}

#[test]
fn mistakes_are_told_and_change_nothing() {
    let world = World::new();
    let served = world.serve_warm();
    let why = ["--why", "a test"];
    let wrong = |words: &[&str]| {
        let output = served.run(words);
        assert!(output.stdout.is_empty(), "{words:?}");
        (output.status.code(), stderr(&output))
    };
    let said = |words: &[&str], error: &str| {
        let expected = (Some(1), format!("steerdns: {error}\n"));
        assert_eq!(wrong(words), expected, "{words:?}");
    };
    said(&["drain", "sni", "--why", "a test"], "no node matches `sni`. Did you mean `sin`?");
    said(
        &["drain", "sin/sin-9", "--why", "a test"],
        "no node matches `sin/sin-9`. Did you mean `sin/sin-1`?",
    );
    said(&["down", "region:asia", "--why", "a test"], "no node matches `region:asia`");
    said(
        &["up", "sin sin-1", "--why", "a test"],
        "`sin sin-1` is not a node selector: write `cluster`, `cluster/node` or `region:name`, with `*` for any characters",
    );
    said(&["drain", "sin", "--why", " "], "give a reason: --why \"disk replaced\"");
    let length =
        |text: &str| format!("`{text}` is no length: write e.g. `30m`, `2h` or `7d`, at most a year");
    for text in ["2", "0s", "400d", "soon"] {
        said(&[&["drain", "sin", "--for", text], &why[..]].concat(), &length(text));
    }
    said(&["clear", "sin"], "there are no overrides");
    let (code, words) = wrong(&["drain", "sin"]);
    assert_eq!(code, Some(2));
    assert!(words.contains("--why <WORDS>"), "{words}");
    assert_eq!(played(&served, SINGAPORE), BOTH);
    served.told(&["drain", "sin/sin-1", "--why", "a test"]);
    said(&["clear", "sin"], "there is no override of `sin`, only of `sin/sin-1`");
    assert_eq!(status(&served)["overrides"].as_array().unwrap().len(), 1);
    served.stop();
    let absent = steerdns(&["drain", "sin", "--why", "a test"], &world.config());
    assert_eq!(absent.status.code(), Some(1));
    assert!(stderr(&absent).contains("no server answers on"), "{}", stderr(&absent));
}
