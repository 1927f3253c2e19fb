//! Default timing and stream names for checks that publish a stream.

use std::time::Duration;

use super::kinds::SrtCheck;
use crate::base::text::encode_hex;

/// The default `interval` of a publishing check. It is long because each probe runs the media server's hooks.
pub const PUBLISH_INTERVAL: Duration = Duration::from_secs(10);
/// The default `timeout` of a publishing check. Publishing takes up to nine round trips plus the time for the
/// hooks. With a longer timeout, a fleet would exceed the detection bound for a TTL of 20 s.
pub const PUBLISH_TIMEOUT: Duration = Duration::from_millis(3500);
/// The default `rise` of a publishing check. Requiring five successes would keep a repaired node out of
/// rotation for 50 s.
pub const PUBLISH_RISE: u32 = 2;

/// The placeholder for the probe's stream name in an SRT stream ID or a WHIP path.
pub const STREAM_PLACEHOLDER: &str = "${STREAM}";
/// The maximum length of an SRT stream ID, in bytes (draft-sharabayko-srt §3.2.1.3).
pub const MAX_STREAMID_LEN: usize = 512;
/// The number of stream names that a target's probes cycle through. It is bounded because SRS before 6.0
/// retains memory for every name it has seen. At most ten probes start per second and none lasts over a
/// minute, so a name is free by the time it is reused.
const STREAM_NAMES_PER_TARGET: u32 = 1000;

/// Makes a probe's stream name unique across probes, targets and nameservers. Media servers reject a name
/// that is in use, and edges that forward to the same origin share one namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamSuffix {
    /// Random bytes that a nameserver generates once per target.
    pub target: [u8; 5],
    /// The probe's sequence number for this target.
    pub probe: u32,
}

impl StreamSuffix {
    /// Inserts this suffix into `publish` before its query string, such as `probe-3fa9c1d27b-017?key=…`.
    pub fn stream_name(&self, publish: &str) -> String {
        let (name, query) = publish.split_at(publish.find('?').unwrap_or(publish.len()));
        let target = encode_hex(self.target);
        format!("{name}-{target}-{:03}{query}", self.probe % STREAM_NAMES_PER_TARGET)
    }

    /// Fills the stream name into the check's `streamid`. The default template uses the syntax of SRT's
    /// access control guidelines.
    pub fn srt_stream_id(&self, srt: &SrtCheck, publish: &str) -> String {
        let streamid = srt.streamid.as_deref().unwrap_or("#!::r=${STREAM},m=publish");
        streamid.replace(STREAM_PLACEHOLDER, &self.stream_name(publish))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::check::{CheckKind, HealthCheck};
    use crate::health::detection_bound::DetectionBound;
    use crate::health::quorum::MAX_VOTE_PROPAGATION;

    #[test]
    fn suffix_precedes_the_query_and_names_repeat_after_1000_probes() {
        let suffix = |probe| StreamSuffix { target: [0x3f, 0xa9, 0xc1, 0xd2, 0x0b], probe };
        assert_eq!(suffix(17).stream_name("probe?key=a?b"), "probe-3fa9c1d20b-017?key=a?b");
        assert_eq!(suffix(999).stream_name("probe"), "probe-3fa9c1d20b-999");
        assert_eq!(suffix(1017).stream_name("probe"), suffix(17).stream_name("probe"));
    }

    #[test]
    fn defaults_detect_a_failure_within_a_20_s_ttl_in_a_fleet() {
        let check = HealthCheck {
            interval: PUBLISH_INTERVAL,
            timeout: PUBLISH_TIMEOUT,
            ..HealthCheck::new("c", CheckKind::Tcp, 1)
        };
        assert_eq!(
            DetectionBound::worst_case(&check).total() + MAX_VOTE_PROPAGATION,
            Duration::from_millis(19_900)
        );
    }
}
