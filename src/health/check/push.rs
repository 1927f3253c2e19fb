//! Checks that publish a stream: their pace, and the names of their streams.

use std::time::Duration;

use super::kinds::Srt;

/// The default `interval` of a check that publishes: each probe runs the media server's hooks.
pub const PUSH_INTERVAL: Duration = Duration::from_secs(10);
/// The default `timeout` of a check that publishes. A push takes up to nine round trips and the time of the hooks. With a longer timeout,
/// a fleet would break the promise for a TTL of 20 s.
pub const PUSH_TIMEOUT: Duration = Duration::from_millis(3500);
/// The default `rise` of a check that publishes: five successes would keep a repaired node out for 50 s.
pub const PUSH_RISE: u32 = 2;

/// The placeholder of the probe's stream name in an SRT stream id.
pub const STREAM: &str = "${STREAM}";
/// The longest SRT stream id, in octets (draft-sharabayko-srt §3.2.1.3).
pub const STREAMID_MAX: usize = 512;
/// How many stream names a target has; its probes take them in turn. SRS before 6.0 keeps memory for each name that it ever saw, so their
/// number is bounded. At most ten probes start in a second, and none lasts over a minute, so a name is free when its turn comes again.
const NAMES: u32 = 1000;

/// What sets one probe's stream apart from those of all other probes, targets and nameservers. Media servers refuse a name that is in
/// use, and edges that forward to one origin share their names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamSuffix {
    /// Random octets that a nameserver draws once for a target.
    pub target: [u8; 5],
    /// The number of the probe among those of the target.
    pub probe: u32,
}

impl StreamSuffix {
    /// The probe's stream name: `publish` with the suffix before its query, such as `probe-3fa9c1d27b-017?key=…`.
    pub fn name(&self, publish: &str) -> String {
        let (name, query) = publish.split_at(publish.find('?').unwrap_or(publish.len()));
        let target: String = self.target.iter().map(|octet| format!("{octet:02x}")).collect();
        format!("{name}-{target}-{:03}{query}", self.probe % NAMES)
    }

    /// The stream id of a probe that publishes over SRT; by default in the syntax of SRT's access control guidelines.
    pub fn streamid(&self, srt: &Srt, publish: &str) -> String {
        let streamid = srt.streamid.as_deref().unwrap_or("#!::r=${STREAM},m=publish");
        streamid.replace(STREAM, &self.name(publish))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::check::{Check, Kind};
    use crate::health::council::SPREAD_MAX;
    use crate::health::promise::Detection;

    #[test]
    fn the_suffix_stands_before_the_query_and_names_repeat_after_a_thousand() {
        let suffix = |probe| StreamSuffix { target: [0x3f, 0xa9, 0xc1, 0xd2, 0x0b], probe };
        assert_eq!(suffix(17).name("probe?key=a?b"), "probe-3fa9c1d20b-017?key=a?b");
        assert_eq!(suffix(999).name("probe"), "probe-3fa9c1d20b-999");
        assert_eq!(suffix(1017).name("probe"), suffix(17).name("probe"));
    }

    #[test]
    fn the_defaults_keep_the_promise_of_a_ttl_of_20_s_in_a_fleet() {
        let check = Check { interval: PUSH_INTERVAL, timeout: PUSH_TIMEOUT, ..Check::new("c", Kind::Tcp, 1) };
        assert_eq!(Detection::worst(&check).total() + SPREAD_MAX, Duration::from_millis(19_900));
    }
}
