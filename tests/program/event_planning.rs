//! Tests `drill --audience` and `diff --audience` against figures that can be worked out by hand.

use std::fs;
use std::process::Output;

use serde_json::Value;
use tempfile::TempDir;

use crate::support::countries;
use crate::support::server_process::{combined_output, run_steerdns, stdout_text};

const LOAD_KEY: &str = "load = { json = '/sent', rate = true }";
const CDN: &str = "cluster.cdn.target = 'play.cdn.example.net'";

/// Singapore has 40 Gbit/s, of which 36 are usable, and Frankfurt half of that.
fn create_platform(check_keys: &str, more_clusters: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let clusters = format!(
        "cluster.sin = {{ place = 'sin', capacity = '40 Gbit/s', node.a = ['192.0.2.1'] }}\n\
         cluster.fra = {{ place = 'fra', capacity = '20 Gbit/s', node.b = ['192.0.2.2'] }}\n\
         {more_clusters}\n[check.web]\nkind = 'http'\n{check_keys}\n"
    );

    let service_keys = if more_clusters == CDN { "clusters = ['sin', 'fra', 'cdn']" } else { "" };

    fs::create_dir(directory.path().join("zones")).unwrap();
    fs::write(directory.path().join("countries.mmdb"), countries::build_database()).unwrap();
    for (path, text) in [
        (
            "steerdns.toml",
            "listen = ['127.0.0.1:0']\ngeoip = { builtin = 'countries', databases = ['countries.mmdb'] }",
        ),
        ("zones/clusters.toml", &clusters),
        ("zones/example.com.toml", &format!("[service.play]\ncheck = 'web'\n{service_keys}")),
        (
            "zones/example.com.zone",
            "$TTL 1h\n@ SOA ns1 hostmaster 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
        ),
    ] {
        fs::write(directory.path().join(path), text).unwrap();
    }
    directory
}

fn run_drill(platform: &TempDir, flags: &str) -> Output {
    let args = Vec::from_iter(["drill", "--offline"].into_iter().chain(flags.split(' ')));
    run_steerdns(&args, &platform.path().join("steerdns.toml"))
}

fn forecast(platform: &TempDir, flags: &str) -> Value {
    let output = run_drill(platform, &format!("{flags} --format json"));
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", combined_output(&output)))
}

fn assert_within(value: &Value, range: std::ops::RangeInclusive<f64>) {
    assert!(range.contains(&value.as_f64().unwrap()), "{value} is not in {range:?}");
}

#[test]
fn without_load_reports_the_nearest_cluster_limits_the_audience() {
    let platform = create_platform("", "");
    let text = stdout_text(&run_drill(&platform, "--audience SG=18G,DE=4.5G --kill sin"));
    for expected in [
        "18 of 40 Gbit/s",
        "up to 2 times this audience; up to 0.8 times if sin fails",
        "125% OVER CAPACITY",
        "80.0% of the viewers leave",
    ] {
        assert!(text.contains(expected), "{text}");
    }

    let json = forecast(&platform, "--audience SG=18G,DE=4.5G --kill sin");
    assert_within(&json["without_failure"]["headroom"], 1.999..=2.001);
    assert_within(&json["with_failure"]["headroom"], 0.799..=0.801);

    let with_base = forecast(&platform, "--audience SG=18G --peak 25%");
    assert_within(&with_base["without_failure"]["fullest"], 0.749..=0.751);
    assert_within(&with_base["first_full"]["factor"], 1.499..=1.501);
}

#[test]
fn load_balancing_adds_headroom_and_an_unlimited_cdn_does_not() {
    for (more_clusters, is_fitting) in [("", false), (CDN, true)] {
        let platform = create_platform(LOAD_KEY, more_clusters);
        let json = forecast(&platform, "--audience SG=45G --kill sin");
        assert_within(&json["without_failure"]["fullest"], 0.7..=1.0);
        assert_within(&json["without_failure"]["audience"]["moved"], 0.2..=0.45);
        assert_within(&json["without_failure"]["headroom"], 1.049..=1.051);
        assert_within(&json["with_failure"]["headroom"], 0.399..=0.401);

        let gate = run_drill(&platform, "--audience SG=45G --kill sin --fail-if-over-capacity");
        assert_eq!(gate.status.success(), is_fitting, "{}", combined_output(&gate));
    }
}

#[test]
fn load_balancer_fits_the_headroom_but_not_a_fifth_more() {
    let platform = create_platform(
        LOAD_KEY,
        "cluster.iad = { place = 'iad', capacity = '30 Gbit/s', node.c = ['192.0.2.3'] }",
    );
    let scenario = |factor: f64| {
        let flags =
            format!("--audience SG={factor}G,ID={factor}G,TH={factor}G,VN={factor}G,DE={factor}G --kill fra");
        forecast(&platform, &flags)["with_failure"].take()
    };

    let headroom = scenario(1.0)["headroom"].as_f64().unwrap();
    assert_within(&scenario(headroom)["fullest"], 0.85..=1.0);
    assert_within(&scenario(1.2 * headroom)["fullest"], 1.01..=2.0);
}

#[test]
fn worst_failure_leaves_the_least_headroom_even_if_nobody_watches_there() {
    let platform = create_platform(LOAD_KEY, "");
    let json = forecast(&platform, "--audience DE=5G");
    assert_eq!(json["with_failure"]["killed"][0], "sin");
    assert_within(&json["with_failure"]["headroom"], 3.599..=3.601);

    assert_eq!(
        forecast(&platform, "--audience DE=5G --kill sin --kill fra")["with_failure"]["headroom"],
        0.0
    );
}

#[test]
fn errors_name_their_cause() {
    let platform = create_platform("", "");
    let without_capacity = create_platform("", "cluster.iad = { place = 'iad', node.c = ['192.0.2.3'] }");
    for (platform, flags, cause) in [
        (&platform, "--audience XQ=1G", "`XQ`"),
        (&platform, "--audience SG=5000", "as a speed"),
        (&platform, "--audience SG=1G --service video", "`video`"),
        (&without_capacity, "--audience SG=1G", "`iad` has no capacity"),
    ] {
        let output = run_drill(platform, flags);
        assert!(!output.status.success() && combined_output(&output).contains(cause), "{output:?}");
    }
}

#[test]
fn diff_fails_if_the_audience_no_longer_fits() {
    let small = create_platform("", "");
    let large =
        create_platform("", "cluster.lhr = { place = 'lhr', capacity = '1 Gbit/s', node.c = ['192.0.2.3'] }");
    for (old, new, is_broken) in [(&small, &large, true), (&large, &small, false)] {
        let [old, new] = [old, new].map(|platform| platform.path().to_str().unwrap());
        let output =
            run_steerdns(&["diff", old, new, "--audience", "GB=9G"], &small.path().join("steerdns.toml"));
        let text = combined_output(&output);
        assert!(text.contains("New version. Headroom"), "{text}");
        assert_eq!(text.contains("the audience no longer fits"), is_broken, "{text}");
    }
}
