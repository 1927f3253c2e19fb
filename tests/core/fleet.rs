//! A fleet in virtual time: how soon all nameservers know something, and what that costs. docs/fleet.md has the figures:
//! `STEERDNS_LONG=1 cargo test --test core fleet:: -- --nocapture`

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use steerdns::health::quorum::{ClusterVotes, MAX_VOTE_PROPAGATION, TargetVote, VoteStatus, tally_votes};
use steerdns::io::fleet::credentials::{FleetCredentials, FleetSigner};
use steerdns::io::fleet::gossip::{
    GossipEntry, GossipHandle, GossipPriority, GossipSinks, GossipTransport, MAX_ENTRY_LEN,
};
use steerdns::io::fleet::members::{CERTIFICATE_KEY, MemberTable, sign_value};
use tokio::sync::mpsc;
use tokio::time;

use crate::support::dice::Dice;

type Frame = (Arc<str>, Vec<u8>);

/// Wires between servers. A message takes half of a round trip of 20 to 300 ms; one of 20 takes 400 ms more, until TCP has noticed its loss.
struct Net {
    inboxes: Mutex<HashMap<Arc<str>, mpsc::Sender<Frame>>>,
    octets: AtomicU64,
    /// The servers on one side of a cut.
    apart: Mutex<Vec<Arc<str>>>,
    /// A server whose messages arrive cut short, or as garbage.
    mad: Mutex<Option<Arc<str>>>,
    /// How many messages were found to be malformed.
    malformed: AtomicU64,
    dice: Mutex<Dice>,
}

impl Net {
    fn send(&self, from: &Arc<str>, to: &str, mut frame: Vec<u8>) {
        self.octets.fetch_add(frame.len() as u64, Ordering::Relaxed);
        if self.mad.lock().unwrap().as_ref() == Some(from) {
            let mut dice = self.dice.lock().unwrap();
            frame.truncate(dice.below(frame.len().max(1)));
            let garbage = dice.below(200);
            frame.extend((0..garbage).map(|_| dice.below(256) as u8));
        }
        let is_apart = |name: &str| self.apart.lock().unwrap().iter().any(|other| **other == *name);
        let inbox = self.inboxes.lock().unwrap().get(to).cloned();
        let Some(inbox) = inbox.filter(|_| is_apart(from) == is_apart(to)) else { return };
        let ms = {
            let mut dice = self.dice.lock().unwrap();
            10 + dice.below(140) + if dice.chance(5) { 400 } else { 0 }
        };
        let from = Arc::clone(from);
        tokio::spawn(async move {
            time::sleep(Duration::from_millis(ms as u64)).await;
            let _ = inbox.send((from, frame)).await;
        });
    }

    /// Sends a frame to all others.
    fn tell(&self, from: &Arc<str>, frame: &[u8]) -> Vec<Arc<str>> {
        let all: Vec<Arc<str>> = self.inboxes.lock().unwrap().keys().cloned().collect();
        all.iter().filter(|to| *to != from).for_each(|to| self.send(from, to, frame.to_vec()));
        Vec::new()
    }
}

struct Server {
    name: Arc<str>,
    region: u8,
    credentials: FleetCredentials,
    signer: FleetSigner,
    gossip: GossipHandle,
    told: mpsc::UnboundedReceiver<GossipEntry>,
    heard: mpsc::UnboundedReceiver<GossipEntry>,
    members: MemberTable,
    own: VoteStatus,
    stamp: u64,
}

impl Server {
    fn vote(&mut self, sight: VoteStatus) {
        self.own = sight;
        self.stamp += 1;
        let ballot = ClusterVotes {
            targets_fingerprint: 1,
            votes: vec![TargetVote { status: sight, drain_flag: false }],
        };
        let value = sign_value(&self.signer, "votes/sin", self.stamp, &ballot.encode());
        self.gossip.publish("votes/sin", value, GossipPriority::High);
    }

    fn listen(&mut self) {
        while let Ok(written) = self.told.try_recv().or_else(|_| self.heard.try_recv()) {
            self.members.receive_entry(&self.credentials, &written, 0, Instant::now());
            if written.key == CERTIFICATE_KEY {
                let GossipEntry { owner, generation, .. } = written;
                for (key, value) in self.members.take_unverified(&owner) {
                    let early = GossipEntry { owner: Arc::clone(&owner), generation, key, value };
                    self.members.receive_entry(&self.credentials, &early, 0, Instant::now());
                }
            }
        }
    }

    /// Whether the node is down, by all votes that have come.
    fn is_down(&self, regions: &HashMap<Arc<str>, u8>) -> bool {
        let others = self.members.iter().filter_map(|(name, member)| {
            let ballot = ClusterVotes::parse(member.raw_value("votes/sin")?)?;
            Some((regions[name], ballot.votes[0].status))
        });
        tally_votes(others.chain([(self.region, self.own)])).is_some_and(|judged| judged.is_down)
    }
}

