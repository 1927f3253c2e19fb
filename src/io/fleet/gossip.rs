//! Gossip: each server writes values of its own, and chitchat brings them to all others, also through third servers.
//!
//! chitchat sends the values of a server in the order in which they were written, as many as fit into a message of 64 KiB. One that fits into
//! none would hold back all later ones for ever, so none longer than [`VALUE_MAX`] is written.
//!
//! Urgent values, such as an operator's change, must not wait behind thousands of votes. So they are also sent directly to all linked servers:
//!
//! ```text
//! Usual, Soon --> chitchat --> chitchat of others --> Heard::gossip
//! First --------> chitchat
//!   \----------------> wires -----------------------> Heard::told        again by gossip for those that lack it: stamps tell which is new
//! ```
//!
//! chitchat's loop is one task. If a message makes it panic, another begins with the same values, and nothing else notices.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv6Addr, SocketAddr};
use std::panic::catch_unwind;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chitchat::transport::{Socket, Transport};
use chitchat::{
    Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, ChitchatMessage, Deserializable,
    FailureDetectorConfig, Serializable, spawn_chitchat,
};
use tokio::sync::{Mutex, mpsc};

use super::direct;
use super::mesh::Message;
use super::stuck::Stuck;
use crate::base::lock::lock_ignore_poison;
use crate::dns::wire::digest::stable_digest;

/// The most octets of a key and its value together. A message has 64 KiB, of which a digest of 200 servers with long names takes 23.
pub const VALUE_MAX: usize = 32 << 10;
/// How often a server gossips with some others.
const EVERY: Duration = Duration::from_millis(500);
/// With how many servers to gossip at once about a value of [`Haste::Soon`]; the rest hear of it from these.
const TOLD_AT_ONCE: usize = 12;
/// How long chitchat remembers a dead server, and a deleted value.
const REMEMBERED: Duration = Duration::from_secs(15 * 60);
/// The most octets that the values of all servers may take together in the engine. Only a server of the fleet that went mad could reach it.
const OCTETS_MAX: usize = 512 << 20;
/// How often [`OCTETS_MAX`] is checked.
const WEIGHED_EVERY: Duration = Duration::from_secs(30);
/// The pause before the engine begins anew.
const AGAIN: Duration = Duration::from_secs(1);
/// chitchat's name for a group of servers. It is the same in all fleets, since certificates keep these apart.
const CLUSTER: &str = "steerdns";

/// A value that a server wrote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// The server's name, as gossip has it.
    pub owner: Arc<str>,
    /// The owner's life in which it wrote the value. Each start of its engine begins a new one, with a greater number;
    /// chitchat may still pass on values of the last one.
    pub generation: u64,
    /// The key.
    pub key: String,
    /// The value, sealed: see [`members`](super::members).
    pub value: String,
}

/// Messages to and from other servers.
pub struct Wires {
    /// Sends a message to a server, or drops it.
    pub send: Sending,
    /// Sends a message to all servers that are linked. Returns those that do not get it.
    pub tell: Telling,
    /// Closes the connection of a server whose message is malformed, for this reason.
    pub cut: Cutting,
    /// The messages that come, with the names of their senders.
    pub inbox: mpsc::Receiver<Message>,
}

/// Sends a message to the server of this name, or drops it: see [`Wires::send`].
pub type Sending = Box<dyn Fn(&str, Vec<u8>) + Send + Sync>;
/// Sends a message to all linked servers, and returns those that do not get it: see [`Wires::tell`].
pub type Telling = Box<dyn Fn(Vec<u8>) -> Vec<Arc<str>> + Send + Sync>;
/// Closes the connection of the server of this name, for a reason: see [`Wires::cut`].
pub type Cutting = Box<dyn Fn(&str, &str) + Send + Sync>;

/// Where the values of other servers go. Those of `told` may come again in `gossip`.
#[derive(Clone, Debug)]
pub struct Heard {
    /// Takes values of [`Haste::First`], which came directly.
    pub told: mpsc::UnboundedSender<Written>,
    /// Takes all values, as gossip brings them.
    pub gossip: mpsc::UnboundedSender<Written>,
}

