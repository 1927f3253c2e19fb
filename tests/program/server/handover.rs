//! Tests `steerdns replace`, the handover from a running server to a new process.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::SystemTime;

use serde_json::Value;

use super::commits::query_commit;
use super::series::has_recorded;
use crate::support::dns_client::TestQuery;
use crate::support::fixture::{
    SERVER_TOML, SINGAPORE, ServerFixture, ZONE_TEXT, fetch_verdicts, resolve_play, wait_for_verdict,
};
use crate::support::git::TestRepository;
use crate::support::packet_server::RawResponse;
use crate::support::ports::free_port;
use crate::support::report_skipped;
use crate::support::retry_interrupted;
use crate::support::server_process::{
    POLL_INTERVAL, ServerProcess, TEST_TIMEOUT, connect_udp, udp_exchange, wait_until,
};
use crate::support::updates::{K8S_ZONE, encode_update, keys_toml, qualify_name, sign_message};

const BINARY: &str = env!("CARGO_BIN_EXE_steerdns");
const ZONE_PATH: &str = "zones/live.example.com.zone";
/// The exit status of `steerdns replace` if only a restart can replace the server.
const EXIT_UNSUPPORTED: i32 = 3;

/// A process that has taken over, killed on drop.
pub(crate) struct TakenOverProcess(u64);

impl Drop for TakenOverProcess {
    /// Kills the server process, which is not a child of the test.
    fn drop(&mut self) {
        let _ = Command::new("kill").args(["-KILL", &self.0.to_string()]).stderr(Stdio::null()).status();
    }
}

/// Blocks a server's write of its map cache until it is dropped. Opening a pipe blocks until it has a reader.
pub(crate) struct BlockedCacheWrite {
    pipe: PathBuf,
}

impl BlockedCacheWrite {
    pub(crate) fn start(server: &ServerProcess, state_dir: &Path) -> BlockedCacheWrite {
        let index = state_dir.join("maps/databases.json");
        wait_until("the maps are cached", || index.exists());

        let pipe = index.with_extension("new");
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        fs::remove_file(&index).unwrap();
        server.cli_stdout(&["reload"]);
        BlockedCacheWrite { pipe }
    }
}

impl Drop for BlockedCacheWrite {
    fn drop(&mut self) {
        let moved = self.pipe.with_extension("pipe");
        let _ = fs::rename(&self.pipe, &moved);
        let _ = File::options().read(true).write(true).open(moved);
    }
}

/// Sets a flag on drop, so that a failed assertion also ends the threads that watch the flag.
struct SetOnDrop<'f>(&'f AtomicBool);

impl Drop for SetOnDrop<'_> {
    /// Sets the flag.
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Returns a configuration with fixed ports, a dynamic zone, and these programs to install as the new
/// release: `real`, `exits`, `hangs`, `crashes` (after the old process has released its state), and `waits`
/// (which creates the file `started`, and runs the real program once the file `go` exists).
fn create_fixture() -> ServerFixture {
    let fixture = ServerFixture::new();
    let fix_port = |text: String| text.replacen("127.0.0.1:0", &free_port().to_string(), 1);
    fixture.write_file("steerdns.toml", &(fix_port(fix_port(SERVER_TOML.into())) + &keys_toml(&["sin"])));
    let check = format!("[check.ingress]\nkind = \"tcp\"\nport = {}\n", fixture.backends[0].address.port());
    fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2"], &check));
    fixture.write_file("zones/k8s.example.com.zone", K8S_ZONE);
    fixture.write_file(
        "zones/k8s.example.com.toml",
        "[dynamic]\nnetworks = [\"127.0.0.0/8\"]\nfrom = { sin = \"sin\" }\n[dynamic.service]\ncheck = \"ingress\"\n",
    );
    let waits = format!(
        "cd \"${{0%/*}}\"; : >started; while [ ! -e go ] && [ -e started ]; do sleep 0.05; done; exec '{BINARY}' \"$@\""
    );
    let crashes = r#"printf '\000\000\000\021{"step":"loaded"}' >&0; exit 9"#;
    for (name, script) in
        [("exits", "exit 7"), ("hangs", "exec sleep 600"), ("crashes", crashes), ("waits", waits.as_str())]
    {
        fixture.write_file(name, &format!("#!/bin/sh\n{script}\n"));
        fs::set_permissions(fixture.path(name), Permissions::from_mode(0o755)).unwrap();
    }
    symlink(BINARY, fixture.path("real")).unwrap();
    fixture
}

