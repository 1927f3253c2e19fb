//! Applies runtime changes to dynamic zones and ACME challenges, whether they come from UPDATE, the CLI or
//! the API.
//!
//! ```text
//! UPDATE (slow path), CLI, API --> committer: validate --> persist --> activate --> replicate to peers --> audit --> reply
//! writes from a peer           --> committer:              persist --> activate -----------------------> audit
//! ```
//!
//! | module | purpose |
//! | --- | --- |
//! | `initial_sync` | waits for the fleet's records after a start or a partition |
//! | `acme_challenges`, `records` | handle `steerdns challenge` and `steerdns records` |

mod acme_challenges;
pub(crate) mod initial_sync;
pub mod records;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use serde_json::Value;

use crate::context::ServerContext;
use crate::fleet::FleetHandle;
use crate::journal::audit;
use crate::journal::committer::{CommittedChange, PERSIST_FAILED};
use crate::stats::updates::UpdateAttempt;
use steerdns_config::zonefile::rdata::is_valid_rdata;
use steerdns_core::authority::answer::worker::UpdateResponse;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::authority::update::dynamic::{self, SignedUpdate};
use steerdns_core::authority::update::limits::UpdateRejection;
use steerdns_core::authority::update::{self, acme_journal};
use steerdns_core::base::text::format_list;
use steerdns_core::base::time::duration_to_millis;
use steerdns_core::dns::dynamic::draft::RrSetEdit;
use steerdns_core::dns::dynamic::rrset_write::ChangeAuthor;
use steerdns_core::dns::wire::edns::{EDE_OTHER, ExtendedError};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::wire::query::rcode;
use steerdns_core::dns::wire::update::UpdateMessage;
use steerdns_io::admin::backend::AuditActor;
use steerdns_io::admin::error::{AdminError, AdminErrorKind};
use steerdns_io::clock::unix_now;

/// The response when a peer does not confirm the change in time. A resolver might query that peer.
const REPLICATION_FAILED: UpdateResponse = UpdateResponse {
    rcode: rcode::SERVFAIL,
    error: Some(&ExtendedError {
        code: EDE_OTHER,
        text: "not yet replicated to all nameservers in the fleet; try again",
    }),
};

/// The response of a removed or replaced member, whose changes no other nameserver would serve.
const NOT_A_MEMBER: UpdateResponse = UpdateResponse {
    rcode: rcode::REFUSED,
    error: Some(&ExtendedError {
        code: EDE_OTHER,
        text: "this nameserver is no longer a member of its fleet; send the change to another nameserver",
    }),
};

#[derive(Clone, Debug)]
pub(crate) struct UpdateService {
    context: ServerContext,
    fleet: FleetHandle,
}

impl UpdateService {
    pub(crate) fn new(context: &ServerContext, fleet: FleetHandle) -> UpdateService {
        UpdateService { context: context.clone(), fleet }
    }

