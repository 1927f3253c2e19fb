//! Tests `steerdns drill`, both simulated and against a running server.

use std::io::Read;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use serde_json::Value;
use steerdns_io::admin::client::{AdminEndpoint, CallError};
use steerdns_io::admin::control;
use steerdns_io::admin::requests::DrillRequest;

use crate::support::fixture::{
    SERVER_TOML, SERVICES_TOML, SINGAPORE, ServerFixture, fetch_status, resolve_play, wait_for_verdict,
};
use crate::support::server_process::{ServerProcess, run_steerdns, stderr_text, stdout_text, wait_until};
use crate::support::skip_without_ipv6;

fn parse_json(output: &Output) -> Value {
    serde_json::from_str(&stdout_text(output))
        .unwrap_or_else(|_| panic!("{}{}", stdout_text(output), stderr_text(output)))
}

fn is_approx_equal(a: &Value, b: &Value) -> bool {
    (to_f64(a) - to_f64(b)).abs() < 1e-9
}

fn to_f64(value: &Value) -> f64 {
    value.as_f64().unwrap()
}

#[test]
fn simulated_cluster_failure_moves_clients_but_node_failure_does_not() {
    let fixture = ServerFixture::new();
    let drill = |args: &[&str]| {
        parse_json(&run_steerdns(&[&["drill", "--format", "json"], args].concat(), &fixture.config_path()))
    };
    let cluster = drill(&["--kill", "sin"]);
    let play = &cluster["services"][0];
    assert_eq!((&play["services"][0], &play["family"]), (&"play.live.example.com.".into(), &"A".into()));
    assert_eq!(play["moves"].as_array().unwrap().len(), 1);
    assert_eq!((&play["moves"][0]["from"], &play["moves"][0]["to"]), (&"sin".into(), &"fra".into()));
    assert!(is_approx_equal(&play["moved"]["share"], &play["moves"][0]["share"]));
    assert!(is_approx_equal(&cluster["moved"], &play["moved"]["share"]));
    assert!(to_f64(&play["moves"][0]["added_ms"]["median"]) > 0.0);
    let cluster_share = |key: &str, column: &str| {
        let clusters = cluster["clusters"].as_array().unwrap();
        to_f64(&clusters.iter().find(|row| row["cluster"] == key).unwrap()[column])
    };
    assert!(cluster_share("sin", "share_after") < 1e-9);
    assert!((cluster_share("fra", "share_after") - 1.0).abs() < 1e-9);
    assert!((cluster_share("sin", "share_before") - to_f64(&cluster["moved"])).abs() < 1e-9);

    let node = drill(&["--kill", "sin/sin-1"]);
    assert_eq!((to_f64(&node["moved"]), node["nodes"].as_u64()), (0.0, Some(1)));
    let thinned = &node["services"][0]["thinned"][0];
    assert_eq!(
        (&thinned["cluster"], to_f64(&thinned["lost"])),
        (&"sin".into(), 1.0),
        "every answer contains both nodes"
    );

    let all = drill(&["--kill", "sin", "--kill", "fra"]);
    assert!(is_approx_equal(&all["unanswered"], &1.0.into()));
    assert_eq!(all["services"][0]["moves"][0]["answer"], "dead nodes");
    // With one cluster already down, the other serves all clients, so killing it leaves none.
    let with_fra_down = drill(&["--kill", "sin", "--down", "fra"]);
    assert!(is_approx_equal(&with_fra_down["unanswered"], &1.0.into()), "{with_fra_down:#}");
}

#[test]
fn simulation_reports_the_worst_single_failures_in_every_format() {
    let fixture = ServerFixture::new();
    let output = run_steerdns(&["drill"], &fixture.config_path());
    assert_eq!(output.status.code(), Some(0), "{}", stderr_text(&output));
    let text = stdout_text(&output);
    for expected in ["Worst single node failure", "Worst single cluster failure", "play.live.example.com. A"]
    {
        assert!(text.contains(expected), "{expected} is not in {text}");
    }
    assert!(!text.contains("region"), "no region is configured: {text}");
    let markdown = stdout_text(&run_steerdns(
        &["drill", "--kill", "sin", "--format", "markdown"],
        &fixture.config_path(),
    ));
    assert!(markdown.contains("| sin | fra |"), "{markdown}");
}