/// How soon the others must have a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Haste {
    /// Within a second or two.
    Usual,
    /// As soon as gossip can: answers depend on it.
    Soon,
    /// Before all that gossip has to bring: linked servers get it directly, at once.
    First,
}

/// A request to the engine.
#[derive(Debug)]
enum Request {
    Write { key: String, value: String, haste: Haste },
    Greet(Arc<str>),
}

/// Writes this server's values for the others.
#[derive(Clone, Debug)]
pub struct Gossip(mpsc::UnboundedSender<Request>);

impl Gossip {
    /// Begins to gossip as `name`. The others' values go to `heard`. `generation` is greater than in each earlier life.
    pub fn start(name: Arc<str>, generation: u64, wires: Wires, heard: Heard) -> Gossip {
        let (requests, asked) = mpsc::unbounded_channel();
        tokio::spawn(run(name, generation, wires, heard, requests.downgrade(), asked));
        Gossip(requests)
    }

    /// Writes a value for the others. One longer than [`VALUE_MAX`] is refused, and logged: the last one stays.
    pub fn write(&self, key: impl Into<String>, value: String, haste: Haste) {
        // It fails only while the server ends.
        let _ = self.0.send(Request::Write { key: key.into(), value, haste });
    }

    /// Exchanges all news with a server now.
    pub fn greet(&self, name: &Arc<str>) {
        let _ = self.0.send(Request::Greet(Arc::clone(name)));
    }
}

/// The address by which chitchat knows a server. None is ever connected to: names decide, so that a server may change its address, or have
/// none.
fn address(name: &str) -> SocketAddr {
    let [a, b, c, d] = [48, 32, 16, 0].map(|shift| (stable_digest([name.as_bytes()]) >> shift) as u16);
    SocketAddr::new(Ipv6Addr::new(0xfd00, 0, 0, 0, a, b, c, d).into(), 1)
}

async fn run(
    name: Arc<str>,
    mut generation: u64,
    Wires { send, tell, cut, inbox }: Wires,
    heard: Heard,
    requests: mpsc::WeakUnboundedSender<Request>,
    mut asked: mpsc::UnboundedReceiver<Request>,
) {
    let (told, inbox) = (heard.told, Mutex::new(inbox));
    let (names, engine, stuck) = Default::default();
    let wires = Frames(Arc::new(Shared { send, cut, inbox, told, names, engine, stuck, requests }));
    let mut own = Own::default();
    loop {
        generation += 1;
        let values = own.values.iter().map(|(key, value)| (key.clone(), value.clone())).collect();
        let engine = match spawn_chitchat(config(&name, generation), values, &wires).await {
            Ok(engine) => engine,
            Err(error) => {
                tracing::error!(target: "steerdns::fleet::gossip", "gossip does not begin: {error:#}");
                tokio::time::sleep(AGAIN).await;
                continue;
            }
        };
        *lock_ignore_poison(&wires.0.engine) = Some(engine.chitchat());
        let listener = {
            let (heard, name) = (heard.gossip.clone(), Arc::clone(&name));
            engine.chitchat().lock().await.subscribe_event("", move |event| {
                if event.node.node_id != name {
                    let (owner, generation) = (Arc::clone(&event.node.node_id), event.node.generation_id);
                    let (key, value) = (event.key.to_owned(), event.value.to_owned());
                    let _ = heard.send(Written { owner, generation, key, value });
                }
            })
        };
        let ended = engine.termination_watcher();
        tokio::select! {
            ended = ended => {
                let why = ended.err().map(|error| format!("{error:#}")).unwrap_or_default();
                tracing::error!(target: "steerdns::fleet::gossip", "gossip ended, and begins anew: {why}");
            }
            () = overweight(&engine) => {
                tracing::error!(
                    target: "steerdns::fleet::gossip",
                    "the values of the fleet take more than {} MiB: gossip begins anew", OCTETS_MAX >> 20
                );
                engine.abort();
            }
            () = serve(&engine, &mut asked, &mut own, &wires.0, &tell) => return,
        }
        drop(listener);
        tokio::time::sleep(AGAIN).await;
    }
}

