//! `steerdns demo`: runs an interactive example with mock nodes on this machine.

pub(crate) mod dirs;
pub(crate) mod learn;
pub(crate) mod mock_cluster;
pub(crate) mod mock_node;
pub(crate) mod player;
mod surge;
mod viewers;

use std::cell::Cell;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;

use self::dirs::DemoDir;
use self::mock_cluster::{MockNodeKey, MockNodeSet};
use self::mock_node::MockNodeState;
use self::viewers::Audience;
use super::shutdown::StopSignals;
use super::{report_failure, write_stdout};
use crate::cli::support::running_demos::running_demo_configs;
use steerdns_config::clusters::selectors::resolve_selector;
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::server::logs::{LogFormat, LogLevel};
use steerdns_config::validate::ValidatedConfig;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::topology::cluster::Cluster;
use steerdns_io::load::ConfigLoader;
use steerdns_io::load::disk::local_file_system;
use steerdns_io::logs::LogHandle;
use steerdns_server::config::initial_config::InitialConfig;
use steerdns_server::{ConfigLoadFn, Server, StartError, start_server};

/// How long the commands wait for the answers to change.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// How often `kill`, `freeze` and `revive` check the answers while waiting.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Run a local demo with 12 clusters that you can query with dig.
///
/// Simulates clusters on five continents, with a mock server for each node and viewers around the world, and runs the nameserver on
/// 127.0.0.1:5300 and [::1]:5300. Query it with dig, kill a node, and watch the node drop out of DNS
/// responses.
#[allow(rustdoc::broken_intra_doc_links, reason = "help text: `[::1]` is an address")]
#[derive(Debug, clap::Args)]
pub(super) struct DemoArgs {
    /// Address to listen on for DNS queries; may be repeated [default: port 5300 on the IPv4 and IPv6
    /// loopback addresses]
    #[arg(long, value_name = "ADDRESS:PORT")]
    listen: Vec<SocketAddr>,
    /// Address to serve the dashboard and API on [default: 127.0.0.1:9353]
    #[arg(long, value_name = "ADDRESS:PORT")]
    admin: Option<SocketAddr>,
}

impl DemoArgs {
    pub(super) fn run(self) -> ExitCode {
        // Warnings would clutter the prompt. RUST_LOG turns them back on.
        let _logs = LogHandle::init(LogLevel::Error, LogFormat::Auto);
        let is_first = running_demo_configs().is_empty();
        let demo_dir = match DemoDir::create() {
            Ok(demo_dir) => demo_dir,
            Err(message) => return report_failure(message),
        };

        match self.start_servers(demo_dir.config_path()) {
            Ok((server, nodes)) => {
                let player = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).ok();
                print_welcome(&server, &demo_dir, is_first, player.as_ref());
                let audience = Arc::<Audience>::default();
                server.block_on(async {
                    if let (Some(player), Some(steering)) = (player, server.https_addresses().first()) {
                        tokio::spawn(player::serve_player(
                            player,
                            Arc::clone(server.snapshot_cell()),
                            *steering,
                        ));
                    }
                    if let Some(address) = server.addresses().first() {
                        tokio::spawn(viewers::send_queries(
                            *address,
                            Arc::clone(server.snapshot_cell()),
                            Arc::clone(&nodes),
                            Arc::clone(&audience),
                        ));
                    }
                    run_prompt(&server, &nodes, &audience, &demo_dir).await;
                });
                server.stop();
                ExitCode::SUCCESS
            }
            Err(error) => report_failure(error),
        }
    }

    fn start_servers(self, config: PathBuf) -> Result<(Server, Arc<MockNodeSet>), StartError> {
        let has_ipv6 = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
        if !has_ipv6 {
            write_stdout("IPv6 is not available on this machine; the demo uses IPv4 only.\n");
        }

        let start_error = |error: io::Error| format!("cannot start the mock nodes: {error}");
        let nodes = MockNodeSet::new(has_ipv6).map_err(|error| StartError(start_error(error)))?;
        let nodes = Arc::new(nodes);

        let loader_nodes = Arc::clone(&nodes);
        let loader: ConfigLoadFn = Arc::new(move |_| {
            let attached = Cell::new(Ok(()));
            let adjust = |validated: &mut ValidatedConfig| {
                attached.set(loader_nodes.redirect_probes(&mut validated.parts.inventory));
                if !self.listen.is_empty() {
                    validated.server.listen.clone_from(&self.listen);
                } else if !has_ipv6 {
                    validated.server.listen.retain(SocketAddr::is_ipv4);
                }
                if let Some((listen, admin)) = self.admin.zip(validated.server.admin.as_mut()) {
                    admin.value.listen = listen;
                }
            };
            let mut reading = ConfigLoader {
                adjust: &adjust,
                ..ConfigLoader::from_file_system(local_file_system(), &config)
            }
            .load_tracked();
            if let Err(error) = attached.into_inner() {
                reading.result = Err(vec![Diagnostic::global_error(start_error(error))]);
            }
            reading
        });
        let server = start_server(InitialConfig::from_load(loader(None))?, &loader).map_err(|error| {
            StartError(format!(
                "{error}; to change the ports, use `--listen` for DNS and `--admin` for the dashboard"
            ))
        })?;
        Ok((server, nodes))
    }
}