#[test]
fn failed_gates_exit_with_1_and_invalid_arguments_with_2() {
    let fixture = ServerFixture::new();
    let run_drill = |args: &[&str]| {
        let output = run_steerdns(&[&["drill"], args].concat(), &fixture.config_path());
        (output.status.code(), stderr_text(&output))
    };
    assert_eq!(
        run_drill(&["--kill", "sin", "--fail-if-unanswered", "--fail-if-moved", "100%"]),
        (Some(0), String::new())
    );
    let (status, message) = run_drill(&["--kill", "sin", "--fail-if-moved", "0.1%"]);
    assert!(
        status == Some(1) && message.contains("another cluster, exceeding the limit of 0.1%"),
        "{message}"
    );
    let (status, message) = run_drill(&["--kill", "sin", "--kill", "fra", "--fail-if-unanswered"]);
    assert!(status == Some(1) && message.contains("get no healthy node"), "{message}");
    // Both clusters are at the peak, and one takes over the other's clients.
    let clusters =
        fixture.clusters_toml(&["sin-1", "sin-2"], "").replace("place = ", "capacity = 100\nplace = ");
    fixture.write_file("zones/clusters.toml", &clusters);
    let (status, message) = run_drill(&["--worst", "cluster", "--fail-if-over-capacity", "--peak", "95%"]);
    assert!(status == Some(1) && message.contains(" is at 1"), "{message}");
    assert_eq!(run_drill(&["--worst", "cluster", "--fail-if-over-capacity", "--peak", "10%"]).0, Some(0));
    // A drill with nothing to evaluate does not pass.
    let (status, message) = run_drill(&["--worst", "region"]);
    assert_eq!(
        (status, message.as_str()),
        (Some(1), "steerdns: cannot simulate a region failure: no cluster has a `region`\n")
    );
    fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2"], ""));
    let (status, message) = run_drill(&["--kill", "sin", "--fail-if-over-capacity"]);
    assert!(status == Some(1) && message.contains("cannot evaluate --fail-if-over-capacity"), "{message}");
    for invalid_args in [
        &["--kill", "sni"][..],
        &["--kill", "a b"],
        &["--worst", "world"],
        &["--fail-if-moved", "much"],
        &["--real"],
    ] {
        assert_eq!(run_drill(invalid_args).0, Some(2), "{invalid_args:?}");
    }
}

/// Singapore's failure is the most severe, because Singapore is larger, but Frankfurt's moves more addresses.
#[test]
fn limit_on_moved_clients_applies_to_every_simulated_failure() {
    let fixture = ServerFixture::new();
    let clusters = fixture
        .clusters_toml(&["sin-1", "sin-2"], "")
        .replace("[cluster.fra]\n", "[cluster.fra]\ncapacity = 10\n")
        .replace("[cluster.sin]\n", "[cluster.sin]\ncapacity = 100\n");
    fixture.write_file("zones/clusters.toml", &clusters);
    let run_drill = |args: &[&str]| {
        run_steerdns(&[&["drill", "--format", "json"], args].concat(), &fixture.config_path())
    };
    let sin = parse_json(&run_drill(&["--kill", "sin"]))["moved"].as_f64().unwrap();
    let fra = parse_json(&run_drill(&["--kill", "fra"]))["moved"].as_f64().unwrap();
    assert!(sin < fra, "{sin} {fra}");

    for (limit, status) in [((sin + fra) / 2.0, 1), (fra + 0.01, 0)] {
        let limit = format!("{}%", limit * 100.0);
        for selection in [&["--worst", "cluster"][..], &[]] {
            let output = run_drill(&[selection, &["--fail-if-moved", limit.as_str()]].concat());
            assert_eq!(output.status.code(), Some(status), "{limit} {selection:?}: {}", stderr_text(&output));
            assert_eq!(parse_json(&output)["worst"]["cluster"]["killed"][0], "sin");
        }
    }
}

