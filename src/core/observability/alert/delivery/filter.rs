//! Filters the alerts that a receiver gets.

use std::sync::Arc;

use crate::observability::alert::condition::{AlertKind, AlertLabel, AlertSeverity};
use crate::observability::alert::notification::Alert;

/// Selects the alerts for a receiver. An alert must match all three criteria. The default matches every alert.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AlertFilter {
    pub min_severity: AlertSeverity,
    /// The accepted kinds, to which those that suppress them are added; empty means all.
    pub kinds: Vec<AlertKind>,
    /// The accepted regions of the affected cluster; empty means all. An alert without a cluster, such as
    /// `AllDown`, matches every region.
    pub regions: Vec<Arc<str>>,
}

impl AlertFilter {
    pub fn matches(&self, alert: &Alert) -> bool {
        let kind = alert.identity.kind;
        let is_in_region = match &alert.region {
            Some(region) => self.regions.contains(region),
            None => alert.identity.label(AlertLabel::Cluster).is_none(),
        };
        let mut wanted = self.kinds.iter().filter(|listed| listed.severity() >= self.min_severity);
        let is_listed = wanted.any(|listed| *listed == kind || listed.inhibitors().contains(&kind));

        alert.severity() >= self.min_severity
            && (self.kinds.is_empty() || is_listed)
            && (self.regions.is_empty() || is_in_region)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::observability::alert::condition::AlertKey;

    #[test]
    fn severity_kind_and_region_must_all_match() {
        let alert = |kind, cluster: Option<&str>, region: Option<&str>| Alert {
            facts: None,
            identity: AlertKey {
                kind,
                labels: cluster.iter().map(|key| (AlertLabel::Cluster, (*key).into())).collect(),
            },
            summary: String::new(),
            since: Duration::ZERO,
            region: region.map(Arc::from),
            is_shared: false,
            is_drill: false,
            is_noncritical: false,
        };
        let alerts = [
            alert(AlertKind::NodeDown, Some("sin"), Some("asia")),
            alert(AlertKind::ClusterDown, Some("sin"), Some("asia")),
            alert(AlertKind::ClusterDown, Some("fra"), Some("europe")),
            alert(AlertKind::ClusterDown, Some("lab"), None),
            alert(AlertKind::AllDown, None, None),
        ];
        let matches = |filter: &AlertFilter| alerts.each_ref().map(|alert| u8::from(filter.matches(alert)));
        let asia = AlertFilter { regions: vec!["asia".into()], ..AlertFilter::default() };
        assert_eq!(matches(&AlertFilter::default()), [1; 5]);
        assert_eq!(matches(&asia), [1, 1, 0, 0, 1]);
        assert_eq!(
            matches(&AlertFilter { min_severity: AlertSeverity::Critical, ..asia.clone() }),
            [0, 1, 0, 0, 1]
        );
        for (kind, expected) in [
            (AlertKind::NodeDown, [1, 1, 0, 0, 1]),
            (AlertKind::ClusterDown, [0, 1, 0, 0, 1]),
            (AlertKind::AllDown, [0, 0, 0, 0, 1]),
            (AlertKind::CertificateLastDays, [0; 5]),
        ] {
            assert_eq!(matches(&AlertFilter { kinds: vec![kind], ..asia.clone() }), expected, "{kind:?}");
        }
    }
}
