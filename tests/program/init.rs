//! Tests `steerdns init`: the generated configuration passes `check --strict` and serves queries, and
//! existing files are never lost.

use std::fs::{self, File};
use std::io::Write;
use std::net::IpAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::support::dns_client::TestQuery;
use crate::support::mock_webhook::MockWebhook;
use crate::support::server_process::{ServerProcess, run_steerdns, without_age_note};

const ZONE_FLAG: &str = "--zone live.example.com";

/// Runs `init` in `directory`. Returns the exit code, and stderr followed by stdout.
fn run_init_with_stdin(directory: &Path, flags: &str, stdin: Stdio) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_steerdns"));
    let output = command
        .arg("init")
        .args(flags.split_whitespace())
        .current_dir(directory)
        .stdin(stdin)
        .output()
        .unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stderr, output.stdout].concat()).unwrap())
}

fn run_init(directory: &Path, flags: &str) -> (i32, String) {
    run_init_with_stdin(directory, flags, Stdio::null())
}

/// Runs `init` on a pseudo-terminal, with `keys` as the typed input.
fn run_init_interactive(directory: &Path, keys: &str) -> (i32, String) {
    let terminal = nix::pty::openpty(None, None).unwrap();
    let mut keyboard = File::from(terminal.master);
    keyboard.write_all(keys.as_bytes()).unwrap();
    run_init_with_stdin(directory, "", terminal.slave.into())
}

fn read_file(directory: &Path, path: &str) -> String {
    fs::read_to_string(directory.join(path)).unwrap()
}

/// Runs `check --strict`, asserts success, and returns its diagnostics.
fn check_diagnostics(directory: &Path) -> Vec<String> {
    let check = run_steerdns(&["check", "--strict", "--format", "short"], &directory.join("steerdns.toml"));
    let output = String::from_utf8(check.stdout).unwrap();
    assert!(check.status.success(), "{output}");
    without_age_note(&output).map(String::from).collect()
}

fn assert_check_is_clean(directory: &Path) {
    assert_eq!(check_diagnostics(directory), [""; 0]);
}

#[test]
fn public_listener_gets_files_whose_placeholders_fail_a_strict_check() {
    let dir = tempfile::tempdir().unwrap();
    let (code, output) =
        run_init(dir.path(), &format!("{ZONE_FLAG} --listen 0.0.0.0:53 --cluster sin=192.0.2.1"));
    assert!(code == 0 && output.contains("has the placeholder address"), "{output}");

    let check = run_steerdns(&["check", "--strict"], &dir.path().join("steerdns.toml"));
    assert_eq!(check.status.code(), Some(1));
}

#[test]
fn each_us_coast_and_a_public_resolver_in_asia_get_their_nearest_cluster() {
    let (dir, node) = (tempfile::tempdir().unwrap(), MockWebhook::start(&[]));
    let probe = node.address;
    let clusters = format!(
        "--cluster iad=192.0.2.1@{probe} --cluster sjc=192.0.2.2@{probe} --cluster sin=192.0.2.3@{probe}"
    );
    let (code, output) =
        run_init(dir.path(), &format!("{ZONE_FLAG} --listen 127.0.0.1:0 --admin 127.0.0.1:0 {clusters}"));
    assert_eq!(code, 0, "{output}");
    let server = ServerProcess::start(&dir.path().join("steerdns.toml"));
    let east = ["128.59.0.0/24", "128.103.0.0/24", "128.112.0.0/24", "2607:f470::/56"];
    let west = ["128.32.0.0/24", "128.95.0.0/24", "171.64.0.0/24", "2607:f140::/56"];
    let google_dns_in_singapore = ["172.253.211.0/24", "2404:6800:4003:c00::/56"];
    for (number, subnets) in (1..).zip([&east[..], &west, &google_dns_in_singapore]) {
        for subnet in subnets {
            let answer = server.query(&TestQuery::new("play.live.example.com.", "A").with_subnet(subnet));
            assert_eq!(answer.addresses(), [IpAddr::from([192, 0, 2, number])], "{subnet}");
        }
    }
}

