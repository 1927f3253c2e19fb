//! Gives offline commands the nodes that the server last had from the clusters' inventories. These commands
//! never contact an inventory themselves.

use std::path::Path;
use std::sync::Arc;

use crate::cli::print_stderr_line;
use steerdns_core::authority::dynamic::DynamicZones;
use steerdns_core::authority::plan::Plan;
use steerdns_core::base::text::{format_count, format_list};
use steerdns_core::topology::membership::Memberships;
use steerdns_core::topology::succession::copy_renamed_memberships;
use steerdns_io::state;

/// The nodes from inventories in a server's state directory. A running server updates them on every change.
#[derive(Default)]
pub(crate) struct StoredNodes {
    memberships: Memberships,
    /// Why the stored nodes cannot be read.
    error: Option<String>,
}

impl StoredNodes {
    /// There are no nodes if the file is missing or unreadable.
    pub(crate) fn read(state_dir: &Path) -> StoredNodes {
        match state::read_memberships(state_dir) {
            Ok(memberships) => StoredNodes { memberships, error: None },
            Err(error) => StoredNodes { error: Some(error), ..StoredNodes::default() },
        }
    }

    pub(crate) fn from_memberships(memberships: Memberships) -> StoredNodes {
        StoredNodes { memberships, error: None }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.memberships.is_empty()
    }

    pub(crate) fn follow_renames(&mut self, old: &Plan, new: &Plan) {
        copy_renamed_memberships(&mut self.memberships, &old.inventory, &new.inventory);
    }

    /// A cluster that has an inventory but no stored node list keeps its stand-in nodes.
    pub(crate) fn apply_to(&self, plan: &Arc<Plan>) -> Arc<Plan> {
        if self.is_empty() { Arc::clone(plan) } else { plan.with_memberships(&self.memberships) }
    }

    /// Returns lines that say which clusters with an inventory have a stored node list.
    pub(crate) fn describe(&self, plan: &Plan) -> Vec<String> {
        let mut stored = Vec::new();
        let mut missing = Vec::new();
        for cluster in plan.inventory.clusters.iter().filter(|cluster| cluster.discovery.is_some()) {
            match self.memberships.get(&*cluster.key) {
                Some(nodes) => {
                    let count =
                        nodes.listed.len() + nodes.retained.len() + nodes.failed.len() + nodes.draining.len();
                    stored.push(format!("`{}` ({})", cluster.key, format_count(count, "node")));
                }
                None => missing.push(&*cluster.key),
            }
        }
        let mut lines = Vec::new();
        if !stored.is_empty() {
            lines.push(format!("found a stored inventory list for {}", stored.join(", ")));
        }
        if !missing.is_empty() {
            lines.extend(self.error.clone());
            lines.push(format!(
                "no stored inventory list for {}; using placeholder nodes instead",
                format_list(&missing, "or")
            ));
        }
        lines
    }

    pub(crate) fn print_notes(&self, plan: &Plan) {
        for line in self.describe(plan) {
            print_stderr_line(format_args!("steerdns: {line}"));
        }
    }
}

/// Also prints to standard error which clusters have stored nodes.
pub(crate) fn add_stored_nodes(plan: Plan, state_dir: &Path) -> Arc<Plan> {
    let stored = StoredNodes::read(state_dir);
    stored.print_notes(&plan);
    stored.apply_to(&Arc::new(plan))
}

/// Adds the addresses registered by DNS UPDATE as nodes, from the journal in `state_dir`. Without any
/// records, the plan keeps its stand-in nodes, as if every cluster had registered every name.
pub(crate) fn add_dynamic_nodes(plan: Arc<Plan>, state_dir: &Path) -> (Arc<Plan>, DynamicZones) {
    let journal = plan
        .accepts_updates()
        .then(|| state::read_journal(state_dir).journal)
        .filter(|journal| journal.entry_count() > 0);
    let dynamic = journal.map(|journal| DynamicZones::from_journal(&journal, &plan)).unwrap_or_default();
    let has_records = dynamic.iter().next().is_some();
    (if has_records { dynamic.plan_with_dynamic_nodes(&plan) } else { plan }, dynamic)
}
