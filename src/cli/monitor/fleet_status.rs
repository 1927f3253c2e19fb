//! The output of `steerdns status --fleet`.

use crate::cli::support::table::{format_age, format_table};
use steerdns_core::base::text::format_count;
use steerdns_core::observability::alert::condition::git_sync::short_commit_id;
use steerdns_core::observability::status::{NameserverStatus, ServerStatus};

/// Formats the `fleet` part of the `/status` reply.
pub(crate) fn format_fleet_status(status: &ServerStatus, use_color: bool) -> String {
    let Some(fleet) = status.parse_fleet() else {
        return "this nameserver is not a member of a fleet; see `steerdns fleet --help`\n".into();
    };
    if let Some(reason) = &fleet.outside {
        return format!(
            "{} has been running standalone since {}: {reason}\n",
            fleet.server, fleet.outside_since
        );
    }

    let servers = &fleet.servers;
    let mut rows = vec![
        ["nameserver", "region", "status", "changes", "commit", "config", "geoip", "clock offset", "version"]
            .map(str::to_owned)
            .to_vec(),
    ];
    rows.extend(servers.iter().map(|server| nameserver_row(server, &servers[0])));

    let lagging = servers.iter().filter(|server| server.heard && server.lacks > 0).count();
    let unreachable = servers.iter().filter(|server| !server.heard).count();
    let nameservers = format_count(servers.len(), "nameserver");
    let differences = fleet.describe_differences().join(", ");
    let headline = match (lagging, unreachable) {
        _ if fleet.alone && servers.len() > 1 => {
            "this nameserver cannot reach any other fleet member and is operating independently".into()
        }
        (0, 0) if differences.is_empty() => format!("the fleet is in sync ({nameservers})"),
        (0, 0) if fleet.differ.iter().any(|aspect| aspect == "records") => {
            format!("the fleet ({nameservers}) is inconsistent, with differences in {differences}")
        }
        (0, 0) => format!("replication is up to date on {nameservers}, but they differ in {differences}"),
        (0, _) => format!("{unreachable} of {} nameservers cannot be reached", servers.len()),
        _ => format!("replication is behind on {lagging} of {} nameservers", servers.len()),
    };

    let table: String = format_table(&rows, use_color).iter().map(|line| format!("  {line}\n")).collect();
    format!("{headline}\n\n{table}")
}

/// Returns the table row that compares `server` with `local`, the nameserver that reported the status.
fn nameserver_row(server: &NameserverStatus, local: &NameserverStatus) -> Vec<String> {
    let reachability = match (server.heard, server.heard_s_ago) {
        (true, _) => "up".to_owned(),
        (_, Some(seconds)) => format!("unreachable for {}", format_age(seconds)),
        _ => return vec![server.server.clone(), server.region.clone(), "never seen".into()],
    };
    let changes = match server.lacks {
        0 if server.heard && server.records != local.records => "records differ".to_owned(),
        0 if server.local_overrides > 0 => format_count(server.local_overrides, "local override"),
        0 => "in sync".to_owned(),
        count => format!("{count} behind"),
    };
    let compare = |theirs: &str, ours: &str| if theirs == ours { "same" } else { "differs" }.to_owned();
    let config = if server.has_same_config(local) { "same" } else { "differs" }.to_owned();
    vec![
        server.server.clone(),
        server.region.clone(),
        reachability,
        changes,
        short_commit_id(server.commit.as_deref().unwrap_or_default()).into(),
        config,
        compare(&server.geoip, &local.geoip),
        format!("{:+.1}s", server.clock_ahead_s),
        server.version.clone(),
    ]
}
