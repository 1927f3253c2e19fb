//! `[challenge.…]`: names that ACME clients prove control of, and the keys that may write the proof.

use std::time::Duration;

use crate::dns::wire::name::Name;
use crate::files::document::{Value, Written};
use crate::files::issue::Issue;
use crate::files::server::transfers::key_name;
use crate::files::text::values::within;
use crate::files::text::words::shown;

/// The label of the proofs (RFC 8555 §8.4).
const LABEL: &str = "_acme-challenge";

/// A name that ACME clients prove control of, as it is written.
#[derive(Clone, Debug)]
pub struct WrittenChallenge {
    /// The owner of the proof: `_acme-challenge` and the name.
    pub owner: Written<Name>,
    /// The keys that may change the proof by UPDATE.
    pub keys: Vec<Written<Name>>,
    /// A proof that no client removes is removed after this long.
    pub lasts: Duration,
}

/// Reads `[challenge.…]`.
pub fn challenge(value: &Value<'_>, origin: &Name, issues: &mut Vec<Issue>) -> Option<WrittenChallenge> {
    let mut table = value.named("challenge", issues)?;
    let keys = table.take("keys").map(|value| value.list(issues)).unwrap_or_default();
    let keys = keys.iter().filter_map(|key| key_name(key, issues)).collect();
    let lasts = table.duration("lasts", issues);
    table.finish(issues);
    let proven =
        within(value.key, &value.key_at, origin, "a challenge stands in the file of its zone", issues)?;
    let fault = |what: &str, meant: Option<Name>| {
        let issue = Issue::error(value.key_at.clone(), format!("`{}` {what}", shown(value.key)));
        let remedy = meant.map(|meant| format!("write `[challenge.\"{meant}\"]`"));
        Issue { remedy, ..issue }
    };
    if proven.is_wildcard() {
        issues.push(fault("is proven where the name without its `*` is", proven.parent()));
        return None;
    }
    if proven.labels().next() == Some(LABEL.as_bytes()) {
        issues.push(fault("is where a proof stands: the name that is proven is wanted", proven.parent()));
        return None;
    }
    let owner = proven.prepend_label(LABEL.as_bytes());
    if owner.is_none() {
        issues.push(fault("is too long for a name below it", None));
    }
    let owner = Written { value: owner?, at: value.key_at.clone() };
    Some(WrittenChallenge { owner, keys, lasts })
}
