//! `steerdns demo`
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::cell::Cell;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::demo_node::Life;
use super::demo_nodes::{Key, Nodes};
use super::demos::{self, Home};
use super::{demo_learn, demo_player, failed, print};
use crate::files::clusters::selectors::resolve_selector;
use crate::files::diagnostic::Diagnostic;
use crate::files::server::admin::AdminConfig;
use crate::files::server::logs::{LogFormat, LogLevel};
use crate::files::validate::ValidatedConfig;
use crate::health::overrides::NodeSelector;
use crate::io::load::ConfigLoader;
use crate::io::load::disk::local_file_system;
use crate::io::logs::LogHandle;
use crate::places::cluster::Cluster;
use crate::server::config::initial_config::InitialConfig;
use crate::server::{ConfigLoadFn, Server, StartError, start_server};

/// How long `kill`, `freeze` and `revive` wait for the answers to change.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
/// How often `kill`, `freeze` and `revive` look at the answers meanwhile.
pub(super) const LOOK: Duration = Duration::from_millis(5);

/// Runs an example on this machine: twelve clusters on five continents, with a small server for each node, and the nameserver on
/// 127.0.0.1:5300 and [::1]:5300. Ask it with dig, kill a node, and watch it leave the answers.
#[derive(Debug, clap::Args)]
pub(super) struct Demo {
    /// Answer on this address instead of the two above
    #[arg(long, value_name = "ADDRESS:PORT")]
    listen: Vec<SocketAddr>,
    /// Serve the operator's page and the API here instead of on 127.0.0.1:9353
    #[arg(long, value_name = "ADDRESS:PORT")]
    admin: Option<SocketAddr>,
}

impl Demo {
    pub(super) fn run(self) -> ExitCode {
        // Warnings would disturb the prompt; RUST_LOG brings them back.
        let _logs = LogHandle::init(LogLevel::Error, LogFormat::Auto);
        let is_first = demos::running().is_empty();
        let home = match Home::make() {
            Ok(home) => home,
            Err(what) => return failed(what),
        };
        match self.start(home.config()) {
            Ok((server, nodes)) => {
                let player = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).ok();
                greet(&server, &home, is_first, player.as_ref());
                server.block_on(async {
                    if let (Some(player), Some(steering)) = (player, server.https_addresses().first()) {
                        tokio::spawn(demo_player::serve(
                            player,
                            Arc::clone(server.snapshot_cell()),
                            *steering,
                        ));
                    }
                    converse(&server, &nodes, &home).await;
                });
                server.stop();
                ExitCode::SUCCESS
            }
            Err(not_started) => failed(not_started),
        }
    }

    /// Starts the servers of all nodes, and the nameserver that probes them. A reload reads the demo's files again.
    fn start(self, config: PathBuf) -> Result<(Server, Arc<Nodes>), StartError> {
        let has_ipv6 = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
        if !has_ipv6 {
            print("This machine has no IPv6: the demo does without.\n");
        }
        let cannot = |error: io::Error| format!("the demo's nodes do not start: {error}");
        let nodes = Nodes::new(has_ipv6).map_err(|error| StartError(cannot(error)))?;
        let nodes = Arc::new(nodes);
        let own = Arc::clone(&nodes);
        let loader: ConfigLoadFn = Arc::new(move |_| {
            let placed = Cell::new(Ok(()));
            let adjust = |linked: &mut ValidatedConfig| {
                placed.set(own.place(&mut linked.parts.inventory));
                if !self.listen.is_empty() {
                    linked.server.listen.clone_from(&self.listen);
                } else if !has_ipv6 {
                    linked.server.listen.retain(SocketAddr::is_ipv4);
                }
                if let Some(listen) = self.admin {
                    linked.server.admin = Some(AdminConfig { listen, allowed_hosts: Vec::new() });
                }
            };
            let mut reading = ConfigLoader {
                adjust: &adjust,
                ..ConfigLoader::from_file_system(local_file_system(), &config)
            }
            .load_tracked();
            if let Err(error) = placed.into_inner() {
                reading.result = Err(vec![Diagnostic::global_error(cannot(error))]);
            }
            reading
        });
        Ok((start_server(InitialConfig::from_load(loader(None))?, &loader)?, nodes))
    }
}