#[test]
fn five_cities_from_flags_serve_each_client_from_the_nearest() {
    let (dir, node) = (tempfile::tempdir().unwrap(), MockWebhook::start(&[]));
    let probe = node.address;
    let cities = [
        ("Mumbai", "117.192.0.0/24"),
        ("gru1", "177.32.10.0/24"),
        ("上海", "113.108.0.0/24"),
        ("ap-southeast-2", "1.129.9.0/24"),
        ("hq", "91.198.174.0/24"),
    ];
    let clusters =
        (1..).zip(cities).map(|(number, (name, _))| format!(" --cluster {name}=192.0.2.{number}@{probe}"));
    let flags = format!(
        "{ZONE_FLAG} --listen 127.0.0.1:0 --admin 127.0.0.1:0 --place hq=48.14,11.58{}",
        clusters.collect::<String>()
    );
    let (code, output) = run_init(dir.path(), &flags);
    assert_eq!(code, 0, "{output}");
    assert!(
        output.contains("The addresses are placeholders")
            && output.ends_with("  ns2.live.example.com.  A     203.0.113.53\n"),
        "{output}"
    );
    assert_eq!(read_file(dir.path(), ".gitignore"), "/state/\n");
    assert_check_is_clean(dir.path());
    let server = ServerProcess::start(&dir.path().join("steerdns.toml"));
    for (number, (name, viewer)) in (1..).zip(cities) {
        let answer = server.query(&TestQuery::new("play.live.example.com.", "A").with_subnet(viewer));
        assert_eq!(answer.addresses(), [IpAddr::from([192, 0, 2, number])], "{name}");
    }
}

#[test]
fn every_kind_of_check_and_nameserver_passes_with_chinese_comments_too() {
    let dir = tempfile::tempdir().unwrap();
    let services =
        "@=tls a=http b=https:8443/ok?x=\"1\" c=hls:443/a.m3u8 d=flv/a.flv e=rtmp f=rtmps g=srt:9000";
    let services: String = services.split(' ').map(|service| format!(" --service {service}")).collect();
    let flags = format!(
        "--lang zh --into new --zone 直播.Example.COM. --cluster sjo=192.0.2.1+2001:db8::1@127.0.0.1 --cluster can=192.0.2.2 \
         --cluster can=192.0.2.3 --nameserver 192.0.2.53+2001:db8::53,ns.example.net{services}"
    );
    let (code, output) = run_init(dir.path(), &flags);
    assert_eq!(code, 0, "{output}");
    let output = output.split_whitespace().collect::<Vec<_>>().join(" ");
    let zone = "xn--z6ut02b.example.com.";
    let delegation = format!(
        "{zone} NS ns1.{zone} {zone} NS ns.example.net. ns1.{zone} A 192.0.2.53 ns1.{zone} AAAA 2001:db8::53"
    );
    assert!(
        output.ends_with(&format!("ask the operator of example.com to add these records: {delegation}")),
        "{output}"
    );
    let new = dir.path().join("new");
    assert_eq!(check_diagnostics(&new), [""; 0]);
    let clusters = read_file(&new, "zones/clusters.toml");
    for part in
        ["# 广州；", "can-2 = [\"192.0.2.3\"]", "place = \"San José, CR\"", "path = \"/ok?x=\\\"1\\\"\""]
    {
        assert!(clusters.contains(part), "{part}: {clusters}");
    }
}

#[test]
fn comment_on_roles_shows_settings_that_pass_the_check() {
    for language in ["en", "zh"] {
        let dir = tempfile::tempdir().unwrap();
        let flags = "--cluster sin=192.0.2.11,192.0.2.12 --service play=http,ingest=rtmp";
        let (code, output) = run_init(dir.path(), &format!("{ZONE_FLAG} --lang {language} {flags}"));
        assert_eq!(code, 0, "{output}");

        let clusters = read_file(dir.path(), "zones/clusters.toml");
        let examples: Vec<&str> = clusters.split('`').skip(1).step_by(2).take(3).collect();
        let [cluster_roles, service_role, node] = examples[..] else { panic!("{clusters}") };

        let clusters = clusters
            .replace("[cluster.sin]\n", &format!("[cluster.sin]\n{cluster_roles}\n"))
            .replace("sin-2 = [\"192.0.2.12\"]", &format!("sin-2 = {node}"));
        let services = read_file(dir.path(), "zones/live.example.com.toml")
            .replace("check = \"play\"", &format!("check = \"play\"\n{service_role}"))
            .replace("check = \"ingest\"", "check = \"ingest\"\nrole = \"ingest\"");
        fs::write(dir.path().join("zones/clusters.toml"), clusters).unwrap();
        fs::write(dir.path().join("zones/live.example.com.toml"), services).unwrap();
        assert_check_is_clean(dir.path());
    }
}

