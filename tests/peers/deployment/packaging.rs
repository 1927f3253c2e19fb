//! Validates the shipped packaging files with systemd, kustomize, the Kubernetes schemas and a Kubernetes API
//! server.

use std::fs;
use std::process::Command;

use crate::support::programs::{CONDA_BIN_DIR, are_installed, assert_succeeds, find_conda_programs};

const PACKAGING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging");
/// The manifest validator that `./check peers --install` installs.
const KUBERNETES_VALIDATE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/target/peers/python/bin/kubernetes-validate");

#[test]
fn systemd_accepts_the_unit_and_rates_it_as_hardened() {
    if !are_installed(&["/usr/bin/systemd-analyze"]) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let unit = directory.path().join("steerdns.service");
    let text = fs::read_to_string(format!("{PACKAGING}/debian/steerdns.service")).unwrap();
    // The program and its manual are not installed on this machine.
    let text = text.replace("/usr/bin/steerdns", "/bin/true").replace("Documentation=", "# ");
    fs::write(&unit, text).unwrap();
    let analyze = |args: &[&str]| {
        let output = Command::new("systemd-analyze").args(args).arg(&unit).output().unwrap();
        let report = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
        (output.status.success(), report)
    };
    let (_, report) = analyze(&["verify"]);
    let warnings: Vec<_> = report
        .lines()
        .filter(|line| line.contains("steerdns.service"))
        .filter(|line| !["notify-reload", "ReloadSignal"].iter().any(|newer| line.contains(newer)))
        .collect();
    assert!(warnings.is_empty(), "{warnings:#?}");
    // The exposure score ranges from 0 (safe) to 100; most services score 96.
    let (is_hardened, report) = analyze(&["security", "--offline=yes", "--threshold=20", "--no-pager"]);
    assert!(is_hardened, "{report}");
}

#[test]
fn systemd_accepts_the_units_of_the_rtt_job() {
    if !are_installed(&["/usr/bin/systemd-analyze"]) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let mut analyze = Command::new("systemd-analyze");
    analyze.arg("verify");
    for name in ["steerdns-rtt.service", "steerdns-rtt.timer"] {
        let unit = directory.path().join(name);
        let text = fs::read_to_string(format!("{PACKAGING}/rtt/{name}")).unwrap();
        fs::write(&unit, text.replace("/usr/bin/", &format!("{PACKAGING}/rtt/"))).unwrap();
        analyze.arg(unit);
    }

    // An unknown key is only a warning.
    let output = analyze.output().unwrap();
    let report = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && !report.contains("steerdns-rtt"), "{report}");
}

#[test]
fn manifests_match_the_kubernetes_schemas() {
    if !are_installed(&[KUBERNETES_VALIDATE]) {
        return;
    }
    let manifests = [
        "load-balancer/namespace",
        "load-balancer/daemonset",
        "load-balancer/service",
        "fleet/statefulset",
        "fleet/peers-service",
        "fleet/disruption-budget",
    ]
    .map(|name| format!("{PACKAGING}/kubernetes/{name}.yaml"));
    let output = Command::new(KUBERNETES_VALIDATE).arg("--strict").args(manifests).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

#[test]
fn kustomize_renders_valid_manifests_for_each_variant() {
    let Some([kustomize]) = find_conda_programs(["kustomize"]) else { return };
    if !are_installed(&[KUBERNETES_VALIDATE]) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let variants = ["load-balancer", "host-network", "fleet"];
    let entries = fs::read_dir(format!("{PACKAGING}/kubernetes")).unwrap();
    assert_eq!(entries.filter(|entry| entry.as_ref().unwrap().path().is_dir()).count(), variants.len());
    let paths = variants.map(|variant| directory.path().join(format!("{variant}.yaml")));
    let [balanced, on_hosts, fleet] = variants.map(|variant| {
        assert_succeeds(
            Command::new(&kustomize).args(["build", &format!("{PACKAGING}/kubernetes/{variant}")]),
        )
    });
    fs::write(&paths[0], &balanced).unwrap();
    fs::write(&paths[1], &on_hosts).unwrap();
    fs::write(&paths[2], &fleet).unwrap();
    assert_succeeds(Command::new(KUBERNETES_VALIDATE).arg("--strict").args(paths));
    for only_fleet in [
        "kind: StatefulSet",
        "kind: PodDisruptionBudget",
        "podManagementPolicy: Parallel",
        "publishNotReadyAddresses: true",
        "ca_key_file",
    ] {
        assert!(fleet.contains(only_fleet) && !balanced.contains(only_fleet), "{only_fleet}");
    }
    for inherited in ["externalTrafficPolicy: Local", "enforce: restricted", "live.example.com.zone"] {
        assert!(fleet.contains(inherited), "{inherited}");
    }
    assert!(fleet.contains("dnsPolicy: ClusterFirst\n") && balanced.contains("dnsPolicy: ClusterFirst\n"));
    assert!(on_hosts.contains("dnsPolicy: ClusterFirstWithHostNet\n"));
    assert!(!fleet.contains("kind: DaemonSet") && !fleet.contains("emptyDir"));
    for only_balanced in
        ["externalTrafficPolicy: Local", "enforce: restricted", "runAsNonRoot: true", "0.0.0.0:5300"]
    {
        assert!(balanced.contains(only_balanced) && !on_hosts.contains(only_balanced), "{only_balanced}");
    }
    // Without the selector, an upgrade would open port 53 on every node.
    for only_on_hosts in ["hostNetwork: true", "nodeSelector:\n        steerdns: \"\"\n", "NET_BIND_SERVICE"]
    {
        assert!(on_hosts.contains(only_on_hosts) && !balanced.contains(only_on_hosts), "{only_on_hosts}");
    }
    let readme = include_str!("../../../packaging/kubernetes/README.md");
    assert!(readme.contains("```sh\nkubectl label node ns1 ns2 steerdns=\n"));
}

/// `./check peers --install` omits this test's programs, since they take 700 MB. To install them, run
/// `micromamba install --prefix "$PWD/target/peers/conda" --channel conda-forge etcd kubernetes-server
/// kubernetes-client`.
#[test]
fn api_server_creates_pods_from_the_documented_commands() {
    if find_conda_programs(["etcd", "kube-apiserver", "kube-controller-manager", "kubectl"]).is_some() {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/peers/deployment/api_server.py");
        assert_succeeds(Command::new("python3").args([script, CONDA_BIN_DIR]));
    }
}
