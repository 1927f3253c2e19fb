//! Viewers all over the world, who each ask once a second, and the errors in their answers.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use super::farm::{CLUSTERS, Farm, NODES, Want, node_at};
use crate::support::ask::{Answer, Question};
use crate::support::pulse::Pulse;
use crate::support::served::{client, exchange};

/// The number of viewers' networks.
const NETWORKS: usize = 410;
/// One in so many viewers wants the stream.
const STREAMS: usize = 5;
/// The TTL of the services.
const TTL: Duration = Duration::from_secs(20);
/// The time within which a recovered node must be back in the answers: `rise` successes one interval apart, up to one interval before the
/// first, and some time for the machine.
const BACK_WITHIN: Duration = Duration::from_millis(7500);
/// An answer that comes within this time tells what the server answered at that time.
const PROMPT: Duration = Duration::from_millis(100);
/// The most error lines that are printed.
const WORDS_MAX: usize = 20;

/// When an operator took a cluster out of the answers, or cleared that.
#[derive(Debug, Default)]
pub(crate) struct Ordered(Mutex<BTreeMap<usize, (bool, Option<Instant>)>>);

impl Ordered {
    /// Records a drain or its end.
    pub(crate) fn say(&self, cluster: usize, out: bool) {
        self.0.lock().unwrap().insert(cluster, (out, Some(Instant::now())));
    }

    /// Whether a cluster is drained, or was a second ago.
    fn is_out(&self, cluster: usize) -> bool {
        let said = self.0.lock().unwrap().get(&cluster).copied();
        said.is_some_and(|(out, since)| out || since.is_some_and(|since| since.elapsed().as_secs() < 1))
    }
}

/// An error in an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wrong {
    /// No answer, or one without an address.
    Empty,
    /// An address that has been dead for longer than the TTL.
    Dead,
    /// Another cluster, though the viewer's own has a working node.
    Far,
}

/// What a viewer got.
#[derive(Debug)]
pub(crate) struct Got {
    /// When the answer came, since the night began.
    pub(crate) at: Duration,
    /// The viewer's usual cluster.
    pub(crate) home: usize,
    pub(crate) want: Want,
    pub(crate) cluster: usize,
    pub(crate) nodes: Vec<usize>,
}

/// All viewers and their errors.
pub(crate) struct Viewers {
    socket: UdpSocket,
    questions: Vec<Question>,
    /// The usual cluster of each viewer.
    homes: Vec<usize>,
    /// By error: the seconds in which any viewer had it.
    wrong: BTreeMap<Wrong, Vec<u64>>,
    words: Vec<String>,
    seconds: u64,
    asked: u64,
    pulse: Pulse,
    /// All answers of the night that came promptly, so that their time is known.
    pub(crate) got: Vec<Got>,
}

/// The network of a viewer: in one of the blocks that the geofeed places near a cluster.
fn network(viewer: usize) -> String {
    let (cluster, low) = (viewer % CLUSTERS, viewer / CLUSTERS);
    format!("{}/24", Ipv4Addr::from(11 << 24 | (cluster as u32) << 20 | (low as u32) << 8))
}

/// What a viewer wants.
fn want(viewer: usize) -> Want {
    if (viewer / CLUSTERS).is_multiple_of(STREAMS) { Want::Stream } else { Want::Play }
}

impl Viewers {
    /// Determines each viewer's own cluster while all nodes are well.
    pub(crate) fn at_home(server: SocketAddr) -> Viewers {
        let question = |viewer| {
            let name = match want(viewer) {
                Want::Play => "play.live.example.com.",
                Want::Stream => "stream.live.example.com.",
            };
            Question::new(name, "A").subnet(&network(viewer))
        };
        let mut viewers = Viewers {
            socket: client(server),
            questions: (0..NETWORKS).map(question).collect(),
            homes: Vec::new(),
            wrong: BTreeMap::new(),
            words: Vec::new(),
            seconds: 0,
            asked: 0,
            pulse: Pulse::start(),
            got: Vec::new(),
        };
        viewers.socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let homes = (0..NETWORKS).map(|viewer| viewers.ask(viewer).expect("all is well").0);
        viewers.homes = homes.collect();
        let at_home = |cluster| viewers.homes.iter().filter(|home| **home == cluster).count();
        assert!(
            (0..CLUSTERS).all(|cluster| at_home(cluster) > NETWORKS / CLUSTERS / 2),
            "{:?}",
            viewers.homes
        );
        viewers
    }

