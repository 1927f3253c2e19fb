//! Describes whose result decides a health status, for `nodes` and `explain`.

use crate::health::verdict_source::VerdictSource;

/// Returns a phrase for operators, unless this nameserver's own probes decide.
pub fn describe_source(source: VerdictSource, address: &str) -> Option<&'static str> {
    Some(match source {
        VerdictSource::Probes => return None,
        VerdictSource::OtherFamily if address.contains(':') => {
            "has no result of its own, and follows the node's IPv4 result"
        }
        VerdictSource::OtherFamily => "has no result of its own, and follows the node's IPv6 result",
        VerdictSource::RecoveryVeto => "kept down by one vote, because the others may be outdated",
        VerdictSource::Votes => "decided by the fleet's vote",
        VerdictSource::PeersStarting => "decided by the nameservers that can probe it",
        VerdictSource::LastVotes => "decided by the fleet's last vote",
        VerdictSource::Handoff => "keeps its last status while its probes move between nameservers",
        VerdictSource::Frozen => "keeps its last status while this nameserver is isolated",
        VerdictSource::FamilyLost => "counts as up while this nameserver lacks its address family",
        VerdictSource::EarlierCheck => "keeps the status of its earlier health check",
        VerdictSource::StoppedStream => {
            "counts as down until its first result, because the stream has stopped"
        }
        VerdictSource::Restored => "keeps its status from before the restart",
    })
}
