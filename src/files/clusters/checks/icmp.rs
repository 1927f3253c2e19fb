//! The keys of icmp checks.

use crate::files::document::Table;
use crate::files::issue::Issue;
use crate::health::check::{IcmpCheck, IcmpLossLimit};

pub(super) fn icmp(table: &mut Table<'_>, issues: &mut Vec<Issue>) -> IcmpCheck {
    let written = table.take("loss_max");
    let max = written.as_ref().and_then(|value| value.number(issues));
    if let Some(value) = table.peek("window").filter(|_| written.is_none()) {
        let issue = Issue::error(value.key_at, "without a `loss_max` there is no `window`");
        issues.push(issue.remedy("write `loss_max = 0.2`, or leave `window` out"));
    }
    let window = table.whole("window", issues);
    IcmpCheck { loss: max.map(|max| IcmpLossLimit { max, window }) }
}
