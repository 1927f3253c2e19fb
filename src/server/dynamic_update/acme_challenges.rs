//! Handles `steerdns challenge` and the API requests that publish and remove ACME challenges.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{UpdateService, to_admin_error};
use steerdns_config::text::duration;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::authority::update::{acme_journal, validate_challenge_changes};
use steerdns_core::dns::dynamic::draft::RrSetEdit;
use steerdns_core::dns::dynamic::rrset_write::ChangeAuthor;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::acme_challenge::{TokenChange, encode_txt_rdata};
use steerdns_io::admin::backend::AuditContext;
use steerdns_io::admin::error::AdminError;
use steerdns_io::admin::requests::ChallengeRequest;

impl UpdateService {
    /// Publishes or removes an ACME challenge. Returns a message that describes the outcome.
    pub(crate) async fn update_challenge(
        &self,
        request: &ChallengeRequest,
        audit: AuditContext,
    ) -> Result<String, AdminError> {
        let change = parse_change(&self.context.snapshot_cell.load(), request);
        let (name, lifetime, step) = match change {
            Ok(change) => change,
            Err(error) => return self.context.audit_log.record_change("challenge", audit, Err(error)).await,
        };
        let steps = [(name.clone(), step)];
        let derive_edits = move |snapshot: &Snapshot, authorship: &Arc<ChangeAuthor>| {
            let now = Instant::now();
            validate_challenge_changes(snapshot, &steps, now)?;
            Ok(acme_journal::changes_to_writes(snapshot, &steps, authorship, now)
                .into_iter()
                .map(RrSetEdit::from_replacement)
                .collect())
        };
        self.apply_change("challenge", audit.actor, audit.params, derive_edits)
            .await
            .map_err(|rejection| to_admin_error(&rejection))?;
        Ok(match request.publish {
            true => format!(
                "published the ACME challenge at {name}; it expires in {} unless removed earlier",
                duration::format_duration(lifetime)
            ),
            false => format!("removed the ACME challenge at {name}"),
        })
    }
}

/// Validates a request to publish or remove an ACME challenge. Returns the owner name of the TXT records, how
/// long a token stays published, and the change to make.
fn parse_change(
    snapshot: &Snapshot,
    request: &ChallengeRequest,
) -> Result<(Name, Duration, TokenChange), AdminError> {
    let (name, lifetime) = find_challenge(snapshot, &request.name)
        .ok_or_else(|| AdminError::not_found("the name is not listed in any zone's `[challenge]` table"))?;
    let rdata = if request.text.is_empty() { None } else { encode_txt_rdata(&request.text) };
    let change = match (request.publish, rdata) {
        (true, Some(rdata)) => TokenChange::Add(rdata, None),
        (false, Some(rdata)) => TokenChange::Remove(rdata),
        (false, None) if request.text.is_empty() => TokenChange::Clear,
        (_, None) => return Err(AdminError::invalid("an ACME challenge must be 1 to 255 bytes long")),
    };
    Ok((name, lifetime, change))
}

/// `text` is a certificate name, which may have a `*.` or `_acme-challenge.` prefix. Returns the owner name
/// of its TXT records and how long a token stays published, or `None` if no challenge is configured.
fn find_challenge(snapshot: &Snapshot, text: &str) -> Option<(Name, Duration)> {
    let name = Name::parse(text.trim_start_matches("*."), Some(&Name::root())).ok()?;
    let prefixed = name.prepend_label(b"_acme-challenge");
    let mut challenges = snapshot.plan.challenges();
    let challenge = challenges
        .find(|challenge| challenge.owner == name || Some(&challenge.owner) == prefixed.as_ref())?;
    Some((challenge.owner.clone(), challenge.token_lifetime))
}
