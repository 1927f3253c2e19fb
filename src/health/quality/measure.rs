//! Measures of the paths to clusters: latency and loss, now and usually, minus the rise that all clusters share.

use std::collections::HashMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::health::baseline::median;
use crate::health::target::Aim;
use crate::health::way::Recent;
use crate::places::cluster::IpFamily;

/// The delay that a lost packet causes, in ms: the first retransmission timeout (RFC 6298 §2.1).
const RETRANSMISSION_MS: f64 = 1000.0;
/// Loss is capped here, to keep its cost finite.
const LOSS_MAX: f64 = 0.9;
/// The fewest lost probes that count: one or two are accidents.
const LOST_MIN: u32 = 3;
/// The significance of loss in standard deviations. Three, as on Shewhart's control charts, since it is judged once a second, day and
/// night.
pub(super) const SIGMAS: f64 = 3.0;
/// The fewest measured clusters with which a rise can be attributed to this server's own network.
const CLUSTERS_MIN: usize = 3;

/// The paths to a cluster, by [`IpFamily`]; `None`: too few probes.
pub type Ways = [Option<Measure>; 2];

/// The latency and loss of the path to a cluster, now and usually.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Measure {
    /// The recent median probe duration of one target, in ms: the middle one when the cluster's targets are sorted by their rise over the
    /// usual.
    pub time_ms: f32,
    /// The usual probe duration, in ms, of the target that `time_ms` is about.
    pub usual_ms: f32,
    /// The cluster's probes in the window in which loss counts.
    pub probes: u32,
    /// How many of `probes` lost a packet.
    pub lost: u32,
    /// The share of lost probes.
    pub loss: f32,
    /// The usual share of lost probes.
    pub usual_loss: f32,
    /// By how much the lost share has risen for all clusters: the fault of this server's own network.
    pub common_loss: f32,
    /// The delay, in ms, that excess loss causes: the loss that is significantly above the sum of the usual and the common one.
    pub loss_ms: f32,
    /// By how much latency has risen for all clusters, in ms: the fault of this server's own network.
    pub common_ms: f32,
    /// By how much latency and the cost of loss exceed the usual, minus the common rise, in ms.
    pub rise_ms: f32,
}

/// Measures the paths to these clusters, by family.
pub fn measure(recent: &[(Arc<Aim>, Recent)], clusters: &[Arc<str>]) -> Vec<Ways> {
    let places: HashMap<&str, usize> = clusters.iter().map(|key| &**key).zip(0..).collect();
    let mut targets: Vec<[Vec<&Recent>; 2]> = clusters.iter().map(|_| Default::default()).collect();
    for (aim, recent) in recent {
        if let Some(at) = places.get(&*aim.key.cluster) {
            targets[*at][IpFamily::from_address(aim.key.address) as usize].push(recent);
        }
    }
    let mut ways: Vec<Ways> = targets.iter().map(|of| [Measure::of(&of[0]), Measure::of(&of[1])]).collect();
    for family in IpFamily::ALL {
        let mut measures: Vec<&mut Measure> =
            ways.iter_mut().filter_map(|ways| ways[family as usize].as_mut()).collect();
        let common = |of: fn(&Measure) -> f32| match measures.len() >= CLUSTERS_MIN {
            true => median(&mut measures.iter().map(|measure| of(measure)).collect::<Vec<_>>()).max(0.0),
            false => 0.0,
        };
        let common_ms = common(|measure| measure.time_ms - measure.usual_ms);
        let common_loss = common(|measure| measure.loss - measure.usual_loss);
        let probes = measures.iter().map(|measure| measure.probes).sum();
        for measure in &mut measures {
            measure.less(common_ms, common_loss, probes);
        }
    }
    ways
}

impl Measure {
    /// The measure of a cluster's targets of one family, before the common rise is subtracted.
    fn of(targets: &[&Recent]) -> Option<Measure> {
        let mut times: Vec<(f32, f32)> =
            targets.iter().map(|target| (target.time_ms(), target.usual.ms)).collect();
        times.sort_unstable_by(|one, other| (one.0 - one.1).total_cmp(&(other.0 - other.1)));
        let (time_ms, usual_ms) = *times.get(times.len().checked_sub(1)? / 2)?;
        let probes: u32 = targets.iter().map(|target| target.probes).sum();
        let lost: u32 = targets.iter().map(|target| target.lost).sum();
        let usually: f64 =
            targets.iter().map(|target| f64::from(target.probes) * f64::from(target.usual.loss)).sum();
        let of_all = f64::from(probes.max(1));
        let usual_loss = usually / of_all;
        Some(Measure {
            time_ms,
            usual_ms,
            probes,
            lost,
            loss: (f64::from(lost) / of_all) as f32,
            usual_loss: usual_loss as f32,
            ..Measure::default()
        })
    }

    /// Subtracts what all clusters have in common. `probes` is the number of probes behind the common loss.
    ///
    /// Only the significant part of the excess loss counts: the lower bound of Newcombe's interval for a difference (method 10 of *Interval
    /// Estimation for the Difference between Independent Proportions*, 1998).
    fn less(&mut self, common_ms: f32, common_loss: f32, probes: u32) {
        let (loss, common) = (f64::from(self.loss), f64::from(common_loss));
        let (least, _) = score(loss, self.probes, SIGMAS);
        let most = if common > 0.0 { score(common, probes, SIGMAS).1 } else { 0.0 };
        let expected = f64::from(self.usual_loss) + common;
        let beyond = loss - expected - (loss - least).hypot(most - common);
        self.loss_ms = match self.lost >= LOST_MIN && beyond > 0.0 {
            true => (loss_ms(expected + beyond) - loss_ms(expected)) as f32,
            false => 0.0,
        };
        (self.common_ms, self.common_loss) = (common_ms, common_loss);
        self.rise_ms = self.time_ms - self.usual_ms + self.loss_ms - common_ms;
    }
}

/// The confidence interval of a share that was observed in this number of `probes`: Wilson's score interval (*Probable
/// Inference, the Law of Succession, and Statistical Inference*, 1927).
pub(super) fn score(share: f64, probes: u32, sigmas: f64) -> (f64, f64) {
    let (n, z2) = (f64::from(probes.max(1)), sigmas * sigmas);
    let (middle, of) = (share + z2 / (2.0 * n), 1.0 + z2 / n);
    let around = sigmas * (share * (1.0 - share) / n + z2 / (4.0 * n * n)).sqrt();
    (((middle - around) / of).max(0.0), ((middle + around) / of).min(1.0))
}

/// The average delay from retransmissions at this loss, in ms. Retransmissions may be lost, too.
fn loss_ms(loss: f64) -> f64 {
    let loss = loss.clamp(0.0, LOSS_MAX);
    RETRANSMISSION_MS * loss / (1.0 - loss)
}
