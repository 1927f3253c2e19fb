//! Serves the demo's web page, whose video player switches clusters during playback.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::{TcpListener, TcpStream};

use super::mock_node::{read_request_head, send_response};
use steerdns_core::authority::snapshot::SnapshotCell;

const PAGE_TEMPLATE: &str = include_str!("player.html");

/// `steering` is the address of the server's HTTPS listener, which uses plain HTTP in the demo.
pub(crate) async fn serve_player(
    listener: std::net::TcpListener,
    snapshot_cell: Arc<SnapshotCell>,
    steering: SocketAddr,
) {
    let listener = listener.set_nonblocking(true).and_then(|()| TcpListener::from_std(listener));
    let Ok(listener) = listener else { return };
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(handle_connection(stream, render_page(&snapshot_cell, steering)));
    }
}

/// Responds to one HTTP request with the HTML `page`, whatever its path.
async fn handle_connection(mut stream: TcpStream, page: String) -> std::io::Result<()> {
    read_request_head(&mut stream).await?;
    send_response(stream, "Content-Type: text/html; charset=utf-8", page.as_bytes()).await
}

fn render_page(snapshot_cell: &SnapshotCell, steering: SocketAddr) -> String {
    let snapshot = snapshot_cell.load();
    let nodes = snapshot.plan.inventory.clusters.iter().flat_map(|cluster| &cluster.nodes);
    let addresses = nodes.flat_map(|node| &node.addresses);
    let mock_url = |address: &steerdns_core::topology::cluster::NodeAddress| {
        let server = SocketAddr::new(address.probe_ip, address.probe_port?);
        Some((address.ip.to_string(), format!("http://{server}")))
    };
    let nodes: BTreeMap<String, String> = addresses.filter_map(mock_url).collect();
    let nodes = serde_json::to_string(&nodes).expect("a map of strings serializes to JSON");
    PAGE_TEMPLATE.replace("STEERING", &format!("http://{steering}")).replace("NODES", &nodes)
}
