//! The demo's page with a player that changes over while it plays.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::{TcpListener, TcpStream};

use super::demo_node::{asked, reply};
use crate::serving::snapshot::SnapshotCell;

const PAGE: &str = include_str!("demo_player.html");

/// Serves the page to everybody on this machine. `steering` is the HTTPS listener, which speaks HTTP in the demo.
pub(super) async fn serve(listener: std::net::TcpListener, live: Arc<SnapshotCell>, steering: SocketAddr) {
    let listener = listener.set_nonblocking(true).and_then(|()| TcpListener::from_std(listener));
    let Ok(listener) = listener else { return };
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(answer(stream, page(&live, steering)));
    }
}

async fn answer(mut stream: TcpStream, page: String) -> std::io::Result<()> {
    asked(&mut stream).await?;
    reply(stream, "text/html; charset=utf-8", page.as_bytes()).await
}

/// The page, with the server on this machine that stands for each node's address.
fn page(live: &SnapshotCell, steering: SocketAddr) -> String {
    let snapshot = live.load();
    let nodes = snapshot.plan.inventory.clusters.iter().flat_map(|cluster| &cluster.nodes);
    let addresses = nodes.flat_map(|node| &node.addresses);
    let stands = |address: &crate::places::cluster::NodeAddress| {
        let server = SocketAddr::new(address.probe_ip, address.probe_port?);
        Some((address.ip.to_string(), format!("http://{server}")))
    };
    let nodes: BTreeMap<String, String> = addresses.filter_map(stands).collect();
    let nodes = serde_json::to_string(&nodes).expect("texts are JSON");
    PAGE.replace("STEERING", &format!("http://{steering}")).replace("NODES", &nodes)
}
