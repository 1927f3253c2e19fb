//! Tests ICMP probes in dedicated network namespaces: with and without permission to send echo requests, and
//! with a firewall that drops them.

use crate::support::{current_test_name, report_missing};
use std::net::SocketAddr;
use std::process::Command;

use steerdns_core::health::check::{CheckKind, IcmpCheck, IcmpLossLimit};
use steerdns_io::probe::TargetProbeState;
use steerdns_io::probe::check_state::SharedCheckState;

use crate::support::probing::{
    LONG_TIMEOUT, SHORT_TIMEOUT, probe_spec, probe_with_details, probe_with_state,
};
use crate::support::programs::are_installed;

/// The environment variable that marks a test inside its namespace.
const IN_NAMESPACE_VAR: &str = "STEERDNS_WITHIN";
const V4: &str = "127.0.0.1:0";
const V6: &str = "[::1]:0";

fn icmp_check() -> CheckKind {
    CheckKind::Icmp(IcmpCheck { loss: None })
}

fn parse_addr(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

/// Returns `true` if the process is already inside the test's namespace. Otherwise reruns the test in a new
/// namespace with loopback and returns `false`. There, the group range `ping_groups` may use unprivileged
/// ICMP sockets, and CAP_NET_RAW is dropped unless `has_net_raw` is set.
fn enter_test_namespace(ping_groups: &str, has_net_raw: bool) -> bool {
    if std::env::var_os(IN_NAMESPACE_VAR).is_some() {
        return true;
    }
    let status = Command::new("unshare").args(["-n", "true"]).status();
    if !status.is_ok_and(|status| status.success()) || !are_installed(&["/usr/sbin/nft"]) {
        report_missing("nftables or support for network namespaces");
        return false;
    }
    let test = current_test_name();
    let script = format!(
        "ip link set lo up && echo '{ping_groups}' >/proc/sys/net/ipv4/ping_group_range && \
         exec {} \"$0\" --exact {test} --nocapture",
        if has_net_raw { "" } else { "setpriv --bounding-set=-net_raw --inh-caps=-net_raw" }
    );
    let test_binary = std::env::current_exe().unwrap();
    let output = Command::new("unshare")
        .args(["-n", "sh", "-c", &script])
        .arg(test_binary)
        .env(IN_NAMESPACE_VAR, "1")
        .output();
    let output = output.unwrap();
    let text =
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
    false
}

/// Drops incoming packets that match the nftables `rule`, replacing any earlier rule.
fn drop_packets(rule: &str) {
    let rules = format!(
        "add table inet lossy; flush table inet lossy; add chain inet lossy in {{ type filter hook input priority 0; }}; \
         add rule inet lossy in {rule} drop"
    );
    assert!(Command::new("nft").arg(rules).status().unwrap().success());
}

#[tokio::test]
async fn echo_succeeds_over_a_raw_socket() {
    if enter_test_namespace("1 0", true) {
        assert_eq!(probe_with_details(icmp_check(), parse_addr(V4), LONG_TIMEOUT).await.0, "succeeded");
        assert_eq!(probe_with_details(icmp_check(), parse_addr(V6), LONG_TIMEOUT).await.0, "succeeded");
    }
}

#[tokio::test]
async fn echo_succeeds_over_an_unprivileged_socket() {
    if enter_test_namespace("0 2147483647", false) {
        assert_eq!(probe_with_details(icmp_check(), parse_addr(V4), LONG_TIMEOUT).await.0, "succeeded");
        assert_eq!(probe_with_details(icmp_check(), parse_addr(V6), LONG_TIMEOUT).await.0, "succeeded");
    }
}

#[tokio::test]
async fn missing_icmp_permission_is_a_local_error() {
    if enter_test_namespace("1 0", false) {
        for addr in [V4, V6] {
            let result = probe_with_details(icmp_check(), parse_addr(addr), LONG_TIMEOUT).await.0;
            assert!(result.starts_with("Local(\"no permission to open an ICMP socket"), "{result}");
        }
    }
}

#[tokio::test]
async fn lost_echo_on_a_shared_socket_fails_only_its_own_target() {
    if !enter_test_namespace("1 0", true) {
        return;
    }
    drop_packets("ip daddr 127.0.0.13 icmp type echo-request");
    let first = probe_spec(icmp_check(), parse_addr(V4));
    let prepared = std::sync::Arc::new(SharedCheckState::new(&first.check));
    let mut probes = tokio::task::JoinSet::new();
    for host in 1..=60 {
        let prepared = prepared.clone();
        probes.spawn(async move {
            let spec = probe_spec(icmp_check(), SocketAddr::from(([127, 0, 0, host], 0)));
            let timeout = if host == 13 { SHORT_TIMEOUT } else { LONG_TIMEOUT };
            (host, probe_with_state(&spec, &prepared, &TargetProbeState::default(), timeout).await.0)
        });
    }
    for (host, result) in probes.join_all().await {
        let expected = if host == 13 { "echo: no response within 400 ms" } else { "succeeded" };
        assert_eq!(result, expected, "{host}");
    }
}

#[tokio::test]
async fn answered_echo_fails_while_loss_exceeds_the_limit() {
    if !enter_test_namespace("1 0", true) {
        return;
    }
    let spec = probe_spec(
        CheckKind::Icmp(IcmpCheck { loss: Some(IcmpLossLimit { max: 0.2, window: 10 }) }),
        parse_addr(V4),
    );
    let (prepared, memory) = (SharedCheckState::new(&spec.check), TargetProbeState::default());
    let probe = |timeout| probe_with_state(&spec, &prepared, &memory, timeout);
    for _ in 0..7 {
        assert_eq!(probe(LONG_TIMEOUT).await.0, "succeeded");
    }
    drop_packets("icmp type echo-request");
    for _ in 0..3 {
        assert_eq!(probe(SHORT_TIMEOUT).await.0, "echo: no response within 400 ms");
    }
    drop_packets("ip daddr 127.0.0.2");
    for _ in 0..7 {
        assert_eq!(probe(LONG_TIMEOUT).await.0, "echo: 30% packet loss over the last 10 probes");
    }
    assert_eq!(probe(LONG_TIMEOUT).await.0, "succeeded", "the first loss has left the window");
}

#[tokio::test]
async fn canceled_echo_counts_as_lost() {
    if !enter_test_namespace("1 0", true) {
        return;
    }
    let spec = probe_spec(
        CheckKind::Icmp(IcmpCheck { loss: Some(IcmpLossLimit { max: 0.2, window: 5 }) }),
        parse_addr(V4),
    );
    let (prepared, memory) = (SharedCheckState::new(&spec.check), TargetProbeState::default());
    drop_packets("icmp type echo-request");
    for _ in 0..4 {
        let canceled = probe_with_state(&spec, &prepared, &memory, LONG_TIMEOUT);
        assert!(tokio::time::timeout(SHORT_TIMEOUT / 4, canceled).await.is_err());
    }
    drop_packets("ip daddr 127.0.0.2");
    assert_eq!(
        probe_with_state(&spec, &prepared, &memory, LONG_TIMEOUT).await.0,
        "echo: 80% packet loss over the last 5 probes"
    );
}