/// The failure of each of Singapore's 64 nodes starts worse than that of one in Frankfurt, but load balancing resolves it.
#[test]
fn limit_on_capacity_applies_beyond_the_most_severe_failures() {
    let fixture = ServerFixture::new();
    fixture.write_file("zones/live.example.com.toml", "service.play = { policy = 'p', check = 'edge' }\n");

    for (rule, status) in [("only", 1), ("prefer", 0)] {
        let mut clusters = format!(
            "check.edge = {{ kind = 'http', load = {{ json = '/viewers', max = 100 }} }}\n\
             policy.p.rule = [{{ from.country = ['SG'], prefer = ['sin'] }}, {{ {rule} = ['fra'] }}]\n"
        );
        for (key, place, count, network) in [
            ("sin", "Singapore", 64, "192.0.2"),
            ("fra", "Frankfurt", 70, "198.51.100"),
            ("rek", "Reykjavik", 2, "203.0.113"),
        ] {
            clusters += &format!("[cluster.{key}]\nplace = '{place}'\ncapacity = 10000\n");
            clusters.extend((1..=count).map(|host| format!("node.n{host} = ['{network}.{host}']\n")));
        }
        fixture.write_file("zones/clusters.toml", &clusters);

        let args = ["drill", "--worst", "node", "--peak", "100%", "--fail-if-over-capacity"];
        let output = run_steerdns(&args, &fixture.config_path());
        let errors = stderr_text(&output);
        assert_eq!(output.status.code(), Some(status), "{rule}: {errors}");
        assert_eq!(errors.contains("cluster fra is at 101%"), status == 1, "{rule}: {errors}");
    }
}

#[test]
fn a_real_drill_measures_removal_time_and_leaves_no_lasting_state() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let args = ["drill", "--real", "--kill", "sin/sin-1", "--for", "8s", "--yes", "--format", "json"];
    resolve_play(&server, SINGAPORE);
    wait_until("the query is counted", || server.metric_sum("steerdns_answers_total") > 0.0);
    let answers_before = server.metric_sum("steerdns_answers_total");
    let output = server.run_cli(&args);
    let report = parse_json(&output);
    assert_eq!(output.status.code(), Some(0), "{report:#}");
    assert_eq!(
        (&report["passed"], &report["unanswered"], &report["ttl_s"]),
        (&true.into(), &0.into(), &5.into())
    );
    let seconds = |key: &str| to_f64(&report[key]);
    assert!(
        seconds("suspect_s") <= seconds("down_s") && seconds("down_s") <= seconds("removed_s"),
        "{report:#}"
    );
    assert!(seconds("removed_s") < 8.0 && seconds("ended_s") >= 8.0, "{report:#}");
    assert!(seconds("last_answer_s") < 8.0 && seconds("recovery_s") < 8.0, "{report:#}");
    assert!(to_f64(&report["asked"]) >= 10.0, "{report:#}");
    assert_eq!(report["questions"][0]["name"], "play.live.example.com.");
    assert_eq!(
        server.metric_sum("steerdns_answers_total"),
        answers_before,
        "the drill's queries are not client traffic"
    );
    // The log attributes the failure to a drill, and it does not count as a flap.
    let log = server.log_entries();
    let is_failure = |message: &str| message.ends_with(": suspect -> down");
    let transition = log.iter().find(|line| line["message"].as_str().is_some_and(is_failure)).unwrap();
    assert!(transition["cause"].as_str().unwrap().starts_with("drill: simulated by "), "{transition}");
    server.wait_for_log(0, "drill started: all probes of sin/sin-1 will fail for 8s");
    server.wait_for_log(0, "drill on sin/sin-1 ended: duration elapsed");
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11", "192.0.2.12"]);
    let target = &fetch_status(&server)["clusters"][1]["targets"][0];
    assert_eq!((&target["relapses"], &target["held_down_for_s"]), (&0.into(), &Value::Null));
}

#[test]
fn addresses_not_in_rotation_are_listed_and_not_waited_for() {
    let fixture = ServerFixture::new();
    // Set up an IPv6 address although no service uses IPv6, and a drained node.
    let clusters = fixture.clusters_toml(&["sin-1", "sin-2"], "");
    let address = fixture.backends[0].address;
    let single_probe = format!("probe = [\"{address}\"]");
    let dual_stack = clusters.replacen("\"192.0.2.11\"", "\"192.0.2.11\", \"2001:db8::11\"", 1).replacen(
        &single_probe,
        &format!("probe = [\"{address}\", \"{address}\"]"),
        1,
    );
    fixture.write_file("zones/clusters.toml", &dual_stack);
    let server = fixture.start_warm_server();
    assert!(server.run_cli(&["drain", "sin/sin-2", "--why", "a test"]).status.success());
    let args = ["drill", "--real", "--yes", "--kill", "sin", "--for", "3s", "--format", "json"];
    let output = server.run_cli(&args);
    let report = parse_json(&output);
    assert_eq!((output.status.code(), &report["passed"]), (Some(0), &true.into()), "{report:#}");
    let expected = serde_json::json!(["sin/sin-2 192.0.2.12", "sin/sin-1 2001:db8::11"]);
    assert_eq!(report["not_in_answers"], expected);
}