/// Unless `is_first`, another demo is running, so the commands include this one's --config.
fn print_welcome(server: &Server, demo_dir: &DemoDir, is_first: bool, player: Option<&TcpListener>) {
    let address = server.addresses().first().copied();
    let (host, port) =
        address.map_or(("127.0.0.1".into(), 5300), |address| (address.ip().to_string(), address.port()));
    let dig = format!("dig @{host} -p {port} +noall +answer");
    let inventory = server.snapshot_cell().load().plan.inventory.merge_parts();
    let nodes: usize = inventory.clusters.iter().map(|cluster| cluster.nodes.len()).sum();
    write_stdout(format_args!(
        "steerdns demo: {nodes} nodes in {} clusters, answering on {}\n\n\
         Query the nameserver from another terminal:\n\
         \x20 {dig} play.live.example.com +subnet=175.139.142.0/24      # client in Kuala Lumpur -> Singapore\n\
         \x20 {dig} play.live.example.com +subnet=177.32.10.0/24        # client in Brazil -> São Paulo\n\
         \x20 {dig} play.live.example.com AAAA +subnet=2003:e2::/32     # client in Germany -> Frankfurt\n\
         \x20 {dig} TXT _why.play.live.example.com +subnet=175.139.142.0/24   # explain the answer\n\n",
        inventory.clusters.len(),
        server.addresses().iter().map(ToString::to_string).collect::<Vec<_>>().join(" and "),
    ));

    let file = demo_dir.config_path();
    let (hint, flag) = match is_first {
        true => ("from any directory that does not contain your own steerdns.toml".to_owned(), String::new()),
        false => (
            "with --config, because another demo is also running".into(),
            format!(" --config {}", file.display()),
        ),
    };
    write_stdout(format_args!("Run steerdns commands against this demo {hint}:\n"));
    if let Some(program) = exe_outside_path() {
        write_stdout(format_args!("  alias steerdns='{}'\n", program.display()));
    }
    write_stdout(format_args!(
        "\x20 steerdns status{flag}                               # service status and active alerts\n\
         \x20 steerdns explain play.live.example.com --client 175.139.142.7{flag}\n\
         \x20 steerdns explain play.live.example.com --client 177.32.10.7 --down gru{flag}   # Brazil with São Paulo down\n\
         \x20 steerdns drain sin-1 --reason \"new disk\"{flag}      # remove from rotation; undo with `steerdns clear sin-1`\n\
         \x20 steerdns top{flag}                                  # live view\n\n\
         Commands for this terminal:\n\
         \x20 kill sin-1      Stop a node, so that it refuses connections (`kill gru` stops the São Paulo cluster)\n\
         \x20 freeze sin-1    Freeze a node, so that it accepts connections but never responds\n\
         \x20 revive sin-1    Restore a killed or frozen node; its clients return over 30 seconds\n\
         \x20 surge sin       Multiply the audience of Singapore, and see where load balancing moves it\n\
         \x20 calm            End the surge\n\
         \x20 learn           Use access logs to detect a slow route from Perth, then reroute the affected clients\n\
         \x20 nodes           List all nodes\n\
         \x20 quit            Stop the demo\n\n\
         Configuration (reloaded automatically when you edit it): {}\n",
        file.parent().unwrap_or(&file).display(),
    ));

    if let Some(player) = player.and_then(|player| player.local_addr().ok()) {
        write_stdout(format_args!("Video player with live failover: http://{player}/\n"));
    }
    if let Some(admin) = server.admin_address() {
        write_stdout(format_args!("Dashboard: http://{admin}/   (metrics: http://{admin}/metrics)\n"));
    }
    write_stdout("\n");
}

/// Returns this program's path if a shell would not find it in `PATH`, as after `cargo build`.
fn exe_outside_path() -> Option<PathBuf> {
    let exe = std::env::current_exe().ok()?.canonicalize().ok()?;
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut candidates = std::env::split_paths(&path).map(|directory| directory.join("steerdns"));
    let found =
        candidates.find(|candidate| candidate.is_file()).and_then(|candidate| candidate.canonicalize().ok());
    (found.as_ref() != Some(&exe)).then_some(exe)
}