/// Prints what to try. Where another demo runs, commands must name this one by its file.
fn greet(server: &Server, home: &Home, is_first: bool, player: Option<&TcpListener>) {
    let address = server.addresses().first().copied();
    let (host, port) = address.map_or(("127.0.0.1".into(), 5300), |at| (at.ip().to_string(), at.port()));
    let dig = format!("dig @{host} -p {port} +noall +answer");
    let inventory = &server.snapshot_cell().load().plan.inventory;
    let nodes: usize = inventory.clusters.iter().map(|cluster| cluster.nodes.len()).sum();
    print(format_args!(
        "steerdns demo: {nodes} nodes in {} clusters, answering on {}\n\n\
         Who gets what? In another terminal:\n\
         \x20 {dig} play.live.example.com +subnet=175.139.142.0/24      # a viewer in Kuala Lumpur: Singapore\n\
         \x20 {dig} play.live.example.com +subnet=177.32.10.0/24        # a viewer in Brazil: São Paulo\n\
         \x20 {dig} play.live.example.com AAAA +subnet=2003:e2::/32     # a viewer in Germany: Frankfurt\n\
         \x20 {dig} TXT _why.play.live.example.com +subnet=175.139.142.0/24   # and why\n\n",
        inventory.clusters.len(),
        server.addresses().iter().map(ToString::to_string).collect::<Vec<_>>().join(" and "),
    ));
    let file = home.config();
    let (whence, flag) = match is_first {
        true => ("from any directory without a steerdns.toml of your own".to_owned(), String::new()),
        false => {
            ("by its file, since another demo runs, too".into(), format!(" --config {}", file.display()))
        }
    };
    print(format_args!("All commands reach this demo, {whence}:\n"));
    if let Some(program) = unknown_to_shells() {
        print(format_args!("  alias steerdns='{}'\n", program.display()));
    }
    print(format_args!(
        "\x20 steerdns status{flag}                               # are viewers served, and what is wrong?\n\
         \x20 steerdns explain play.live.example.com --client 175.139.142.7{flag}\n\
         \x20 steerdns explain play.live.example.com --client 177.32.10.7 --down gru{flag}   # Brazil without São Paulo\n\
         \x20 steerdns drain sin-1 --why \"new disk\"{flag}         # no new viewers; `steerdns undrain sin-1` ends it\n\
         \x20 steerdns top{flag}                                  # all of it, live\n\n\
         Here:\n\
         \x20 kill sin-1      its process dies: connections are refused. `kill gru` kills all of São Paulo\n\
         \x20 freeze sin-1    it hangs: connections open, nothing answers\n\
         \x20 revive sin-1\n\
         \x20 learn           a carrier in Perth takes a detour: learns that from its viewers' times, and moves them\n\
         \x20 nodes           lists all nodes\n\
         \x20 quit\n\n\
         Change its files, and a moment later the change is in force: {}\n",
        file.parent().unwrap_or(&file).display(),
    ));
    if let Some(player) = player.and_then(|player| player.local_addr().ok()) {
        print(format_args!("See a player change over while it plays: http://{player}/\n"));
    }
    if let Some(admin) = server.admin_address() {
        print(format_args!("Watch it in a browser: http://{admin}/   (metrics: http://{admin}/metrics)\n"));
    }
    print("\n");
}

/// The path of this program, where a shell does not find it by its name, as after `cargo build`.
fn unknown_to_shells() -> Option<PathBuf> {
    let own = std::env::current_exe().ok()?.canonicalize().ok()?;
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut named = std::env::split_paths(&path).map(|directory| directory.join("steerdns"));
    let found = named.find(|named| named.is_file()).and_then(|named| named.canonicalize().ok());
    (found.as_ref() != Some(&own)).then_some(own)
}