#[test]
fn a_drill_queries_from_the_planned_source_and_fails_if_no_answer_contained_the_node() {
    if skip_without_ipv6() {
        return;
    }
    let fixture = ServerFixture::new();
    // Resolvers at ::1 get Frankfurt, all others Singapore.
    fixture.write_file(
        "steerdns.toml",
        &SERVER_TOML.replace("listen = [\"127.0.0.1:0\"]", "listen = [\"[::1]:0\"]"),
    );
    let rules = "[policy.here]\necs = false\n[[policy.here.rule]]\nfrom = { prefix = [\"::1/128\"] }\nprefer = [\"fra\"]\n\
                 [[policy.here.rule]]\nprefer = [\"sin\"]\n";
    fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2"], rules));
    fixture.write_file("zones/live.example.com.toml", &SERVICES_TOML.replace("everywhere", "here"));
    let server = fixture.start_warm_server();
    let drill = |kill: &str| {
        let args = ["drill", "--real", "--yes", "--kill", kill, "--for", "3s", "--format", "json"];
        let output = server.run_cli(&args);
        (output.status.code(), parse_json(&output))
    };
    let (code, report) = drill("sin/sin-1");
    assert_eq!(code, Some(1), "{report:#}");
    assert!(report["faults"][0].as_str().unwrap().contains("no clients are routed"), "{report:#}");
    let (code, report) = drill("fra");
    assert_eq!((code, &report["questions"][0]["seen"]), (Some(0), &true.into()), "{report:#}");
}

#[test]
fn a_drill_can_be_read_and_stopped_only_by_its_own_id() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let socket = control::socket_path(&fixture.path("state"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let request_json = |method: &str, path: &str, body: String| {
        let response = runtime.block_on(AdminEndpoint::Socket(socket.clone()).call(method, path, body));
        response.map(|response| serde_json::from_str::<Value>(&response).unwrap())
    };
    let start_drill = || {
        let request = DrillRequest {
            kill: vec!["sin/sin-1".into()],
            length: "1m".into(),
            who: "ana".into(),
            why: String::new(),
            force: false,
            dry: false,
        };
        let body = serde_json::to_string(&request).unwrap();
        request_json("POST", "/drill", body).unwrap()["id"].as_u64().unwrap()
    };
    let get_drill = |id: u64| request_json("GET", &format!("/drill?id={id}"), String::new());
    let stop_drill = |id: u64| request_json("DELETE", &format!("/drill?id={id}"), String::new());
    let first = start_drill();
    assert_eq!(get_drill(first).unwrap()["state"], "running");
    assert_eq!(stop_drill(first).unwrap()["state"], "over");
    assert_eq!(get_drill(first).unwrap()["state"], "over");
    let second = start_drill();
    for response in [get_drill(first), stop_drill(first)] {
        let Err(CallError::Rejected(message)) = response else { panic!("{response:?}") };
        assert_eq!(message, "no such drill; it may have already ended");
    }
    assert_eq!(get_drill(second).unwrap()["state"], "running");
    assert_eq!(stop_drill(second).unwrap()["why"], "stopped by an operator");
    drop(server);
}

#[test]
fn ctrl_c_at_the_prompt_exits_without_starting_a_drill() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let terminal = nix::pty::openpty(None, None).unwrap();
    let mut child = Command::new(env!("CARGO_BIN_EXE_steerdns"))
        .args(["drill", "--real", "--kill", "sin/sin-1", "--config"])
        .arg(&server.config)
        .stdin(terminal.slave)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut prompt, mut stderr) = (Vec::new(), child.stderr.take().unwrap());
    while !prompt.ends_with(b"[yes/no] ") {
        let mut byte = [0];
        stderr.read_exact(&mut byte).unwrap();
        prompt.extend(byte);
    }
    // Background processes and their children may ignore SIGINT; SIGTERM has the same handler.
    assert!(Command::new("kill").arg("-TERM").arg(child.id().to_string()).status().unwrap().success());
    assert_eq!(child.wait().unwrap().signal(), Some(15));
    assert!(!server.log_messages().iter().any(|message| message.starts_with("drill started")));
}

