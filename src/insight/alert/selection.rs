//! Which alerts a receiver gets.

use std::sync::Arc;

use super::condition::{Kind, Label, Severity};
use super::notification::Alert;

/// The alerts that a receiver gets: those that pass all three tests. The default passes all.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Selection {
    /// The least severity.
    pub least: Severity,
    /// The kinds; empty: all.
    pub kinds: Vec<Kind>,
    /// The regions of the affected cluster; empty: all. An alert about no cluster, such as `AllDown`, concerns every region.
    pub regions: Vec<Arc<str>>,
}

impl Selection {
    /// Whether the receiver gets an alert.
    pub fn has(&self, alert: &Alert) -> bool {
        let kind = alert.identity.kind;
        let is_of_region = match &alert.region {
            Some(region) => self.regions.contains(region),
            None => alert.identity.label(Label::Cluster).is_none(),
        };
        kind.severity() >= self.least
            && (self.kinds.is_empty() || self.kinds.contains(&kind))
            && (self.regions.is_empty() || is_of_region)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::insight::alert::condition::Identity;

    #[test]
    fn severity_kind_and_region_must_all_fit() {
        let alert = |kind, cluster: Option<&str>, region: Option<&str>| Alert {
            identity: Identity {
                kind,
                labels: cluster.iter().map(|key| (Label::Cluster, (*key).into())).collect(),
            },
            summary: String::new(),
            since: Duration::ZERO,
            region: region.map(Arc::from),
            is_shared: false,
        };
        let alerts = [
            alert(Kind::NodeDown, Some("sin"), Some("asia")),
            alert(Kind::ClusterDown, Some("sin"), Some("asia")),
            alert(Kind::ClusterDown, Some("fra"), Some("europe")),
            alert(Kind::ClusterDown, Some("lab"), None),
            alert(Kind::AllDown, None, None),
        ];
        let gets = |selection: &Selection| alerts.each_ref().map(|alert| u8::from(selection.has(alert)));
        let asia = Selection { regions: vec!["asia".into()], ..Selection::default() };
        assert_eq!(gets(&Selection::default()), [1; 5]);
        assert_eq!(gets(&asia), [1, 1, 0, 0, 1]);
        assert_eq!(gets(&Selection { least: Severity::Critical, ..asia.clone() }), [0, 1, 0, 0, 1]);
        assert_eq!(gets(&Selection { kinds: vec![Kind::NodeDown], ..asia }), [1, 0, 0, 0, 0]);
    }
}
