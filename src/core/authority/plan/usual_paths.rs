//! Derives the plan that applies once the temporary trouble in its RTT tables has ended.

use super::{Plan, ServiceRoute};
use crate::steering::path_trouble::remove_trouble;
use crate::topology::geo::location_table::LocationTable;

impl Plan {
    /// Returns a copy in which `routes` rank the clusters by their usual RTTs. Compiles their maps again.
    pub(crate) fn with_usual_paths(&self, routes: &[&ServiceRoute], locations: &LocationTable) -> Plan {
        let mut policies = self.policies.clone();
        policies.iter_mut().for_each(|policy| remove_trouble(&mut policy.rtt_rows));

        self.with_policies(self.compile_policies(policies, routes, locations, 0))
    }
}