#[test]
fn services_share_a_check_only_if_it_is_equal() {
    let dir = tempfile::tempdir().unwrap();
    let flags = "--cluster sin=192.0.2.1 --service a=tcp:9000,b=tcp:9001,c=tcp:9000,d=http,e=http";
    let (code, output) = run_init(dir.path(), &format!("{ZONE_FLAG} {flags}"));
    assert_eq!(code, 0, "{output}");

    let services = read_file(dir.path(), "zones/live.example.com.toml");
    let checks: Vec<&str> = services.lines().filter_map(|line| line.strip_prefix("check = ")).collect();
    assert_eq!(checks.join(" ").replace('"', ""), "a b a d e", "HTTP checks differ in their host");
    assert_eq!(read_file(dir.path(), "zones/clusters.toml").matches("[check.").count(), 4);
    check_diagnostics(dir.path());
}

#[test]
fn joining_a_fleet_adds_no_finding() {
    let dir = tempfile::tempdir().unwrap();
    let (code, output) = run_init(dir.path(), &format!("{ZONE_FLAG} --cluster sin=192.0.2.1"));
    assert_eq!(code, 0, "{output}");
    assert_check_is_clean(dir.path());
    let fleet = "[fleet]\nname = \"ns1\"\nlisten = \"127.0.0.1:7946\"\npeers = [\"127.0.0.2:7946\"]\n";
    fs::write(dir.path().join("steerdns.toml"), read_file(dir.path(), "steerdns.toml") + fleet).unwrap();
    assert_eq!(check_diagnostics(dir.path()), [""; 0]);
}

#[test]
fn hls_viewers_spread_over_nodes_that_must_share_a_packager() {
    for (flags, needs_recipe) in [
        ("--cluster sin=192.0.2.1+2001:db8::1,192.0.2.2+2001:db8::2 --service play=hls/a.m3u8", true),
        ("--cluster sin=192.0.2.1+2001:db8::1 --service play=hls/a.m3u8", false),
        ("--cluster sin=192.0.2.1+2001:db8::1 --cluster fra=192.0.2.2 --service play=hls/a.m3u8", false),
        ("--cluster sin=2001:db8::1 --cluster fra=192.0.2.2 --service play=hls/a.m3u8", true),
        ("--cluster sin=192.0.2.1,192.0.2.2 --service ingest=rtmp", false),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let (code, output) = run_init(dir.path(), &format!("{ZONE_FLAG} {flags}"));
        assert_eq!((code, output.contains("hls-cache.conf")), (0, needs_recipe), "{output}");
        assert_eq!(check_diagnostics(dir.path()), [""; 0]);

        let services = read_file(dir.path(), "zones/live.example.com.toml");
        assert!(!["answers =", "sticky"].iter().any(|key| services.contains(key)), "{services}");
        let is_uneven = flags.contains("+2001:db8::1 --cluster fra");
        assert_eq!(services.contains("ipv6 = \"off"), is_uneven, "{services}");
    }
}

