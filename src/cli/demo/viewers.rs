//! The demo's viewers. They query the nameserver from networks around the world, and load the nodes that they get.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use tokio::net::UdpSocket;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::mock_cluster::MockNodeSet;
use steerdns_core::authority::snapshot::SnapshotCell;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::dns::wire::client::OutgoingQuery;
use steerdns_core::dns::wire::edns::ClientSubnet;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;
use steerdns_core::topology::cluster::Cluster;

const SERVICE: &str = "play.live.example.com.";
/// The first two bytes of a network, how many /16s it spans, and how many of its /24s have viewers. Load balancing moves
/// a /16 as a whole, so an audience in only a few of them could not be divided.
///
/// Load balancing also assumes at first that viewers are spread like addresses, so Singapore's audience includes Japan.
const NETWORKS: [([u8; 2], u8, u8); 25] = [
    ([175, 136], 10, 10), // Malaysia
    ([60, 48], 6, 6),     // Malaysia
    ([118, 200], 2, 2),   // Singapore
    ([49, 32], 12, 12),   // India
    ([112, 200], 6, 6),   // Philippines
    ([126, 0], 24, 24),   // Japan
    ([36, 68], 15, 15),   // Indonesia
    ([171, 96], 6, 20),   // Thailand
    ([14, 160], 15, 15),  // Vietnam
    ([73, 0], 25, 25),    // United States
    ([68, 32], 15, 15),   // United States
    ([24, 4], 4, 35),     // United States
    ([142, 112], 2, 15),  // Canada
    ([189, 128], 10, 10), // Mexico
    ([79, 192], 30, 30),  // Germany
    ([79, 0], 15, 15),    // Italy
    ([78, 160], 10, 10),  // Turkey
    ([86, 128], 30, 30),  // United Kingdom
    ([196, 25], 1, 5),    // South Africa
    ([90, 0], 20, 20),    // France
    ([83, 32], 10, 10),   // Spain
    ([177, 32], 4, 12),   // Brazil
    ([179, 208], 12, 23), // Brazil
    ([181, 0], 8, 8),     // Argentina
    ([190, 160], 4, 4),   // Chile
];
/// How many viewers each /24 stands for, in the unit of the clusters' `capacity`.
const VIEWERS_PER_SUBNET: f64 = 180.0;
/// Each subnet then queries about once per TTL.
const QUERY_INTERVAL: Duration = Duration::from_millis(12);
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// Spreads the subnets of each network over a round. It must not divide their total.
const STRIDE: usize = 37;
pub(super) const GROWTH_TIME: Duration = Duration::from_secs(20);

/// The viewers in each subnet. Empty until every subnet has had an answer.
#[derive(Default)]
pub(super) struct Audience(Mutex<Vec<SubnetViewers>>);

pub(super) struct SubnetViewers {
    /// The node that the viewers are connected to.
    address: IpAddr,
    pub(super) surge: Option<Surge>,
}

/// Multiplies viewers by `factor` within [`GROWTH_TIME`].
#[derive(Clone, Copy)]
pub(super) struct Surge {
    pub(super) factor: f64,
    pub(super) started_at: Instant,
}

impl Audience {
    pub(super) fn subnets(&self) -> MutexGuard<'_, Vec<SubnetViewers>> {
        lock_ignore_poison(&self.0)
    }

    fn connect(&self, addresses: &[IpAddr]) {
        let mut subnets = self.subnets();
        for (index, &address) in addresses.iter().enumerate() {
            match subnets.get_mut(index) {
                Some(subnet) => subnet.address = address,
                None => subnets.push(SubnetViewers { address, surge: None }),
            }
        }
    }

    pub(super) fn count_viewers(&self, cluster: &Cluster) -> f64 {
        self.subnets().iter().filter(|subnet| subnet.is_at(cluster)).map(SubnetViewers::count).sum()
    }
}

impl SubnetViewers {
    pub(super) fn is_at(&self, cluster: &Cluster) -> bool {
        serves_viewers(cluster)
            && cluster.nodes.iter().flat_map(|node| &node.addresses).any(|address| address.ip == self.address)
    }

    fn count(&self) -> f64 {
        let Some(Surge { factor, started_at }) = self.surge else { return VIEWERS_PER_SUBNET };
        let progress = started_at.elapsed().div_duration_f64(GROWTH_TIME).min(1.0);
        VIEWERS_PER_SUBNET * (1.0 + progress * (factor - 1.0))
    }
}

/// Runs until the demo ends, or fails if it cannot open a socket.
pub(super) async fn send_queries(
    server: SocketAddr,
    snapshots: Arc<SnapshotCell>,
    nodes: Arc<MockNodeSet>,
    audience: Arc<Audience>,
) -> io::Result<()> {
    let socket = UdpSocket::bind(SocketAddr::new(server.ip(), 0)).await?;
    socket.connect(server).await?;
    let name = Name::parse(SERVICE, None).map_err(|_| io::ErrorKind::InvalidInput)?;
    let subnets = NETWORKS.iter().flat_map(|&([first, second], span, count)| {
        (0..count).map(move |index| {
            ClientSubnet::new(Ipv4Addr::new(first, second + index % span, 128 + index, 0).into(), 24)
        })
    });
    let mut queries: Vec<_> =
        subnets.map(|subnet| OutgoingQuery::new(&name, rtype::A, subnet.as_ref())).collect();
    let mut answers: Vec<Option<IpAddr>> = vec![None; queries.len()];
    let mut ticks = interval(QUERY_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for (index, id) in (0..queries.len()).cycle().zip((0..=u16::MAX).cycle()) {
        ticks.tick().await;
        let subnet = index * STRIDE % answers.len();
        let answer = timeout(QUERY_TIMEOUT, resolve(&socket, &mut queries[subnet], id)).await;
        answers[subnet] = answer.ok().flatten().or(answers[subnet]);
        // A load that rises from zero during the first round would look like a flash crowd.
        if index % 50 == 0
            && let Some(addresses) = answers.iter().copied().collect::<Option<Vec<IpAddr>>>()
        {
            audience.connect(&addresses);
            report_loads(&audience, &snapshots, &nodes);
        }
    }
    Ok(())
}

/// An ingest server can have the same address as an edge.
pub(super) fn serves_viewers(cluster: &Cluster) -> bool {
    cluster.role.as_deref().is_none_or(|role| role == "edge")
}

/// Returns the first address in the answer.
async fn resolve(socket: &UdpSocket, query: &mut OutgoingQuery, id: u16) -> Option<IpAddr> {
    socket.send(query.encode_with_id(id.to_be_bytes())).await.ok()?;
    let mut buffer = [0; 1232];
    loop {
        let length = socket.recv(&mut buffer).await.ok()?;
        // A late response to an earlier query does not match.
        if let Ok(response) = query.parse_response(&buffer[..length]) {
            return <[u8; 4]>::try_from(response.records.first()?.rdata).ok().map(IpAddr::from);
        }
    }
}

fn report_loads(audience: &Audience, snapshots: &SnapshotCell, nodes: &MockNodeSet) {
    for cluster in &snapshots.load().plan.inventory.clusters {
        if let Some(capacity) = cluster.total_capacity().filter(|capacity| *capacity > 0) {
            nodes.set_load(&cluster.key, audience.count_viewers(cluster) / capacity as f64);
        }
    }
}