/// Spawns `drill --real` against sin-1 and waits until the node is down. The caller may kill the returned
/// process.
fn spawn_real_drill(server: &ServerProcess, duration: &str) -> std::process::Child {
    let child = Command::new(env!("CARGO_BIN_EXE_steerdns"))
        .args(["drill", "--real", "--yes", "--kill", "sin/sin-1", "--for", duration, "--config"])
        .arg(&server.config)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let child = child.unwrap();
    wait_for_verdict(server, "sin-1", "down");
    child
}

#[test]
fn a_drill_stops_automatically_when_its_command_is_killed() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let mut child = spawn_real_drill(&server, "5m");
    child.kill().unwrap();
    child.wait().unwrap();
    server.wait_for_log(0, "drill on sin/sin-1 ended: the drill command stopped polling");
    wait_until("sin-1 is served again", || resolve_play(&server, SINGAPORE) == ["192.0.2.11", "192.0.2.12"]);
}

#[test]
fn ctrl_c_stops_a_drill_immediately() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let child = spawn_real_drill(&server, "5m");
    let sent = Command::new("kill").arg("-INT").arg(child.id().to_string()).status().unwrap();
    assert!(sent.success());
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(stdout_text(&output).contains("FAILED: the drill was interrupted"), "{}", stdout_text(&output));
    server.wait_for_log(0, "drill on sin/sin-1 ended: stopped by an operator");
    wait_until("sin-1 is served again", || resolve_play(&server, SINGAPORE) == ["192.0.2.11", "192.0.2.12"]);
}

#[test]
fn a_harmful_or_pointless_drill_is_rejected() {
    let mut fixture = ServerFixture::new();
    let assert_rejected = |server: &ServerProcess, args: &[&str], expected: &str| {
        let output = server.run_cli(&[&["drill", "--real", "--yes"], args].concat());
        assert_eq!(output.status.code(), Some(1), "{args:?}");
        assert!(stderr_text(&output).contains(expected), "{args:?}: {}", stderr_text(&output));
    };
    let server = fixture.start_warm_server();
    let everything = ["--kill", "sin", "--kill", "fra"];
    assert_rejected(&server, &everything, "play.live.example.com. A would get no usable answer");
    assert_rejected(&server, &["--kill", "sni"], "no node matches `sni`");
    assert_rejected(&server, &["--kill", "sin", "--for", "11m"], "invalid drill duration `11m`");
    let output = server.run_cli(&["drill", "--real", "--kill", "sin/sin-1"]);
    assert!(stderr_text(&output).contains("use --yes"), "{}", stderr_text(&output));
    let mut first = spawn_real_drill(&server, "30s");
    assert_rejected(&server, &["--kill", "sin/sin-2"], "is already running");
    let _ = Command::new("kill").arg("-TERM").arg(first.id().to_string()).status();
    first.wait().unwrap();
    wait_for_verdict(&server, "sin-1", "up");
    fixture.backends[0].close();
    wait_for_verdict(&server, "sin-1", "down");
    assert_rejected(&server, &["--kill", "sin/sin-1"], "none of the selected nodes is in rotation");
    assert_eq!(server.stop().code(), Some(0));
    let output = run_steerdns(&["drill", "--real", "--yes", "--kill", "sin"], &fixture.config_path());
    assert!(stderr_text(&output).contains("cannot connect to"), "{}", stderr_text(&output));
}

#[test]
fn a_forced_drill_that_kills_all_nodes_fails_and_reports_why() {
    let fixture = ServerFixture::new();
    fixture
        .write_file("zones/live.example.com.toml", &(SERVICES_TOML.to_owned() + "all_down = \"servfail\"\n"));
    let server = fixture.start_warm_server();
    let args = [
        "drill", "--real", "--force", "--yes", "--kill", "sin", "--kill", "fra", "--for", "3s", "--format",
        "json",
    ];
    let output = server.run_cli(&args);
    let report = parse_json(&output);
    assert_eq!((output.status.code(), &report["passed"]), (Some(1), &false.into()), "{report:#}");
    assert!(to_f64(&report["unanswered"]) > 0.0, "{report:#}");
    let faults = report["faults"].as_array().unwrap();
    assert!(faults.iter().any(|fault| fault.as_str().unwrap().ends_with("got no answer")), "{faults:?}");
    assert!(Duration::from_secs_f64(to_f64(&report["recovery_s"])) < Duration::from_secs(10));
}