#[test]
fn the_port_selects_a_check_that_accepts_client_errors_unless_a_path_is_given() {
    let any_status = "expect = { status = \"200-499\" }";
    let cases: [(&str, &str, &[&str]); 9] = [
        ("", "http", &["port = 80", any_status]),
        ("@10.0.0.1:443", "https", &["port = 443", any_status]),
        ("@10.0.0.1:443 --service a=http", "http", &["port = 80", any_status]),
        (" --service a=:8443", "https", &["port = 8443", any_status]),
        (" --service a=1935", "rtmp", &["port = 1935", "connect = false"]),
        (" --service a=rtmps", "rtmps", &["port = 443", "connect = false"]),
        (" --service a=443/ok", "https", &["port = 443", "path = \"/ok\""]),
        (" --service a=9000/ok", "http", &["port = 9000", "path = \"/ok\""]),
        (" --service a=9000", "tcp", &["port = 9000"]),
    ];
    let run = |(flags, kind, keys): (&str, &str, &[&str])| {
        let dir = tempfile::tempdir().unwrap();
        let (code, output) = run_init(dir.path(), &format!("{ZONE_FLAG} --cluster sin=192.0.2.1{flags}"));
        assert_eq!((code, output.contains("cannot detect a hung server")), (0, kind == "tcp"), "{output}");
        let clusters = read_file(dir.path(), "zones/clusters.toml");
        let check = clusters.lines().skip_while(|line| !line.starts_with("[check.")).skip(1);
        let check = check.take_while(|line| !line.is_empty()).filter(|line| !line.starts_with("host"));
        let check: Vec<_> = check.map(|line| line.split('#').next().unwrap().trim()).collect();
        assert_eq!((check[0], &check[1..]), (&*format!("kind = \"{kind}\""), keys), "{flags}");
    };
    std::thread::scope(|scope| cases.into_iter().for_each(|case| _ = scope.spawn(move || run(case))));
}

#[test]
fn interactive_init_prompts_again_after_invalid_input() {
    let dir = tempfile::tempdir().unwrap();
    let (code, output) = run_init_interactive(dir.path(), "live.example.com\nMumbai\n\x04");
    assert!(code == 1 && output.contains("no files were written"), "{output}");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);

    let keys = "http://live\nlive.example.com\n\nSão Paulo\n192.0.2.1 192.0.2.2\ngru\nhq\nMunik\nMunich\n192.0.2\n192.0.2.3\n\n\
                \nhttp/healthz\n192.0.2.53, 198.51.100.53\n";
    let (code, output) = run_init_interactive(dir.path(), keys);
    assert_eq!(code, 0, "{output}");
    for part in [
        "invalid domain name",
        "at least one cluster",
        "cluster `gru` already exists",
        "did you mean `Munich`",
        "invalid IP address `192.0.2`",
    ] {
        assert!(output.contains(part), "{part}: {output}");
    }
    assert!(
        output.contains("gru  São Paulo (BR)  2 nodes") && output.ends_with("198.51.100.53\n"),
        "{output}"
    );
    assert!(read_file(dir.path(), "zones/clusters.toml").contains("path = \"/healthz\""));
    assert_check_is_clean(dir.path());

    let (code, output) = run_init_interactive(dir.path(), "\x04");
    assert!(
        code == 1 && output.starts_with("steerdns: `steerdns.toml` and"),
        "fails before the first prompt: {output}"
    );
}

#[test]
fn interactive_init_lists_the_candidates_for_an_ambiguous_city() {
    let dir = tempfile::tempdir().unwrap();
    let keys = "live.example.com\nSan Jose\n3\n2\n192.0.2.1\n\nplay,ingest=rtmp\nhttp/healthz\n\n";
    let (code, output) = run_init_interactive(dir.path(), keys);
    assert_eq!(code, 0, "{output}");
    for part in ["1) San Francisco (US)", "san-jose  San José (CR)", "http:80/healthz", "rtmp:1935"] {
        assert!(output.contains(part), "{part}: {output}");
    }
}

#[test]
fn google_regions_and_a_list_of_services_are_written_as_meant() {
    let dir = tempfile::tempdir().unwrap();
    let flags = "--zone 直播。example.com --cluster us-west1=192.0.2.1 --cluster us-west2=192.0.2.2 \
                 --cluster us-central1=192.0.2.3 --service play=http/healthz,ingest=rtmp";
    let (code, output) = run_init(dir.path(), flags);
    assert!(code == 0 && output.contains("ingest.xn--z6ut02b.example.com"), "{output}");
    let clusters = read_file(dir.path(), "zones/clusters.toml");
    for part in [
        "[cluster.us-west1]\nplace = \"Portland, Oregon\"",
        "[cluster.us-west2]\nplace = \"Los Angeles\"",
        "[cluster.us-central1]\nplace = \"Council Bluffs\"",
        "path = \"/healthz\"",
    ] {
        assert!(clusters.contains(part), "{part}: {clusters}");
    }
    assert_check_is_clean(dir.path());
}

