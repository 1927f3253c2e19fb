//! Runs the pods of packaging/kubernetes/fleet as processes on loopback, with the arguments, configuration
//! and volumes from the manifests. Only paths, addresses and the shutdown delay are replaced.

use std::fs::{self, Permissions};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::thread;

use serde_json::Value;
use tempfile::TempDir;

use crate::support::dns_client::TestQuery;
use crate::support::fixture::{fetch_status, resolve_play};
use crate::support::ports::free_port;
use crate::support::server_process::{
    ServerProcess, TEST_TIMEOUT, run_steerdns, wait_until, wait_until_with_details,
};

const MANIFESTS_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/kubernetes");
/// The variable that the kubelet sets in every container. Nothing connects to the address.
const KUBERNETES_ENV: (&str, &str) = ("KUBERNETES_SERVICE_HOST", "127.0.0.1");
/// A client network that is closest to the example's cluster `sin`.
const MALAYSIA: &str = "175.139.142.0/24";
/// The address of the cluster `fra`. It replaces the example's documentation address, because destructive
/// changes to the unmodified example are not held back.
const FRANKFURT_NODE: [&str; 1] = ["198.18.0.11"];
const SIGNED: &str = "[dnssec]\nsign = true\nparent = ['127.0.0.1:9']\n";

/// The pods of the StatefulSet. Each has a directory that stands for the root of its file system.
struct StatefulSetPods {
    directory: TempDir,
    manifest: String,
    ca_key: String,
    fleet_addrs: Vec<SocketAddr>,
    /// The resolver that reports that the parent zone has no DS record.
    resolver: SocketAddr,
    /// Text to append to the zone's TOML file.
    zone_settings: &'static str,
}

impl StatefulSetPods {
    /// Reads the StatefulSet and creates the fleet's CA key. `zone_settings` is appended to the example
    /// zone's TOML file.
    fn new(zone_settings: &'static str) -> StatefulSetPods {
        let manifest = read_manifest("fleet/statefulset.yaml");
        let replicas: usize = yaml_value(&manifest, "replicas").parse().unwrap();
        StatefulSetPods {
            directory: tempfile::tempdir().unwrap(),
            ca_key: rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem(),
            fleet_addrs: (0..replicas).map(|_| free_port()).collect(),
            resolver: start_empty_resolver(),
            manifest,
            zone_settings,
        }
    }

    /// Returns the hostname that Kubernetes gives the pod with this ordinal.
    fn hostname(&self, ordinal: usize) -> String {
        format!("{}-{ordinal}", yaml_value(&self.manifest, "name"))
    }

    /// Returns where the absolute `path` inside a pod is on this machine.
    fn local_path(&self, ordinal: usize, path: &str) -> PathBuf {
        self.directory.path().join(format!("{ordinal}{path}"))
    }

    /// Returns the directory at which a pod mounts the named volume.
    fn mount_path(&self, ordinal: usize, volume: &str) -> PathBuf {
        let mounts = self.manifest.split_once("volumeMounts:").unwrap().1;
        let mount = mounts.split_once(&format!("- name: {volume}\n")).unwrap().1;
        self.local_path(ordinal, yaml_value(mount, "mountPath"))
    }

    /// Writes a pod's ConfigMap and Secret volumes, and creates its state volume if that does not exist.
    /// Returns the path of steerdns.toml from the container's arguments.
    fn mount_volumes(&self, ordinal: usize) -> PathBuf {
        let admin = free_port().to_string();
        let root = self.local_path(ordinal, "/");
        let mut config = read_manifest("fleet/steerdns.toml")
            .replace("= \"/", &format!("= \"{}", root.display()))
            .replace("0.0.0.0:5300", "127.0.0.1:0")
            .replace("0.0.0.0:9353", &admin)
            .replace("0.0.0.0:7946", &self.fleet_addrs[ordinal].to_string())
            .replace("shutdown_delay = \"15s\"", "shutdown_delay = \"0s\"");
        let service = yaml_value(&self.manifest, "serviceName");
        assert_eq!(yaml_value(&read_manifest("fleet/peers-service.yaml"), "name"), service);
        for (peer, address) in self.fleet_addrs.iter().enumerate() {
            let name = format!("{}.{service}:7946", self.hostname(peer));
            assert!(config.contains(&name), "`peers` lacks {name}");
            config = config.replace(&name, &address.to_string());
        }
        assert!(!config.contains(&format!(".{service}:")), "`peers` lists more pods than `replicas`");
        config += &format!("[health]\nresolvers = [\"{}\"]\n", self.resolver);
        project_volume(&self.mount_path(ordinal, "config"), 0o644, &[("steerdns.toml", config)]);

        let zone_file = |name: &'static str, suffix: &str| {
            let text = read_manifest(&format!("load-balancer/zones/{name}"));
            (name, text.replace("127.0.0.1:9353", &admin).replace("203.0.113.11", FRANKFURT_NODE[0]) + suffix)
        };
        let zones = [
            zone_file("clusters.toml", ""),
            zone_file("live.example.com.zone", ""),
            zone_file("live.example.com.toml", self.zone_settings),
        ];
        project_volume(&self.mount_path(ordinal, "zones"), 0o644, &zones);

