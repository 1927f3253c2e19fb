//! Parses `[challenge.…]`: the names that ACME clients validate, and the keys that may publish their
//! challenges.

use std::time::Duration;

use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, SpannedValue};
use crate::server::transfers::parse_tsig_key_name;
use crate::text::values::parse_name_in_zone;
use crate::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;

/// The label of DNS-01 challenge records (RFC 8555 §8.4).
const CHALLENGE_LABEL: &str = "_acme-challenge";

#[derive(Clone, Debug)]
pub struct RawChallenge {
    /// The owner of the challenge records: `_acme-challenge` followed by the validated name.
    pub owner: SpannedValue<Name>,
    /// The TSIG keys that may change the challenge by UPDATE.
    pub keys: Vec<SpannedValue<Name>>,
    /// How long a challenge stays published if no client removes it.
    pub lifetime: Duration,
}

pub(crate) fn parse_challenge(value: &ConfigValue<'_>, origin: &Name) -> Option<RawChallenge> {
    let mut table = value.parse_named_table("challenge")?;
    let keys = table.take_list("keys", parse_tsig_key_name);
    let lifetime = table.take_duration("lasts");
    table.finish();

    let domain = parse_name_in_zone(
        value.key,
        &value.key_span,
        origin,
        "define the challenge in the TOML file of the zone that contains this name",
        value.diagnostics(),
    )?;

    let make_error = |problem: &str, suggestion: Option<Name>| {
        let diagnostic = Diagnostic::error(
            value.key_span.clone(),
            format!("invalid challenge name `{}`: {problem}", format_value(value.key)),
        );
        let hint = suggestion.map(|suggestion| format!("use `[challenge.\"{suggestion}\"]`"));
        Diagnostic { hint, ..diagnostic }
    };
    if domain.is_wildcard() {
        value.report(make_error("wildcard certificates are validated at the parent domain", domain.parent()));
        return None;
    }
    if domain.labels().next() == Some(CHALLENGE_LABEL.as_bytes()) {
        value.report(make_error("the `_acme-challenge` label is added automatically", domain.parent()));
        return None;
    }

    let owner = domain.prepend_label(CHALLENGE_LABEL.as_bytes());
    if owner.is_none() {
        value.report(make_error("the name would be too long with the `_acme-challenge` prefix", None));
    }
    let owner = SpannedValue { value: owner?, span: value.key_span.clone() };
    Some(RawChallenge { owner, keys, lifetime })
}