    /// Processes an UPDATE (RFC 2136) that was signed with the TSIG key named `key`.
    pub(crate) async fn handle_update(
        &self,
        message: Box<[u8]>,
        key: Name,
        client_ip: IpAddr,
    ) -> UpdateResponse {
        let actor = AuditActor::new(format!("key {key}"), client_ip.to_string());
        let parsed = UpdateMessage::parse(&message);
        let attempt = UpdateAttempt::new(&self.context.snapshot_cell.load().plan, parsed.as_ref(), &key);

        let dynamic_zone = |snapshot: &Snapshot, update: &UpdateMessage| {
            snapshot
                .plan
                .apexes
                .get(&update.zone)
                .copied()
                .filter(|zone| snapshot.dynamic_zone(*zone).is_some())
        };
        let is_dynamic = parsed
            .as_ref()
            .is_some_and(|update| dynamic_zone(&self.context.snapshot_cell.load(), update).is_some());
        if is_dynamic {
            initial_sync::wait_for_sync(&self.context).await;
        }

        let derive_edits = move |snapshot: &Snapshot, authorship: &Arc<ChangeAuthor>| {
            if let Some((update, zone)) =
                parsed.as_ref().and_then(|update| Some((update, dynamic_zone(snapshot, update)?)))
            {
                let writes = dynamic::evaluate_update(
                    snapshot,
                    zone,
                    SignedUpdate { update, key: &key, author: authorship, is_valid_rdata },
                )?;
                return Ok(dynamic::build_rrset_edits(update, writes));
            }
            let now = Instant::now();
            let steps = update::evaluate_challenge_update(snapshot, &message, &key, client_ip, now)?;
            Ok(acme_journal::changes_to_writes(snapshot, &steps, authorship, now)
                .into_iter()
                .map(RrSetEdit::from_replacement)
                .collect())
        };

        let result = self
            .apply_change(if is_dynamic { "update" } else { "challenge" }, actor, Value::Null, derive_edits)
            .await;
        audit::record_update_result(&self.context.stats, attempt, result.as_ref().err());
        match result {
            Ok(_) => UpdateResponse { rcode: rcode::NOERROR, error: None },
            Err(rejection) => rejection.response,
        }
    }

    /// Atomically applies the edits that `derive_edits` computes from the current records, then audits and
    /// replicates them.
    async fn apply_change(
        &self,
        action: &'static str,
        actor: AuditActor,
        request: Value,
        derive_edits: impl FnOnce(&Snapshot, &Arc<ChangeAuthor>) -> Result<Vec<RrSetEdit>, UpdateRejection>
        + Send
        + 'static,
    ) -> Result<CommittedChange, UpdateRejection> {
        let fleet = self.fleet.wait_for_join().await;
        let committer = &self.context.committer;
        let is_revoked = self.context.stats.state.readiness.lifecycle().is_revoked;
        if is_revoked {
            let rejection = NOT_A_MEMBER.into();
            committer.auditor.audit_rejection(action, actor, request, &rejection).await;
            return Err(rejection);
        }

        let now = unix_now();
        let author = Arc::new(ChangeAuthor {
            clock: fleet.map_or(u64::try_from(now.as_micros()).unwrap_or(u64::MAX), |fleet| {
                fleet.update(|member, time| member.next_command_clock(time))
            }),
            server: fleet.map(|fleet| fleet.name()).unwrap_or_default(),
            at_ms: duration_to_millis(now),
            who: (&*actor.name).into(),
            from: (&*actor.origin).into(),
        });

        if let Some(fleet) = fleet {
            fleet.report_sync_progress();
        }
        let mut result = committer.commit_local(move |snapshot| derive_edits(snapshot, &author)).await;

        if let Ok(committed) = &result {
            let replicate = async {
                let Some(fleet) = fleet else { return Vec::new() };
                fleet.replicate(committed, &actor.name).await
            };
            let (unconfirmed, ()) = tokio::join!(
                replicate,
                committer.auditor.audit_change(action, &actor, &request, &committed.changed)
            );
            if !unconfirmed.is_empty() {
                let unconfirmed = format_list(&unconfirmed, "and");
                tracing::error!(
                    "{unconfirmed} did not confirm receipt of the {}",
                    audit::describe_action(action)
                );
                result = Err(REPLICATION_FAILED.into());
            }
        }

        if let Err(rejection) = &result {
            committer.auditor.audit_rejection(action, actor, request, rejection).await;
        }
        result
    }
}

/// Returns a storage error if the change could not be saved, "unavailable" for any other SERVFAIL, and
/// otherwise a conflict.
fn to_admin_error(rejection: &UpdateRejection) -> AdminError {
    let kind = match rejection.response {
        response if response == PERSIST_FAILED => AdminErrorKind::Storage,
        // The server is catching up or shutting down, or a peer has not confirmed the change.
        UpdateResponse { rcode: rcode::SERVFAIL, .. } => AdminErrorKind::Unavailable,
        _ => AdminErrorKind::Conflict,
    };
    AdminError { kind, message: audit::format_rejection(rejection) }
}