        let mode = yaml_value(&self.manifest, "defaultMode").parse().unwrap();
        project_volume(
            &self.mount_path(ordinal, "cookies"),
            mode,
            &[("secret", "0123456789abcdef".repeat(2))],
        );
        project_volume(&self.mount_path(ordinal, "fleet"), mode, &[("ca.key", self.ca_key.clone())]);
        fs::create_dir_all(self.mount_path(ordinal, "state")).unwrap();
        fs::set_permissions(self.mount_path(ordinal, "state"), Permissions::from_mode(0o2775)).unwrap();

        // `ServerProcess` passes the same arguments.
        let args = yaml_value(&self.manifest, "args");
        self.local_path(ordinal, args.strip_prefix("[serve, --config, ").unwrap().trim_end_matches(']'))
    }

    /// Starts the pod with this ordinal.
    fn start(&self, ordinal: usize) -> ServerProcess {
        let config = self.mount_volumes(ordinal);
        ServerProcess::start_with_env(
            &config,
            &[("HOSTNAME", self.hostname(ordinal).as_str()), KUBERNETES_ENV],
        )
    }

    /// Starts all pods, and waits until they are ready and each has recorded that it has reached the others.
    fn start_all(&self) -> Vec<ServerProcess> {
        let pods: Vec<_> = (0..self.fleet_addrs.len()).map(|ordinal| self.start(ordinal)).collect();
        pods.iter().for_each(wait_until_ready);
        for ordinal in 0..pods.len() {
            let path = self.mount_path(ordinal, "state").join("fleet-sync.json");
            wait_until("the pod has saved its first sync", || {
                let saved: Value =
                    serde_json::from_slice(&fs::read(&path).unwrap_or_default()).unwrap_or_default();
                saved["is_synced"] == true && saved["has_reached_all_peers"] == true
            });
        }
        pods
    }

    /// Deletes a pod's persistent volume.
    fn delete_volume(&self, ordinal: usize) {
        fs::remove_dir_all(self.mount_path(ordinal, "state")).unwrap();
    }

    /// Returns the paths of the private DNSSEC key files on a pod's volume.
    fn key_files(&self, ordinal: usize) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.mount_path(ordinal, "state").join("keys")).into_iter().flatten();
        let paths = entries.map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "private")).collect()
    }
}

/// Reads a file below packaging/kubernetes.
fn read_manifest(path: &str) -> String {
    fs::read_to_string(format!("{MANIFESTS_DIR}/{path}")).unwrap()
}

/// Returns the value of the first line of `yaml` that sets `key`.
fn yaml_value<'y>(yaml: &'y str, key: &str) -> &'y str {
    yaml.lines().find_map(|line| line.trim().strip_prefix(key)?.strip_prefix(": ")).unwrap()
}

/// Creates or updates a ConfigMap or Secret volume as the kubelet does: each file is a symbolic link through
/// `..data`, which is switched atomically to a new directory.
fn project_volume(volume: &Path, mode: u32, files: &[(&str, String)]) {
    fs::create_dir_all(volume).unwrap();
    let version = format!("..{}", fs::read_dir(volume).unwrap().count());
    fs::create_dir(volume.join(&version)).unwrap();
    for (name, text) in files {
        let path = volume.join(&version).join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        if !volume.join(name).is_symlink() {
            symlink(format!("..data/{name}"), volume.join(name)).unwrap();
        }
    }
    symlink(&version, volume.join("..data_tmp")).unwrap();
    fs::rename(volume.join("..data_tmp"), volume.join("..data")).unwrap();
}