/// Runs typed commands until `quit` or a signal.
async fn converse(server: &Server, nodes: &Nodes, home: &Home) {
    let mut lines = typed();
    let (Ok(mut term), Ok(mut interrupt)) =
        (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        return;
    };
    let mut reading = true;
    loop {
        let line = tokio::select! {
            line = lines.recv(), if reading => line,
            _ = term.recv() => return,
            _ = interrupt.recv() => return,
        };
        let Some(line) = line else {
            reading = false; // Standard input has ended: answer until a signal.
            continue;
        };
        let mut words = line.split_whitespace();
        let (key, life) = match (words.next(), words.next()) {
            (Some("kill"), Some(key)) => (key, Life::Killed),
            (Some("freeze"), Some(key)) => (key, Life::Frozen),
            (Some("revive"), Some(key)) => (key, Life::Alive),
            (Some("nodes"), None) => {
                list(server);
                continue;
            }
            (Some("learn"), None) => {
                let config = home.config();
                let directory = config.parent().unwrap_or(&config);
                tokio::select! {
                    () = demo_learn::learn(server, directory) => continue,
                    _ = term.recv() => return,
                    _ = interrupt.recv() => return,
                }
            }
            (Some("quit" | "exit"), None) => return,
            (None, _) => continue,
            _ => {
                print("Type `kill sin-1`, `freeze sin-1`, `revive sin-1`, `learn`, `nodes` or `quit`.\n");
                continue;
            }
        };
        tokio::select! {
            () = turn(server, nodes, key, life) => {}
            _ = term.recv() => return,
            _ = interrupt.recv() => return,
        }
    }
}

/// The typed lines. A thread of its own reads them, and nothing waits for its end, since a read from the terminal cannot be cancelled.
fn typed() -> mpsc::Receiver<String> {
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

/// Kills, freezes or revives the nodes that match a target, and prints how long the answers took to follow.
async fn turn(server: &Server, nodes: &Nodes, target: &str, life: Life) {
    let matching = match matching(server, target) {
        Ok(matching) => matching,
        Err(what) => {
            print(format_args!("{what}\n"));
            return;
        }
    };
    let began = Instant::now();
    nodes.turn(&matching, life);
    let answering = life == Life::Alive;
    while began.elapsed() < PATIENCE {
        if matching.iter().all(|node| is_answered(server, node) == answering) {
            let seconds = began.elapsed().as_secs_f64();
            let what = if answering { "is in the answers again" } else { "left the answers" };
            print(format_args!("{target} {what} after {seconds:.2} s\n"));
            return;
        }
        tokio::time::sleep(LOOK).await;
    }
    print(format_args!("{target}: the answers did not follow within {} s\n", PATIENCE.as_secs()));
}

/// The nodes that match a target.
fn matching(server: &Server, target: &str) -> Result<Vec<Key>, String> {
    let snapshot = server.snapshot_cell().load();
    let inventory = &snapshot.plan.inventory;
    let target =
        resolve_selector(&NodeSelector::parse(target)?, inventory).map_err(|unclear| unclear.to_string())?;
    let of = |cluster: &Cluster| -> Vec<Key> {
        let nodes = cluster.nodes.iter().filter(|node| target.matches_node(cluster, node));
        nodes.map(|node| (Arc::clone(&cluster.key), Arc::clone(&node.key))).collect()
    };
    Ok(inventory.clusters.iter().flat_map(of).collect())
}

/// Whether answers may hold an address of the node now.
fn is_answered(server: &Server, (cluster, node): &Key) -> bool {
    let snapshot = server.snapshot_cell().load();
    let mut clusters = snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools);
    let Some((cluster, pools)) = clusters.find(|(own, _)| own.key == *cluster) else { return false };
    let addresses = cluster.nodes.iter().filter(|own| own.key == *node).flat_map(|node| &node.addresses);
    let mut addresses = addresses.map(|address| address.ip);
    addresses.any(|ip| pools.pools.iter().any(|pool| pool.sets.contains(ip) && pool.pool.open_slots != 0))
}

fn list(server: &Server) {
    let snapshot = server.snapshot_cell().load();
    for (cluster, pools) in snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools) {
        for held in &pools.targets {
            let key = &held.target.spec.key;
            let cause =
                held.local_verdict.current_cause().map(|cause| format!("  {cause}")).unwrap_or_default();
            print(format_args!(
                "{:<5} {:<7} {:<18} {:<7} {:<8}{cause}\n",
                cluster.key,
                key.node,
                key.address.to_string(),
                key.check,
                held.local_verdict.verdict.as_str()
            ));
        }
    }
}
