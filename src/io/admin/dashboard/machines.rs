//! Renders the machines of a site with several roles.

use std::collections::HashMap;

use maud::{Html, html};

use super::health::HealthBadge;
use super::list::{ListPage, OptionalColumn};
use super::nodes::NODES_PER_PAGE;
use super::{DashboardData, actions, render_heading};
use steerdns_core::observability::status::{ClusterStatus, NodeStatus};
use steerdns_core::topology::machines::MachineId;

/// A machine's node in each of its roles. There is at least one.
type MachineRoles<'s> = Vec<(&'s ClusterStatus, &'s NodeStatus)>;

pub(super) fn render_machines(data: &DashboardData, parts: &[&ClusterStatus]) -> Html {
    let machines = group_by_machine(parts);
    let page = ListPage::new(&machines, &data.params, "page", NODES_PER_PAGE);
    let controls = page.items.iter().map(|roles| actions::render_node_actions(data, roles[0].0, roles[0].1));
    let controls = OptionalColumn::new("Actions", "actions", controls);

    html! {
        (render_heading("Machines", "/nodes"))
        table.rows #machine-table {
            thead { tr { th scope="col" { "Machine" } th scope="col" { "Roles" } (controls.render_header()) } }
            @for (index, roles) in page.items.iter().enumerate() {
                tbody id={ "machine-" (roles[0].1.node) } { tr {
                    th scope="row" { (roles[0].1.node) }
                    td.checks {
                        @for (part, node) in roles {
                            p {
                                a href=(data.params.cluster_url(&part.cluster)) { (part.cluster) }
                                " " (HealthBadge::new(node.state, None).to_markup())
                            }
                        }
                    }
                    (controls.render_cell(index))
                } }
            }
        }
        (page.render_links(&data.params, "nodes", "machines"))
    }
}

/// Keeps the order of the configuration.
fn group_by_machine<'s>(parts: &[&'s ClusterStatus]) -> Vec<MachineRoles<'s>> {
    let mut machines: Vec<MachineRoles<'s>> = Vec::new();
    let mut indexes: HashMap<&MachineId, usize> = HashMap::new();
    for &part in parts {
        for node in &part.nodes {
            let index = *indexes.entry(&node.machine).or_insert(machines.len());
            match machines.get_mut(index) {
                Some(roles) => roles.push((part, node)),
                None => machines.push(vec![(part, node)]),
            }
        }
    }
    machines
}
