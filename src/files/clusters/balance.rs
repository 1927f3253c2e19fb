//! `[balance]` of clusters.toml: how clients are divided among clusters by their capacity.

use crate::files::document::Table;
use crate::files::issue::{At, Issue};
use crate::steering::balance::settings::{BalanceConfig, LoadWatermarks};

/// How load is balanced.
#[derive(Clone, Debug)]
pub struct Balancing {
    /// Where `[balance]` is written.
    pub at: Option<At>,
    /// Whether `enabled` is false.
    pub is_off: bool,
    /// The settings.
    pub settings: BalanceConfig,
}

/// Takes `[balance]` from clusters.toml.
pub fn balance(root: &mut Table<'_>, issues: &mut Vec<Issue>) -> Balancing {
    let is_written = root.peek("balance").is_some();
    let mut table = root.part("balance", issues);
    let at = is_written.then(|| table.at().clone());
    let is_off = !table.flag("enabled", issues);
    let written = table.peek("low").or_else(|| table.peek("high"));
    let (low, high) = (table.number("low", issues), table.number("high", issues));
    let marks = LoadWatermarks::new(low, high);
    if let (None, Some(value)) = (marks, written) {
        let what = format!("`low` is {low}, and `high` is {high}");
        issues.push(Issue::error(value.at, what).remedy("`low` must not exceed `high`"));
    }
    let settings = BalanceConfig {
        watermarks: marks.unwrap_or_default(),
        assumed_utilization: table.number("assumed", issues),
        hold_time: table.duration("hold", issues),
        follow_time: table.duration("follow", issues),
        damping: table.duration("damping", issues),
        report_expiry: table.duration("expiry", issues),
        demand_retention: table.duration("memory", issues),
    };
    if settings.hold_time < settings.follow_time {
        let issue = Issue::error(table.at().clone(), "`hold` is shorter than `follow`");
        issues.push(issue.remedy("clients must be able to follow before a slot moves again"));
    }
    table.finish(issues);
    Balancing { at, is_off, settings }
}