#[test]
fn existing_files_are_replaced_only_with_force_and_are_backed_up() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, flags) = (dir.path(), format!("{ZONE_FLAG} --cluster sin=192.0.2.11"));
    fs::create_dir(dir.join("zones")).unwrap();
    for path in ["zones/live.example.com.zone", "zones/live.example.com.zone.bak", ".gitignore"] {
        fs::write(dir.join(path), path).unwrap();
    }
    let (code, output) = run_init(dir, &flags);
    assert!(code == 1 && output.contains("`zones/live.example.com.zone` would be overwritten"), "{output}");
    assert!(!dir.join("steerdns.toml").exists());

    let (code, output) = run_init(dir, &format!("{flags} --force"));
    assert!(code == 0 && output.contains("saved as zones/live.example.com.zone.2.bak"), "{output}");
    assert!(output.contains("add `/state/` to .gitignore"), "{output}");
    assert_eq!(read_file(dir, "zones/live.example.com.zone.2.bak"), "zones/live.example.com.zone");
    assert_eq!(read_file(dir, "zones/live.example.com.zone.bak"), "zones/live.example.com.zone.bak");
    assert_eq!(read_file(dir, ".gitignore"), ".gitignore");
    assert_check_is_clean(dir);

    let (code, output) =
        run_init(dir, "--zone tv.example.com --cluster sin=192.0.2.11 --service watch --force");
    assert!(
        code == 1 && output.contains("move the existing zone files"),
        "the other zone's health check would be removed: {output}"
    );
    assert_check_is_clean(dir);
}

#[test]
fn invalid_flags_are_reported_with_a_hint_and_nothing_is_written() {
    let dir = tempfile::tempdir().unwrap();
    for (flags, status, part) in [
        ("", 2, "--zone and --cluster are required"),
        ("--cluster hq=192.0.2.1", 2, "add `--place hq=CITY`"),
        ("--cluster Mumbay=192.0.2.1", 2, "did you mean `Mumbai`"),
        ("--cluster 圣何塞=192.0.2.1", 2, "`圣何塞, US`"),
        ("--cluster sin=192.0.2.1 --service a=http/ok,b=9000", 2, "repeat `--service`"),
        ("--cluster sin", 2, "expected NAME=NODES"),
        ("--cluster sin=", 2, "at least one node"),
        ("--cluster sin=192.0.2.1:80", 2, "use `192.0.2.1`"),
        ("--cluster sin=127.0.0.1", 2, "`192.0.2.11@127.0.0.1:8011`"),
        ("--cluster sin=192.0.2.1 --place sim=Paris", 2, "--place sim: unknown cluster"),
        ("--cluster sin=192.0.2.1 --place sin=103.82,1.35", 2, "latitude first, as in `1.35,103.82`"),
        ("--cluster sin=192.0.2.1 --service play=hls", 2, "require the path of a stream"),
        ("--cluster sin=192.0.2.1 --service play=srt", 2, "requires a port"),
        ("--cluster sin=192.0.2.1 --nameserver ns1.live.example.com", 2, "specify its IP address"),
        ("--cluster sin=192.0.2.1 --cluster fra=192.0.2.1", 1, "already used by node `sin-1`"),
    ] {
        let (code, output) = run_init(dir.path(), &format!("{ZONE_FLAG} {flags}"));
        assert!(code == status && output.contains(part), "{flags}: {code} {output}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "{flags}");
    }
}

#[test]
fn service_that_repeats_the_first_label_of_its_zone_gets_a_hint() {
    for (zone, service, has_hint) in [
        ("Play.example.com", "play", true),
        ("play.example.com", "@", false),
        ("live.example.com", "play", false),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_steerdns"));
        command.args(["init", "--zone", zone, "--service", service, "--cluster", "sin=192.0.2.11"]);
        let output = command.current_dir(&directory).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && text.contains("`--service @`") == has_hint, "{text}");
    }
}