/// Makes the path by which the server is started point to `program`, a file in the fixture's directory.
fn install_program(fixture: &ServerFixture, program: &str) {
    let _ = fs::remove_file(fixture.path("steerdns"));
    symlink(fixture.path(program), fixture.path("steerdns")).unwrap();
}

/// Starts the server through the path that [`install_program`] changes, with these environment variables, and
/// waits until its nodes are up. As under systemd, the watchdog is assigned to this one process.
fn start_server(fixture: &ServerFixture, variables: &[(&str, &str)]) -> ServerProcess {
    install_program(fixture, "real");
    let path = fixture.path("steerdns");
    let wrapper = ["sh", "-c", r#"export WATCHDOG_PID=$$; shift; exec "$0" "$@""#, path.to_str().unwrap()];
    let server = ServerProcess::start_with_wrapper(&wrapper, &fixture.config_path(), variables);
    wait_until("all nodes are up", || fetch_verdicts(&server).iter().all(|(_, verdict, _)| verdict == "up"));
    server
}

/// Runs `steerdns replace`, which must succeed, and returns the new process.
pub(crate) fn replace(server: &ServerProcess) -> TakenOverProcess {
    let output = server.cli_stdout(&["replace", "--reason", "new release", "--format", "json"]);
    TakenOverProcess(serde_json::from_str::<Value>(&output).unwrap()["pid"].as_u64().unwrap())
}

/// Runs `steerdns replace` with `options`, checks that it exits with `status`, and returns its error message.
fn fail_to_replace(server: &ServerProcess, options: &[&str], status: i32) -> String {
    let output = server.run_cli(&[&["replace"][..], options].concat());
    let message = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(status), "{message}");
    message
}

#[test]
fn handover_fails_until_a_drain_is_saved() {
    let fixture = create_fixture();
    let server = start_server(&fixture, &[]);
    let obstacle = fixture.path("state/overrides.json.new");
    fs::create_dir(&obstacle).unwrap();
    assert!(!server.run_cli(&["drain", "sin/sin-1", "--reason", "a test"]).status.success());

    let message = fail_to_replace(&server, &[], 1);
    assert!(message.contains("`overrides.json`, which cannot be written"), "{message}");
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.12"]);

    // Other unwritten files do not block a handover.
    fs::create_dir(fixture.path("state/last-good.tar.new")).ok();
    fs::remove_dir(&obstacle).unwrap();
    server.wait_for_log(0, "wrote `overrides.json` successfully");
    server.cli_stdout(&["reload"]);
    let _successor = replace(&server);
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.12"]);
}

/// Waits until a scripted new process has written the old one's request to start to the file `received`.
fn wait_until_suspended(fixture: &ServerFixture) {
    wait_until("the old process is suspended", || {
        let received = fs::read(fixture.path("received")).unwrap_or_default();
        String::from_utf8_lossy(&received).contains("socket_count")
    });
}

/// Returns whether each handover in the audit log succeeded, oldest first.
fn audited_results(server: &ServerProcess) -> Vec<bool> {
    let entries: Vec<Value> = serde_json::from_str(&server.admin_get("/audit?last=1000")).unwrap();
    entries.iter().filter(|entry| entry["what"] == "replace").map(|entry| entry["done"] == true).collect()
}

/// Adds the name `label` to the dynamic zone with an UPDATE, and returns whether the server confirmed that.
fn add_name(server: &ServerProcess, label: &str) -> bool {
    let update = encode_update(&[format!("add {label} 60 A 127.0.0.1")]);
    let packet = sign_message("sin", &update, SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs());
    RawResponse::parse(&udp_exchange(&connect_udp(server.addresses[0]), &packet).unwrap()).message.rcode == 0
}

/// Returns whether the server has records of type `qtype` for `name`.
fn has_records(server: &ServerProcess, name: &str, qtype: &str) -> bool {
    !server.query(&TestQuery::new(name, qtype)).answers().is_empty()
}

fn read_parent_pid(pid: &str) -> Option<String> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| Some(line.strip_prefix("PPid:")?.trim().to_owned()))
}

/// Returns the name and nice value of each thread of the process.
fn read_nice_values(pid: u32) -> Vec<(String, i32)> {
    let mut threads = Vec::new();
    for task in fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten() {
        let Ok(stat) = fs::read_to_string(task.path().join("stat")) else { continue };
        let (name, fields) = stat.split_once('(').unwrap().1.rsplit_once(") ").unwrap();
        let nice = fields.split(' ').nth(16).unwrap().parse().unwrap();
        threads.push((name.to_owned(), nice));
    }
    threads
}