/// Waits until the values of all servers take too much memory.
async fn overweight(engine: &ChitchatHandle) {
    loop {
        tokio::time::sleep(WEIGHED_EVERY).await;
        let engine = engine.chitchat();
        let engine = engine.lock().await;
        let values = engine.node_states().values().flat_map(|state| state.key_values());
        if values.map(|(key, value)| key.len() + value.len()).sum::<usize>() > OCTETS_MAX {
            return;
        }
    }
}

/// The values of this server.
#[derive(Default)]
struct Own {
    values: BTreeMap<String, String>,
    /// The keys of values that were too long.
    refused: BTreeSet<String>,
}

impl Own {
    /// Whether a value may be written. Logs the first one of a key that may not.
    fn admits(&mut self, key: &str, value: &str) -> bool {
        let octets = key.len() + value.len();
        if octets <= VALUE_MAX {
            self.refused.remove(key);
            return true;
        }
        if self.refused.insert(key.to_owned()) {
            tracing::error!(
                target: "steerdns::fleet::gossip",
                "`{key}` has {octets} octets, and the fleet takes {VALUE_MAX}: the others do not hear of it"
            );
        }
        false
    }
}

/// Serves requests until the last [`Gossip`] is dropped.
async fn serve(
    engine: &ChitchatHandle,
    asked: &mut mpsc::UnboundedReceiver<Request>,
    own: &mut Own,
    wires: &Shared,
    tell: &Telling,
) {
    let (mut requests, mut first) = (Vec::new(), 0);
    while asked.recv_many(&mut requests, 1000).await > 0 {
        let (mut written, mut is_any_urgent) = (Vec::new(), false);
        let mut frames = direct::Frames::new(engine.chitchat_id().generation_id);
        for request in requests.drain(..) {
            match request {
                Request::Write { key, value, haste } => {
                    if !own.admits(&key, &value) {
                        continue;
                    }
                    match haste {
                        Haste::Usual => {}
                        Haste::Soon => is_any_urgent = true,
                        Haste::First => frames.add(&key, &value),
                    }
                    written.push((key, value));
                }
                Request::Greet(name) => {
                    wires.know(&name);
                    let _ = engine.gossip(address(&name));
                }
            }
        }
        if written.is_empty() {
            continue;
        }
        let lacking: BTreeSet<Arc<str>> = frames.all().into_iter().flat_map(tell).collect();
        {
            let engine = engine.chitchat();
            let mut engine = engine.lock().await;
            for (key, value) in &written {
                engine.self_node_state().set(key, value);
            }
        }
        own.values.extend(written);
        lacking.iter().for_each(|name| _ = engine.gossip(address(name)));
        if is_any_urgent {
            let known = wires.known();
            first = if known.is_empty() { 0 } else { (first + TOLD_AT_ONCE) % known.len() };
            for name in known.iter().cycle().skip(first).take(known.len().min(TOLD_AT_ONCE)) {
                let _ = engine.gossip(address(name));
            }
        }
    }
}

fn config(name: &Arc<str>, generation: u64) -> ChitchatConfig {
    ChitchatConfig {
        chitchat_id: ChitchatId::new(Arc::clone(name), generation, address(name)),
        cluster_id: CLUSTER.into(),
        gossip_interval: EVERY,
        listen_addr: address(name),
        seed_nodes: Vec::new(),
        failure_detector_config: FailureDetectorConfig {
            initial_interval: EVERY,
            dead_node_grace_period: REMEMBERED,
            ..FailureDetectorConfig::default()
        },
        marked_for_deletion_grace_period: REMEMBERED,
        catchup_callback: None,
        extra_liveness_predicate: None,
    }
}

/// chitchat's transport: its messages go through [`Wires`].
struct Frames(Arc<Shared>);

struct Shared {
    send: Sending,
    cut: Cutting,
    inbox: Mutex<mpsc::Receiver<Message>>,
    told: mpsc::UnboundedSender<Written>,
    /// The servers that were ever linked, by the addresses that chitchat knows.
    names: std::sync::Mutex<BTreeMap<SocketAddr, Arc<str>>>,
    engine: std::sync::Mutex<Option<Arc<Mutex<Chitchat>>>>,
    stuck: std::sync::Mutex<Stuck>,
    requests: mpsc::WeakUnboundedSender<Request>,
}

