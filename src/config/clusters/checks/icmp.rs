//! Parses the settings of `icmp` checks.

use crate::diagnostic::Diagnostic;
use crate::document::TableReader;
use steerdns_core::health::check::{IcmpCheck, IcmpLossLimit};

pub(super) fn parse_icmp_check(table: &mut TableReader<'_>) -> IcmpCheck {
    let raw_loss_max = table.take("loss_max");
    let max = raw_loss_max.as_ref().and_then(|value| value.parse_number());
    if let Some(value) = table.peek("window")
        && raw_loss_max.is_none()
    {
        let diagnostic = Diagnostic::error(value.key_span, "`window` requires `loss_max`");
        table.report(diagnostic.with_hint("add a limit such as `loss_max = 0.2`, or remove `window`"));
    }
    let window = table.take_integer("window");
    IcmpCheck { loss: max.map(|max| IcmpLossLimit { max, window }) }
}