/// Runs `action` while one thread sends queries and another sends UPDATEs. Checks that every query is
/// answered, and that every confirmed UPDATE is served afterward.
fn run_under_load<T>(server: &ServerProcess, action: impl FnOnce() -> T) -> T {
    let is_done = AtomicBool::new(false);
    let is_running = || {
        thread::sleep(POLL_INTERVAL);
        !is_done.load(Ordering::Relaxed)
    };
    thread::scope(|scope| {
        scope.spawn(|| {
            while is_running() {
                assert_ne!(resolve_play(server, SINGAPORE), [""; 0]);
            }
        });
        let updates = scope.spawn(|| {
            let labels = (0..500).take_while(|_| is_running()).map(|number| format!("app{number}"));
            labels.filter(|label| add_name(server, label)).collect::<Vec<String>>()
        });
        let stop = SetOnDrop(&is_done);
        let result = action();
        drop(stop);
        for label in updates.join().unwrap() {
            assert!(has_records(server, &qualify_name(&label), "A"), "the update of {label} was lost");
        }
        result
    })
}

#[test]
fn handover_loses_no_query_and_no_confirmed_change() {
    let mut fixture = create_fixture();
    let mut server = start_server(&fixture, &[]);
    fixture.backends[2].close();
    wait_for_verdict(&server, "fra-1", "down");
    for _ in 0..20 {
        server.query(&TestQuery::new("example.org.", "A"));
    }
    install_program(&fixture, "waits");
    let new_process = run_under_load(&server, || {
        thread::scope(|scope| {
            let handover = scope.spawn(|| replace(&server));
            wait_until("the new process has started", || fixture.path("started").exists());
            let is_drained = server.run_cli(&["drain", "sin/sin-1", "--reason", "disk"]).status.success();
            let is_added = add_name(&server, "during");
            let second_attempt = server.run_cli(&["replace"]);
            fixture.write_file(ZONE_PATH, &format!("{ZONE_TEXT}new TXT \"x\"\n"));
            fixture.write_file("go", "");
            let new_process = handover.join().unwrap();
            assert!(is_drained && is_added);
            assert_eq!(second_attempt.status.code(), Some(1));
            new_process
        })
    });
    assert_ne!(new_process.0, u64::from(server.pid()));
    assert_eq!(server.wait_for_exit().code(), Some(0));
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.12"]);
    assert!(has_records(&server, &qualify_name("during"), "A"));
    assert!(has_records(&server, "new.live.example.com.", "TXT"));
    assert!(fetch_verdicts(&server).iter().any(|(node, verdict, _)| node == "fra-1" && verdict == "down"));
    assert_eq!(audited_results(&server), [false, true]);
    assert!(server.admin_get("/audit?last=1000").contains("new release"));
    wait_until("the graphs show the REFUSED responses", || {
        has_recorded(&server, "/series", "/responses/3/per_s")
    });

    let third_process = replace(&server);
    assert_ne!(third_process.0, new_process.0);
    std::mem::forget(new_process); // It exits on its own, so its ID may be reused.
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.12"]);
}

#[test]
fn cache_writers_yield_to_queries_but_have_enough_priority_for_a_handover() {
    let fixture = create_fixture();
    let server = start_server(&fixture, &[]);
    // The `upkeep` thread exists only while it writes the cache.
    let _blocked = BlockedCacheWrite::start(&server, &fixture.path("state"));
    let main_nice = read_nice_values(server.pid())[0].1;
    // This priority gets a third of a normal thread's CPU time.
    let background_nice = (main_nice + 5).min(19);

    for writer in ["upkeep", "last good"] {
        wait_until(&format!("`{writer}` yields to queries"), || {
            read_nice_values(server.pid())
                .iter()
                .any(|(name, nice)| name == writer && *nice >= background_nice)
        });
    }

    let threads = read_nice_values(server.pid());
    assert!(threads.iter().all(|(_, nice)| *nice <= background_nice), "{threads:?}");
}

