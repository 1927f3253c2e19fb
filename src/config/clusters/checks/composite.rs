//! Parses composite checks, which combine other checks: `all`, `any` and `at-least`.

use std::sync::Arc;

use crate::diagnostic::{Diagnostic, SourceSpan};
use crate::document::{SpannedValue, TableReader};
use crate::schema::check_kind::CompositeMode;
use steerdns_core::authority::plan::effective_settings::TIMING_KEYS;
use steerdns_core::base::text::format_list;

const MEMBERS_MAX: usize = 16;

/// A parsed composite check whose members are still names.
#[derive(Clone, Debug)]
pub struct RawComposite {
    /// The names of the member checks, lowest layer first.
    pub members: Vec<SpannedValue<Arc<str>>>,
    /// How many members must be up, from 1 to all of them.
    pub min_up: u8,
    /// Whether the check has a `port` of its own.
    pub has_port: bool,
    /// The span of `of`.
    pub span: SourceSpan,
}

pub(super) fn parse_composite_check(
    table: &mut TableReader<'_>,
    mode: CompositeMode,
    has_port: bool,
) -> RawComposite {
    let list = table.take_required("of");
    let span = list.as_ref().map_or_else(|| table.span().clone(), |value| value.span.clone());
    let elements = list.map(|value| value.parse_list());
    let elements = elements.unwrap_or_default();
    if elements.len() > MEMBERS_MAX {
        table.report(
            Diagnostic::error(span.clone(), format!("too many checks in `of`: {}", elements.len()))
                .with_hint(format!("the maximum is {MEMBERS_MAX}")),
        );
    }

    let mut members: Vec<SpannedValue<Arc<str>>> = Vec::new();
    let references: Vec<_> = elements.iter().filter_map(|value| value.parse_reference()).collect();
    for reference in references {
        match members.iter().find(|member| member.value == reference.value) {
            Some(first) => {
                let diagnostic = Diagnostic::error(
                    reference.span,
                    format!("duplicate check `{}` in `of`", reference.value),
                );
                table.report(diagnostic.with_related(first.span.clone(), "first listed here"));
            }
            None => members.push(reference),
        }
    }

    let member_count = u8::try_from(members.len().min(MEMBERS_MAX)).unwrap_or(u8::MAX).max(1);
    let raw_least = match mode {
        CompositeMode::AtLeast => table.take_required("least"),
        CompositeMode::All | CompositeMode::Any => {
            let message = "key `least` is only valid for a check of kind `at-least`";
            table.reject_key("least", message, "set `kind = \"at-least\"`, or remove `least`");
            None
        }
    };
    let count = raw_least.and_then(|value| {
        let count = value.parse_integer::<u8>()?;
        if count > member_count {
            table.report(value.invalid_value_error(&format!("an integer from 1 to {member_count}")));
        }
        Some(count)
    });
    let min_up = match mode {
        CompositeMode::All => member_count,
        CompositeMode::Any => 1,
        CompositeMode::AtLeast => count.unwrap_or(1),
    };

    for probe_key in TIMING_KEYS {
        let message = format!("key `{probe_key}` is not valid for a composite check");
        let names: Vec<&str> = members.iter().map(|key| &*key.value).collect();
        let hint = match names.is_empty() {
            true => format!("set `{probe_key}` on the checks listed in `of` instead"),
            false => format!("set `{probe_key}` on {} instead", format_list(&names, "and")),
        };
        table.reject_key(probe_key, &message, &hint);
    }

    RawComposite { members, min_up, has_port, span }
}