/// Starts a fleet of so many servers in three regions, all linked with all.
fn fleet(count: usize) -> (Arc<Net>, Vec<Server>) {
    let (inboxes, octets, apart) = Default::default();
    let (mad, malformed) = Default::default();
    let net =
        Arc::new(Net { inboxes, octets, apart, mad, malformed, dice: Mutex::new(Dice::new(count as u64)) });
    let first = FleetCredentials::create_fleet("ns0").unwrap();
    let mut servers = Vec::new();
    for number in 0..count {
        let name: Arc<str> = format!("ns{number}").into();
        let credentials = if number == 0 { first.clone() } else { first.issue_credentials(&name).unwrap() };
        let (inbox, messages) = mpsc::channel(1024);
        net.inboxes.lock().unwrap().insert(Arc::clone(&name), inbox);
        let (wires, own, counting) = (Arc::clone(&net), Arc::clone(&name), Arc::clone(&net));
        let (telling, teller) = (Arc::clone(&net), Arc::clone(&name));
        let wires = GossipTransport {
            send: Box::new(move |to, frame| wires.send(&own, to, frame)),
            broadcast: Box::new(move |frame| telling.tell(&teller, &frame)),
            disconnect: Box::new(move |_, _| _ = counting.malformed.fetch_add(1, Ordering::Relaxed)),
            inbox: messages,
        };
        let ((telling, told), (written, heard)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let gossip = GossipHandle::start(
            Arc::clone(&name),
            1,
            wires,
            GossipSinks { direct: telling, gossip: written },
        );
        let certificate = serde_json::to_value(&credentials.certificate).unwrap();
        gossip.publish(CERTIFICATE_KEY, certificate.as_str().unwrap().to_owned(), GossipPriority::Normal);
        let signer = credentials.signer().unwrap();
        let (members, own, region) = (MemberTable::default(), VoteStatus::Up, (number % 3) as u8);
        servers.push(Server {
            name,
            region,
            credentials,
            signer,
            gossip,
            told,
            heard,
            members,
            own,
            stamp: 0,
        });
    }
    let names: Vec<Arc<str>> = servers.iter().map(|server| Arc::clone(&server.name)).collect();
    for server in &mut servers {
        names.iter().filter(|name| **name != server.name).for_each(|name| server.gossip.sync_with(name));
        server.vote(VoteStatus::Up);
    }
    (net, servers)
}

/// Waits until something holds for all servers. Returns how long that took.
async fn until(servers: &mut [Server], holds: impl Fn(&Server) -> bool) -> Duration {
    let began = time::Instant::now();
    while began.elapsed() < Duration::from_secs(60) {
        servers.iter_mut().for_each(Server::listen);
        if servers.iter().all(&holds) {
            return began.elapsed();
        }
        time::sleep(Duration::from_millis(20)).await;
    }
    panic!("a minute was not enough");
}

/// Lets a fleet meet, find a node down, lose a region, and regain it.
async fn life(count: usize) {
    let (net, mut servers) = fleet(count);
    let regions: HashMap<Arc<str>, u8> =
        servers.iter().map(|server| (Arc::clone(&server.name), server.region)).collect();
    let votes = |server: &Server| {
        server.members.iter().filter(|(_, other)| other.raw_value("votes/sin").is_some()).count()
    };
    let met = until(&mut servers, |server| votes(server) == count - 1).await;

    let mut worst = Duration::ZERO;
    for is_down in [true, false, true, false] {
        servers
            .iter_mut()
            .for_each(|server| server.vote(if is_down { VoteStatus::Down } else { VoteStatus::Up }));
        worst = worst.max(until(&mut servers, |server| server.is_down(&regions) == is_down).await);
    }
    let (before, quiet) = (net.octets.load(Ordering::Relaxed), Duration::from_secs(10));
    time::sleep(quiet).await;
    let octets = net.octets.load(Ordering::Relaxed) - before;

    // Both sides of a cut go on, each with its own view. Once it is healed, all agree again.
    let apart = servers.iter().filter(|server| server.region == 2).map(|server| server.name.clone());
    *net.apart.lock().unwrap() = apart.collect();
    for server in &mut servers {
        server.vote(if server.region == 2 { VoteStatus::Up } else { VoteStatus::Down });
    }
    time::sleep(Duration::from_secs(20)).await;
    servers.iter_mut().for_each(Server::listen);
    assert!(servers.iter().any(|server| !server.is_down(&regions)), "the cut was none");
    net.apart.lock().unwrap().clear();
    let healed = until(&mut servers, |server| server.is_down(&regions)).await;
    println!(
        "{count} servers: met after {met:.1?}, a verdict is everywhere within {worst:.1?}, agreed {healed:.1?} after a cut, \
         {:.1} kbit/s each while nothing happens",
        octets as f64 * 8.0 / 1000.0 / quiet.as_secs_f64() / count as f64
    );
    assert!(worst <= MAX_VOTE_PROPAGATION, "{worst:?}");
    assert!(met < Duration::from_secs(10) && healed < Duration::from_secs(10), "{met:?} {healed:?}");
}

#[tokio::test(start_paused = true)]
async fn all_nameservers_agree_soon_and_after_a_cut_again() {
    let counts: &[usize] = if std::env::var_os("STEERDNS_LONG").is_some() { &[3, 20, 60] } else { &[3, 9] };
    for count in counts {
        life(*count).await;
    }
}

#[tokio::test(start_paused = true)]
async fn malformed_messages_of_one_server_stop_nobody() {
    let (net, mut servers) = fleet(4);
    let regions: HashMap<Arc<str>, u8> =
        servers.iter().map(|server| (Arc::clone(&server.name), server.region)).collect();
    *net.mad.lock().unwrap() = Some(Arc::clone(&servers[3].name));
    time::sleep(Duration::from_secs(60)).await;
    assert!(net.malformed.load(Ordering::Relaxed) > 100);
    let mut sound: Vec<Server> = servers.drain(..3).collect();
    sound.iter_mut().for_each(|server| server.vote(VoteStatus::Down));
    until(&mut sound, |server| server.is_down(&regions)).await;
}

#[tokio::test(start_paused = true)]
async fn a_value_that_is_too_long_holds_back_none_that_follow() {
    let (_net, mut servers) = fleet(3);
    let regions: HashMap<Arc<str>, u8> =
        servers.iter().map(|server| (Arc::clone(&server.name), server.region)).collect();
    for octets in [MAX_ENTRY_LEN - 4, MAX_ENTRY_LEN, 65_500, 1 << 20] {
        servers
            .iter()
            .for_each(|server| server.gossip.publish("long", "x".repeat(octets), GossipPriority::Normal));
        time::sleep(Duration::from_secs(1)).await;
    }
    servers.iter_mut().for_each(|server| server.vote(VoteStatus::Down));
    until(&mut servers, |server| server.is_down(&regions)).await;
}

/// How long a drain needs from one server to all others while each of them tells of 10,000 dead nodes in 1000 clusters and of 1000 notifications
/// to 64 receivers.
async fn drained(count: usize, haste: GossipPriority) -> Duration {
    let (_net, mut servers) = fleet(count);
    time::sleep(Duration::from_secs(5)).await;
    let mut dice = Dice::new(7);
    // As hard to compress as a signature.
    let mut noise = |octets| (0..octets).map(|_| (b'0' + dice.below(75) as u8) as char).collect::<String>();
    for Server { gossip, .. } in &servers {
        (0..10_000).for_each(|node| {
            gossip.publish(format!("load/c{}/n{node}", node % 1000), noise(130), GossipPriority::Normal)
        });
        (0..1000).for_each(|cluster| {
            gossip.publish(format!("votes/c{cluster}"), noise(130), GossipPriority::High)
        });
        (0..1000).for_each(|number| {
            gossip.publish(format!("notice/{number}"), noise(1800), GossipPriority::Immediate)
        });
    }
    time::sleep(Duration::from_millis(100)).await;
    let began = time::Instant::now();
    servers[0].gossip.publish("word/override sin", noise(2000), haste);
    let mut lacking: Vec<&mut Server> = servers.iter_mut().skip(1).collect();
    while !lacking.is_empty() {
        lacking.retain_mut(|server| {
            let mut heard =
                std::iter::from_fn(|| server.told.try_recv().or_else(|_| server.heard.try_recv()).ok());
            !heard.any(|written| written.key.starts_with("word/"))
        });
        time::sleep(Duration::from_millis(10)).await;
    }
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_nothing_that_a_large_outage_has_to_tell() {
    let is_long = std::env::var_os("STEERDNS_LONG").is_some();
    let counts: &[usize] = if is_long { &[4, 20] } else { &[4] };
    for count in counts {
        let took = drained(*count, GossipPriority::Immediate).await;
        println!("{count} servers, 10,000 dead nodes, 64 receivers: all have a drain after {took:.1?}");
        assert!(took < Duration::from_secs(2), "{took:?}");
    }
    if is_long {
        let waited = drained(4, GossipPriority::High).await;
        println!("4 servers, by gossip alone: after {waited:.1?}");
    }
}