#[test]
fn old_process_keeps_serving_if_the_new_one_cannot_start() {
    let fixture = create_fixture();
    let server = start_server(&fixture, &[]);
    for (program, timeout, reason) in [
        ("missing", "2m", "cannot run"),
        ("exits", "2m", "exit status: 7"),
        ("hangs", "200ms", "within 200ms"),
    ] {
        install_program(&fixture, program);
        let message = fail_to_replace(&server, &["--timeout", timeout], 1);
        assert!(message.contains(reason), "{program}: {message}");
    }
    install_program(&fixture, "real");
    fixture.write_file(ZONE_PATH, &format!("{ZONE_TEXT}bad A nonsense\n"));
    assert!(fail_to_replace(&server, &[], 1).contains("nonsense"));
    fixture.write_file(ZONE_PATH, ZONE_TEXT);

    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (old_address, taken_address) = (server.admin.unwrap().to_string(), taken.local_addr().unwrap());
    let config = fs::read_to_string(fixture.config_path()).unwrap();
    fixture.write_file("steerdns.toml", &config.replace(&old_address, &taken_address.to_string()));
    assert!(fail_to_replace(&server, &[], 1).contains("address already in use"));

    let wildcard = format!("0.0.0.0:{}", server.addresses[0].port());
    fixture.write_file("steerdns.toml", &config.replace(&server.addresses[0].to_string(), &wildcard));
    assert!(fail_to_replace(&server, &[], 1).contains("overlaps an address"));

    assert_eq!(audited_results(&server), [false; 6]);
    assert!(add_name(&server, "afterward"));
    assert_eq!(server.stop().code(), Some(0));
}

#[test]
fn old_process_resumes_if_the_new_one_crashes_after_getting_the_state_directory() {
    let mut fixture = create_fixture();
    let server = start_server(&fixture, &[]);
    install_program(&fixture, "crashes");
    let message = run_under_load(&server, || fail_to_replace(&server, &[], 1));
    assert!(message.contains("before it could start answering queries"), "{message}");

    assert!(add_name(&server, "afterward"));
    fixture.backends[1].close();
    wait_for_verdict(&server, "sin-2", "down");
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11"]);
    install_program(&fixture, "real");
    let _new_process = replace(&server);
    assert!(has_records(&server, &qualify_name("afterward"), "A"));
    assert_eq!(audited_results(&server), [false, true]);
}

#[test]
fn sighup_during_a_handover_reaches_the_new_process() {
    let fixture = create_fixture();
    let script = r#"#!/bin/sh
cd "${0%/*}"; trap ': >reloaded' HUP
exec 3<&0; cat <&3 >received &
printf '\000\000\000\021{"step":"loaded"}' >&0
while [ ! -e go ] && [ -e scripted ]; do sleep 0.05; done
printf '\000\000\000\020{"step":"ready"}' >&0
while [ -e scripted ]; do sleep 0.05; done
"#;
    fixture.write_file("scripted", script);
    fs::set_permissions(fixture.path("scripted"), Permissions::from_mode(0o755)).unwrap();
    let mut server = start_server(&fixture, &[]);
    install_program(&fixture, "scripted");
    thread::scope(|scope| {
        scope.spawn(|| server.run_cli(&["replace"]));
        wait_until_suspended(&fixture);
        server.send_signal("HUP");
        fixture.write_file("go", "");
        wait_until("the new process receives SIGHUP", || fixture.path("reloaded").exists());
        fs::remove_file(fixture.path("scripted")).unwrap();
    });
    assert_eq!(server.wait_for_exit().code(), Some(0));
}

#[test]
fn failures_of_the_new_process_are_reported_under_systemd() {
    let fixture = create_fixture();
    let server = start_server(&fixture, &[("NOTIFY_SOCKET", fixture.path("notify").to_str().unwrap())]);
    for (program, timeout, reason) in [
        ("missing", "2m", "No such file"),
        ("exits", "2m", "exit status: 7"),
        ("hangs", "200ms", "within 200ms"),
        ("crashes", "2m", "exit status: 9"),
    ] {
        install_program(&fixture, program);
        let message = fail_to_replace(&server, &["--timeout", timeout], 1);
        assert!(message.contains(reason), "{program}: {message}");
    }
    assert!(add_name(&server, "afterward"));
}