impl Shared {
    fn know(&self, name: &Arc<str>) -> SocketAddr {
        let address = address(name);
        lock_ignore_poison(&self.names).entry(address).or_insert_with(|| Arc::clone(name));
        address
    }

    fn known(&self) -> Vec<Arc<str>> {
        lock_ignore_poison(&self.names).values().cloned().collect()
    }

    /// Steps over a value of another server that is too long to pass, and asks for the next ones.
    fn unblock(&self, from: &Arc<str>, message: &ChitchatMessage) {
        let engine = lock_ignore_poison(&self.engine).clone();
        // If the engine is busy, the next message is as good.
        let Some(Ok(mut engine)) = engine.as_ref().map(|engine| engine.try_lock()) else { return };
        if lock_ignore_poison(&self.stuck).see(from, message, &mut engine)
            && let Some(requests) = self.requests.upgrade()
        {
            let _ = requests.send(Request::Greet(Arc::clone(from)));
        }
    }
}

struct Ends(Arc<Shared>);

#[async_trait]
impl Transport for Frames {
    async fn open(&self, _: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(Ends(Arc::clone(&self.0))))
    }
}

#[async_trait]
impl Socket for Ends {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let name = lock_ignore_poison(&self.0.names).get(&to).cloned();
        if let Some(name) = name {
            (self.0.send)(&name, message.serialize_to_vec());
        }
        Ok(())
    }

    /// chitchat drops this future at will; a message that came is not lost then.
    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        let mut inbox = self.0.inbox.lock().await;
        loop {
            let Some((from, octets)) = inbox.recv().await else {
                // The server ends.
                return std::future::pending().await;
            };
            let address = self.0.know(&from);
            if let Some(told) = direct::read(&from, &octets) {
                told.into_iter().for_each(|written| _ = self.0.told.send(written));
                continue;
            }
            // At a malformed message, chitchat may panic instead of returning an error.
            match catch_unwind(|| ChitchatMessage::deserialize(&mut &*octets)) {
                Ok(Ok(message)) => {
                    self.0.unblock(&from, &message);
                    return Ok((address, message));
                }
                Ok(Err(_)) | Err(_) => (self.0.cut)(&from, "its message is malformed"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Wires between two servers, each with the other's name and inbox.
    fn wires(own: &'static str, to: mpsc::Sender<Message>, inbox: mpsc::Receiver<Message>) -> Wires {
        Wires {
            send: Box::new(move |_, frame| _ = to.try_send((own.into(), frame))),
            tell: Box::new(|_| Vec::new()),
            cut: Box::new(|_, what| panic!("{what}")),
            inbox,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_an_earlier_release_says_after_a_value_that_is_too_long_is_heard() {
        let ((to_new, of_new), (to_old, of_old)) = (mpsc::channel(100), mpsc::channel(100));
        let ((told, _told), (gossip, mut heard)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let new = Gossip::start("new".into(), 1, wires("new", to_old, of_new), Heard { told, gossip });
        // An earlier release writes values of any length.
        let Wires { send, cut, inbox, .. } = wires("old", to_new, of_old);
        let (told, inbox) = (mpsc::unbounded_channel().0, Mutex::new(inbox));
        let (names, engine, stuck) = Default::default();
        let (requests, _requests) = mpsc::unbounded_channel();
        let requests = requests.downgrade();
        let frames = Frames(Arc::new(Shared { send, cut, inbox, told, names, engine, stuck, requests }));
        frames.0.know(&"new".into());
        let old = spawn_chitchat(config(&"old".into(), 1), Vec::new(), &frames).await.unwrap();
        new.greet(&"old".into());
        for number in 0..30 {
            {
                let engine = old.chitchat();
                let mut engine = engine.lock().await;
                let values = engine.self_node_state();
                (0..5).for_each(|other| values.set(format!("votes/{other}"), number));
                values.set("incidents", format!("{number}").repeat(70_000));
                values.set("pulse", number);
            }
            let pulse = async {
                while let Some(written) = heard.recv().await {
                    if written.key == "pulse" && written.value == number.to_string() {
                        return;
                    }
                }
            };
            tokio::time::timeout(Duration::from_secs(5), pulse).await.expect("it is silent");
        }
    }
}