/// Starts a DNS resolver that answers every query with no records, and returns its address.
fn start_empty_resolver() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    thread::spawn(move || {
        let mut message = [0; 1500];
        while let Ok((len, client)) = socket.recv_from(&mut message) {
            // Set the QR and RA flags.
            message[2] |= 0x80;
            message[3] = 0x80;
            let _ = socket.send_to(&message[..len], client);
        }
    });
    address
}

/// Sends the StatefulSet's readiness probe to a pod. Returns the whole response as the error if it fails.
fn probe_readiness(pod: &ServerProcess) -> Result<(), String> {
    let mut stream = TcpStream::connect(pod.admin.unwrap()).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    if response.lines().next().unwrap().ends_with("200 OK") { Ok(()) } else { Err(response) }
}

/// Waits until a pod passes its readiness probe.
fn wait_until_ready(pod: &ServerProcess) {
    let details = || format!("{:?}\n{:#?}", probe_readiness(pod), pod.log_messages());
    wait_until_with_details("the pod is ready", || probe_readiness(pod).is_ok(), details);
}

/// Waits until a pod fails its readiness probe with a response that contains `reason`.
fn wait_until_unready(pod: &ServerProcess, reason: &str) {
    let has_reason = || probe_readiness(pod).is_err_and(|response| response.contains(reason));
    wait_until_with_details(reason, has_reason, || format!("{:?}", probe_readiness(pod)));
}

/// Waits until a pod reaches `count` fleet members, including itself.
fn wait_for_members(pod: &ServerProcess, count: usize) {
    wait_until("the pod reaches the other pods", || {
        let servers = fetch_status(pod)["fleet"]["servers"].as_array().cloned().unwrap_or_default();
        servers.iter().filter(|server| server["heard"] == true).count() == count
    });
}

/// Returns the DNSKEY records that a pod serves for the example zone.
fn query_keys(pod: &ServerProcess) -> Vec<String> {
    pod.query(&TestQuery { edns: Some(4096), ..TestQuery::new("live.example.com.", "DNSKEY") }).answers()
}

#[test]
fn pods_share_one_key_and_one_drain_and_survive_replacement_with_empty_volumes() {
    let set = StatefulSetPods::new(SIGNED);
    let check = run_steerdns(&["check", "--strict"], &set.mount_volumes(0));
    assert!(check.status.success(), "{}", String::from_utf8_lossy(&check.stderr));
    let mut pods = set.start_all();
    let keys = query_keys(&pods[0]);
    assert_eq!(keys.len(), 1);
    assert!(pods.iter().all(|pod| query_keys(pod) == keys));
    pods[1].cli_stdout(&["drain", "sin", "--why", "maintenance"]);
    wait_until("all pods have the drain", || {
        pods.iter().all(|pod| resolve_play(pod, MALAYSIA) == FRANKFURT_NODE)
    });

    for ordinal in 0..3 {
        assert!(pods.remove(ordinal).stop().success());
        set.delete_volume(ordinal);
        let pod = set.start(ordinal);
        wait_until_ready(&pod);
        assert_eq!(query_keys(&pod), keys);
        assert_eq!(resolve_play(&pod, MALAYSIA), FRANKFURT_NODE);
        assert_eq!(fetch_status(&pod)["fleet"]["server"], set.hostname(ordinal));
        pods.insert(ordinal, pod);
    }
    pods.iter().for_each(|pod| wait_for_members(pod, 3));
    assert!((0..3).all(|ordinal| set.key_files(ordinal).len() == 1));
    pods[0].cli_stdout(&["clear", "sin"]);
    wait_until("no pod has the drain", || {
        pods.iter().all(|pod| resolve_play(pod, MALAYSIA) == ["192.0.2.11"])
    });
}