#[test]
fn systemd_learns_the_new_main_process_which_then_pings_the_watchdog() {
    let fixture = create_fixture();
    let path = fixture.path("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let (line_tx, lines) = mpsc::channel();
    let (parent_tx, parents) = mpsc::channel();
    thread::spawn(move || {
        let mut buf = [0; 4096];
        while let Ok(len) = retry_interrupted(|| socket.recv(&mut buf)) {
            for line in String::from_utf8_lossy(&buf[..len]).lines() {
                if let Some(pid) = line.strip_prefix("MAINPID=") {
                    let _ = parent_tx.send(read_parent_pid(pid));
                }
                let _ = line_tx.send(line.to_owned());
            }
        }
    });
    let variables = [("NOTIFY_SOCKET", path.to_str().unwrap()), ("WATCHDOG_USEC", "200000")];
    let mut server = start_server(&fixture, &variables);
    let new_process = replace(&server);
    assert_eq!(server.wait_for_exit().code(), Some(0));
    // systemd does not wait for a main process that still had a parent in the service when it was named.
    let parent = parents.recv_timeout(TEST_TIMEOUT).unwrap();
    assert_eq!(parent, read_parent_pid(&new_process.0.to_string()));
    let main_pid = format!("MAINPID={}", new_process.0);
    for expected in ["READY=1", main_pid.as_str(), "FDSTORE=1", "READY=1", "WATCHDOG=1", "WATCHDOG=1"] {
        loop {
            let line = lines.recv_timeout(TEST_TIMEOUT).expect(expected);
            assert!(line != "STOPPING=1" && line != "FDSTOREREMOVE=1", "{line}");
            if line == expected {
                break;
            }
        }
    }
}

#[test]
fn handover_is_rejected_where_the_exit_of_the_old_process_would_end_the_service() {
    let fixture = create_fixture();
    let simple_unit = ["sh", "-c", r#"unset NOTIFY_SOCKET; export SYSTEMD_EXEC_PID=$$; exec "$0" "$@""#];
    let server = ServerProcess::start_with_wrapper(&simple_unit, &fixture.config_path(), &[]);
    assert!(fail_to_replace(&server, &[], EXIT_UNSUPPORTED).contains("Type=notify"));
    assert_eq!(audited_results(&server), [false]);

    let container = ["unshare", "--map-root-user", "--pid", "--kill-child"];
    let trial = Command::new(container[0]).args(&container[1..]).arg("true").output();
    if !trial.is_ok_and(|output| output.status.success()) {
        report_skipped("running the server as PID 1 requires namespaces");
        return;
    }
    let fixture = create_fixture();
    let server = ServerProcess::start_with_wrapper(&container, &fixture.config_path(), &[]);
    assert!(fail_to_replace(&server, &[], EXIT_UNSUPPORTED).contains("PID 1"));
}

#[test]
fn handover_fetches_a_newly_configured_repository_until_a_commit_is_accepted() {
    let fixture = create_fixture();
    let server = start_server(&fixture, &[]);
    fs::create_dir(fixture.path("upstream")).unwrap();
    for name in ["zones", "own.csv", "countries.mmdb"] {
        fs::rename(fixture.path(name), fixture.path(&format!("upstream/{name}"))).unwrap();
    }
    let repository = TestRepository::new(&fixture.path("upstream"));
    let config = fs::read_to_string(fixture.config_path()).unwrap();
    fixture.write_file("steerdns.toml", &format!("{config}\n[git]\nrepository = \"upstream\"\n"));
    assert!(fail_to_replace(&server, &[], 1).contains("cannot fetch the Git repository"));

    let expectations = "upstream/zones/live.example.com.expect.toml";
    fixture.write_file(
        expectations,
        "[[expect]]\nname = \"play\"\nclient = { country = [\"SG\"] }\ngets = [\"fra\"]\n",
    );
    repository.commit_all("fails an expectation");
    assert!(fail_to_replace(&server, &[], 1).contains("cannot activate commit"));

    fs::remove_file(fixture.path(expectations)).unwrap();
    let fixed = repository.commit_all("fixed");
    let _new_process = replace(&server);
    assert_eq!(query_commit(&server), fixed);
}

#[test]
fn sigterm_during_a_handover_waits_for_the_shutdown_delay() {
    let fixture = create_fixture();
    let config = fs::read_to_string(fixture.config_path()).unwrap();
    fixture.write_file("steerdns.toml", &format!("shutdown_delay = \"10m\"\n{config}"));
    let script = r#"#!/bin/sh
printf '\000\000\000\021{"step":"loaded"}' >&0; exec cat >"${0%/*}/received"
"#;
    fixture.write_file("stalls", script);
    fs::set_permissions(fixture.path("stalls"), Permissions::from_mode(0o755)).unwrap();
    let mut server = start_server(&fixture, &[]);
    install_program(&fixture, "stalls");
    thread::scope(|scope| {
        scope.spawn(|| server.run_cli(&["replace"]));
        wait_until_suspended(&fixture);
        server.send_signal("TERM");
    });
    wait_until("the server is not ready", || server.metric("steerdns_ready") == 0.0);
    assert!(!resolve_play(&server, SINGAPORE).is_empty());
    server.send_signal("TERM");
    assert_eq!(server.wait_for_exit().code(), Some(0));
}
