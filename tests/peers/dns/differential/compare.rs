//! Compares two responses to one query, ignoring allowed differences.

use std::collections::BTreeSet;

use steerdns_core::dns::wire::name::Name;

use super::allowed_differences::ALLOWED_DIFFERENCES;
use super::zone_model::ZoneModel;
use crate::support::dns_client::TestQuery;
use crate::support::message::{ParsedMessage, ParsedRecord};

/// A query, and the context for comparing two responses to it.
pub struct ComparisonCase<'a> {
    /// The query.
    pub question: &'a TestQuery,
    /// The query name.
    pub name: Name,
    /// The contents of the zone files.
    pub model: &'a ZoneModel,
    /// Sends a follow-up query to our server.
    pub query_ours: &'a dyn Fn(&TestQuery) -> ParsedMessage,
    /// Sends a follow-up query to the peer.
    pub query_theirs: &'a dyn Fn(&TestQuery) -> ParsedMessage,
}

/// Two responses that still differ after all allowed differences are removed.
pub struct ResponseMismatch {
    /// A description of the difference.
    pub description: String,
    /// Our normalized response.
    pub ours: ParsedMessage,
    /// The peer's normalized response.
    pub theirs: ParsedMessage,
}

/// Compares two responses. Returns the names of the allowed differences that make them equal, or the
/// remaining mismatch.
pub fn compare_responses(
    case: &ComparisonCase<'_>,
    ours: &ParsedMessage,
    theirs: &ParsedMessage,
) -> Result<Vec<&'static str>, Box<ResponseMismatch>> {
    if !ours.duplicates.is_empty() {
        let description = format!("our response has duplicate records: {:?}", ours.duplicates);
        return Err(Box::new(ResponseMismatch { description, ours: ours.clone(), theirs: theirs.clone() }));
    }
    let (mut ours, mut theirs) = (ours.clone(), theirs.clone());
    normalize_sizes(&mut ours, &mut theirs);
    let mut used = Vec::new();
    for allowed in ALLOWED_DIFFERENCES {
        if ours == theirs {
            break;
        }
        let before = (ours.clone(), theirs.clone());
        (allowed.normalize)(case, &mut ours, &mut theirs);
        normalize_sizes(&mut ours, &mut theirs);
        if (&before.0, &before.1) != (&ours, &theirs) {
            used.push(allowed.name);
        }
    }
    if ours == theirs {
        return Ok(used);
    }
    Err(Box::new(ResponseMismatch { description: describe_difference(&ours, &theirs), ours, theirs }))
}

/// Overwrites the peer's sizes and duplicates with ours, so that its compression and duplicate records are
/// ignored.
fn normalize_sizes(ours: &mut ParsedMessage, theirs: &mut ParsedMessage) {
    theirs.len = ours.len;
    theirs.additional_len = ours.additional_len;
    theirs.duplicates.clone_from(&ours.duplicates);
}

fn describe_difference(ours: &ParsedMessage, theirs: &ParsedMessage) -> String {
    let mut parts = Vec::new();
    let pairs = [
        ("answer", &ours.answer, &theirs.answer),
        ("authority", &ours.authority, &theirs.authority),
        ("additional", &ours.additional, &theirs.additional),
    ];
    if ours.rcode != theirs.rcode {
        parts.push(format!("rcode {} vs. {}", ours.rcode, theirs.rcode));
    }
    if ours.flags != theirs.flags {
        parts.push(format!("flags {:?} vs. {:?}", ours.flags, theirs.flags));
    }
    if ours.question != theirs.question {
        parts.push(format!("question {:?} vs. {:?}", ours.question, theirs.question));
    }
    if ours.opt != theirs.opt {
        parts.push(format!("OPT {:?} vs. {:?}", ours.opt, theirs.opt));
    }
    for (section, ours, theirs) in pairs {
        let sample = |a: &BTreeSet<ParsedRecord>, b: &BTreeSet<ParsedRecord>| {
            a.difference(b).take(4).cloned().collect::<Vec<_>>()
        };
        if ours != theirs {
            parts.push(format!(
                "{section}: only in ours {:?}, only in theirs {:?}",
                sample(ours, theirs),
                sample(theirs, ours)
            ));
        }
    }
    parts.join("; ")
}