#[test]
fn backup_restores_the_keys_after_all_volumes_are_lost() {
    let set = StatefulSetPods::new(SIGNED);
    let pods = set.start_all();
    let keys = query_keys(&pods[0]);
    let config = set.mount_path(0, "config").join("steerdns.toml");
    let archive = set.directory.path().join("steerdns.tar");
    fs::write(&archive, run_steerdns(&["backup", "-"], &config).stdout).unwrap();
    for (ordinal, pod) in pods.into_iter().enumerate() {
        assert!(pod.stop().success());
        set.delete_volume(ordinal);
    }

    let restore_pod = read_manifest("fleet/restore-pod.yaml");
    let mounts = set.manifest.lines().map(str::trim).filter(|line| line.starts_with("mountPath"));
    mounts.for_each(|mount| assert!(restore_pod.contains(mount), "{mount}"));
    let set_mode = |mode| {
        for volume in ["config", "zones", "cookies", "fleet"] {
            fs::set_permissions(set.mount_path(0, volume), Permissions::from_mode(mode)).unwrap();
        }
    };
    let state = set.mount_path(0, "state");
    let restore = || {
        // The pod's state directory is allowed by default.
        let args = ["restore", "--replace", archive.to_str().unwrap(), "--into", state.to_str().unwrap()];
        run_steerdns(&args, &config)
    };
    set_mode(0o555);

    let zone = set.mount_path(0, "zones").join("live.example.com.zone");
    let original = fs::read_to_string(&zone).unwrap();
    fs::write(&zone, format!("{original}; edited\n")).unwrap();
    assert!(!restore().status.success());
    fs::write(&zone, original).unwrap();
    let output = restore();
    assert!(output.status.success() && zone.is_symlink(), "{}", String::from_utf8_lossy(&output.stderr));

    set_mode(0o755);
    assert!(set.start_all().iter().all(|pod| query_keys(pod) == keys));
}

#[test]
fn new_pods_wait_for_the_only_pod_that_has_the_key() {
    let set = StatefulSetPods::new(SIGNED);
    let keys = query_keys(&set.start_all()[2]);
    let new_pods = [0, 1].map(|ordinal| {
        set.delete_volume(ordinal);
        set.start(ordinal)
    });
    for (ordinal, pod) in new_pods.iter().enumerate() {
        // The two new pods are a majority, and have found each other.
        wait_until_unready(pod, &format!("state from `{}`", set.fleet_addrs[2]));
        assert!(set.key_files(ordinal).is_empty());
        assert_eq!(pod.metric("steerdns_ready"), 0.0);
    }
    // Some storage drivers apply `fsGroup` to all files on every mount.
    fs::set_permissions(&set.key_files(2)[0], Permissions::from_mode(0o660)).unwrap();
    let old_pod = set.start(2);
    for pod in new_pods.iter().chain([&old_pod]) {
        wait_until_ready(pod);
        assert_eq!(query_keys(pod), keys);
    }
}

#[test]
fn majority_generates_keys_while_the_first_pod_is_down() {
    let mut set = StatefulSetPods::new("");
    let mut pods = set.start_all();
    pods.clear();
    set.zone_settings = SIGNED;
    pods.extend([1, 2].map(|ordinal| set.start(ordinal)));
    wait_until("both pods sign the zone", || pods.iter().all(|pod| !query_keys(pod).is_empty()));
    let keys = query_keys(&pods[0]);
    pods.push(set.start(0));
    wait_until("all pods have the same key", || pods.iter().all(|pod| query_keys(pod) == keys));
    assert!((0..3).all(|ordinal| set.key_files(ordinal).len() == 1));
}

#[test]
fn new_pod_is_not_ready_while_the_others_hold_back_a_destructive_change() {
    let set = StatefulSetPods::new("");
    let mut pods = set.start_all();
    drop(pods.pop());
    let services = set.mount_path(0, "zones").join("live.example.com.toml");
    let original = fs::read_to_string(&services).unwrap();
    fs::write(&services, original.replace("[service.play]", "[service.other]")).unwrap();
    assert!(!pods[0].run_cli(&["reload"]).status.success());
    drop(pods.pop());
    set.delete_volume(2);
    let new_pod = set.start(2);
    wait_until_unready(&new_pod, "awaiting confirmation on steerdns-0");
    pods[0].cli_stdout(&["reload", "--accept-losses"]);
    wait_until_ready(&new_pod);
}

#[test]
fn pod_without_a_fleet_warns_about_dnssec_and_overrides() {
    let set = StatefulSetPods::new(SIGNED);
    let path = set.mount_volumes(0);
    let config = fs::read_to_string(&path).unwrap();
    let fleet_table = config.find("[fleet]").unwrap()..config.find("[cookies]").unwrap();
    fs::write(&path, config.replace(&config[fleet_table], "")).unwrap();
    let pod = ServerProcess::start_with_env(&path, &[KUBERNETES_ENV]);
    pod.wait_for_log(0, "running on Kubernetes without `[fleet]`, so each pod generates its own DNSSEC keys");
    pod.cli_stdout(&["drain", "sin", "--why", "maintenance"]);
    pod.wait_for_log(0, "running on Kubernetes without `[fleet]`, so an override applies only");
}