/// Runs the commands typed on standard input until `quit` or a signal.
async fn run_prompt(server: &Server, nodes: &MockNodeSet, audience: &Audience, demo_dir: &DemoDir) {
    let mut lines = spawn_stdin_reader();
    let Ok(mut signals) = StopSignals::new() else { return };

    let mut reading = true;
    let mut watch: surge::Watch<'_> = Box::pin(std::future::pending());
    loop {
        let line = tokio::select! {
            () = &mut watch => {
                watch = Box::pin(std::future::pending());
                continue;
            }
            line = lines.recv(), if reading => line,
            () = signals.recv() => return,
        };
        let Some(line) = line else {
            reading = false; // Standard input is closed. Keep serving until a signal arrives.
            continue;
        };

        let mut tokens = line.split_whitespace();
        let (key, state) = match (tokens.next(), tokens.next()) {
            (Some("kill"), Some(key)) => (key, MockNodeState::Killed),
            (Some("freeze"), Some(key)) => (key, MockNodeState::Frozen),
            (Some("revive"), Some(key)) => (key, MockNodeState::Alive),
            (Some("surge"), key @ Some(_)) | (Some("calm"), key @ None) => {
                let result = match key {
                    Some(key) => surge::start_surge(server, audience, key).await,
                    None => surge::end_surge(server, audience),
                };
                match result {
                    Ok(next) => watch = next,
                    Err(message) => write_stdout(format_args!("{message}\n")),
                }
                continue;
            }
            (Some("nodes"), None) => {
                print_nodes(server);
                continue;
            }
            (Some("learn"), None) => {
                let config = demo_dir.config_path();
                let directory = config.parent().unwrap_or(&config);
                tokio::select! {
                    () = learn::run_learn_demo(server, directory) => continue,
                    () = signals.recv() => return,
                }
            }
            (Some("quit" | "exit"), None) => return,
            (None, _) => continue,
            _ => {
                write_stdout(
                    "Commands: `kill TARGET`, `freeze TARGET`, `revive TARGET`, `surge CLUSTER`, `calm`, `learn`, \
                     `nodes`, `quit`. TARGET is a node or cluster, such as `sin-1`.\n",
                );
                continue;
            }
        };

        tokio::select! {
            () = change_node_state(server, nodes, key, state) => {}
            () = signals.recv() => return,
        }
    }
}

/// Returns a channel of the lines typed on standard input. The reader thread is never joined, because a
/// terminal read cannot be canceled.
fn spawn_stdin_reader() -> mpsc::Receiver<String> {
    let (sender, lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    lines
}

/// Also prints how long DNS answers took to reflect the change.
async fn change_node_state(server: &Server, nodes: &MockNodeSet, target: &str, state: MockNodeState) {
    let keys = match find_nodes(server, target) {
        Ok(keys) => keys,
        Err(message) => {
            write_stdout(format_args!("{message}\n"));
            return;
        }
    };
    let started_at = Instant::now();
    nodes.set_state(&keys, state);
    let should_be_served = state == MockNodeState::Alive;
    while started_at.elapsed() < CHANGE_TIMEOUT {
        if keys.iter().all(|node| is_in_rotation(server, node) == should_be_served) {
            let seconds = started_at.elapsed().as_secs_f64();
            let message = if should_be_served { "is back in rotation" } else { "was removed from rotation" };
            write_stdout(format_args!("{target} {message} after {seconds:.2}s\n"));
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    write_stdout(format_args!(
        "{target}: DNS responses did not reflect the change within {}s\n",
        CHANGE_TIMEOUT.as_secs()
    ));
}

fn find_nodes(server: &Server, target: &str) -> Result<Vec<MockNodeKey>, String> {
    let snapshot = server.snapshot_cell().load();
    let inventory = &snapshot.plan.inventory;
    let target =
        resolve_selector(&NodeSelector::parse(target)?, inventory).map_err(|error| error.to_string())?;
    let cluster_keys = |cluster: &Cluster| -> Vec<MockNodeKey> {
        let nodes = cluster.nodes.iter().filter(|node| target.matches_node(cluster, node));
        nodes.map(|node| (Arc::clone(&cluster.key), Arc::clone(&node.key))).collect()
    };
    Ok(inventory.clusters.iter().flat_map(cluster_keys).collect())
}

fn is_in_rotation(server: &Server, (cluster, node): &MockNodeKey) -> bool {
    let snapshot = server.snapshot_cell().load();
    let mut clusters = snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools);
    let Some((cluster, pools)) = clusters.find(|(candidate, _)| candidate.key == *cluster) else {
        return false;
    };
    let addresses =
        cluster.nodes.iter().filter(|candidate| candidate.key == *node).flat_map(|node| &node.addresses);
    let mut addresses = addresses.map(|address| address.ip);
    addresses.any(|ip| {
        pools.pools.iter().any(|pool| pool.sets_in_rotation().contains(ip) && pool.pool.open_slots != 0)
    })
}

fn print_nodes(server: &Server) {
    let snapshot = server.snapshot_cell().load();
    for (cluster, pools) in snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools) {
        for target_state in &pools.targets {
            let key = &target_state.target.spec.key;
            let cause = target_state.health.cause().map(|cause| format!("  {cause}")).unwrap_or_default();
            write_stdout(format_args!(
                "{:<5} {:<7} {:<18} {:<7} {:<8}{cause}\n",
                cluster.key,
                key.node,
                key.address.to_string(),
                key.check,
                target_state.health.status.verdict.as_str()
            ));
        }
    }
}