    /// The stalls of this machine.
    pub(crate) fn pulse(&self) -> &Pulse {
        &self.pulse
    }

    /// For how long this machine stood still during this last time.
    fn stalled(&self, last: Duration) -> Duration {
        let now = Instant::now();
        self.pulse.stalled(now.checked_sub(last).unwrap_or(now), now)
    }

    /// The cluster and the nodes that a viewer gets; `None`: no address.
    fn ask(&mut self, viewer: usize) -> Option<(usize, Vec<usize>)> {
        self.asked += 1;
        let mut query = self.questions[viewer].octets();
        query[..2].copy_from_slice(&(self.asked as u16).to_be_bytes());
        let answer = Answer::read(&exchange(&self.socket, &query).ok()?, None);
        let nodes: Vec<_> = answer.addresses().into_iter().filter_map(node_at).collect();
        Some((nodes.first()?.0, nodes.iter().map(|(_, node)| *node).collect()))
    }

    /// Lets all viewers ask once, and judges the answers by the true state.
    pub(crate) fn look(&mut self, farm: &Farm, ordered: &Ordered, begun: Instant) {
        for viewer in 0..NETWORKS {
            let (home, want) = (self.homes[viewer], want(viewer));
            let (asked, answer, at) = (begun.elapsed(), self.ask(viewer), begun.elapsed());
            let prompt = answer.clone().filter(|_| at - asked < PROMPT);
            self.got.extend(prompt.map(|(cluster, nodes)| Got { at, home, want, cluster, nodes }));
            let wrong = match answer {
                None => Some((Wrong::Empty, String::new())),
                Some((cluster, nodes)) => {
                    let dead = nodes
                        .iter()
                        .find(|node| farm.ill_for(cluster, **node, want).is_some_and(|ill| ill > TTL));
                    let well = (0..NODES).find(|node| {
                        let well = farm.well_for(home, *node, want);
                        well.is_some_and(|well| well > BACK_WITHIN + self.stalled(well))
                    });
                    match (dead, well) {
                        (Some(node), _) => Some((Wrong::Dead, format!("node {node} of {cluster}"))),
                        (None, Some(node)) if cluster != home && !ordered.is_out(home) => {
                            Some((Wrong::Far, format!("{cluster}, though node {node} is well")))
                        }
                        _ => None,
                    }
                }
            };
            let Some((wrong, what)) = wrong else { continue };
            let seconds = self.wrong.entry(wrong).or_default();
            if seconds.last() != Some(&self.seconds) {
                seconds.push(self.seconds);
                if self.words.len() < WORDS_MAX {
                    self.words.push(format!("{} s: {wrong:?} for a viewer of {home}: {what}", self.seconds));
                }
            }
        }
        self.seconds += 1;
    }

    /// The number of seconds in which any viewer had this error.
    pub(crate) fn seconds_of(&self, wrong: Wrong) -> usize {
        self.wrong.get(&wrong).map_or(0, Vec::len)
    }
}

impl fmt::Display for Viewers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [empty, dead, far] = [Wrong::Empty, Wrong::Dead, Wrong::Far].map(|wrong| self.seconds_of(wrong));
        write!(
            f,
            "{} s, {NETWORKS} client networks, {} answers: in {empty} s one was empty, in {dead} s one had a node that had been dead for \
             longer than a TTL, in {far} s one was far though a near node was well",
            self.seconds, self.asked
        )?;
        self.words.iter().try_for_each(|word| write!(f, "\n  {word}"))
    }
}
