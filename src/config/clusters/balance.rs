//! Parses `[balance]` in clusters.toml: capacity-based load balancing between clusters.

use crate::diagnostic::{Diagnostic, SourceSpan};
use crate::document::TableReader;
use steerdns_core::steering::balance::settings::{BalanceConfig, LoadWatermarks};

/// The parsed `[balance]` table.
#[derive(Clone, Debug)]
pub struct BalanceSection {
    pub span: Option<SourceSpan>,
    pub is_disabled: bool,
    pub settings: BalanceConfig,
}

pub(crate) fn parse_balance(root: &mut TableReader<'_>) -> BalanceSection {
    let is_present = root.peek("balance").is_some();
    let mut table = root.take_table_or_default("balance");
    let span = is_present.then(|| table.span().clone());
    let is_disabled = !table.take_bool("enabled");
    let raw_watermark = table.peek("low").or_else(|| table.peek("high"));
    let low = table.take_number("low");
    let high = table.take_number("high");
    let watermarks = LoadWatermarks::new(low, high);
    if let (None, Some(value)) = (watermarks, raw_watermark) {
        let message = format!("`low` ({low}) must not exceed `high` ({high})");
        root.report(Diagnostic::error(value.span, message).with_hint("decrease `low` or increase `high`"));
    }
    let settings = BalanceConfig {
        watermarks: watermarks.unwrap_or_default(),
        assumed_utilization: table.take_number("assumed"),
        hold_time: table.take_duration("hold"),
        follow_time: table.take_duration("follow"),
        damping: table.take_duration("damping"),
        report_expiry: table.take_duration("expiry"),
        demand_retention: table.take_duration("memory"),
    };
    if settings.hold_time < settings.follow_time {
        let diagnostic = Diagnostic::error(table.span().clone(), "`hold` must not be shorter than `follow`");
        root.report(diagnostic.with_hint(
            "increase `hold` so that clients have time to switch clusters before traffic is moved again",
        ));
    }
    table.finish();
    BalanceSection { span, is_disabled, settings }
}
