//! Changes of records while the server runs: those of dynamic zones and the proofs of ACME clients, by UPDATE, commands and the API.
//!
//! ```text
//! UPDATE (cold lane), command, API --> scribe: judged --> on the disk --> in force --> fleet: on the others' disks --> audit --> the reply
//! another nameserver's writes      --> scribe:            on the disk --> in force ---------------------------------> audit
//! ```
//!
//! | | |
//! | --- | --- |
//! | `scribe` | makes changes one after the other, and has all that wait share one write to the disk |
//! | `store` | the journal and its file |
//! | `catching_up` | the wait for the fleet's records after a start or a partition |
//! | `challenges`, `records` | the requests of `steerdns challenge` and `steerdns records` |
//! | `telling` | what the log and the audit log say of changes and refusals |
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

pub(super) mod catching_up;
mod challenges;
pub mod records;
pub(super) mod scribe;
pub(super) mod store;
mod telling;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use serde_json::Value;

use self::scribe::Made;
use super::fleet::Joined;
use super::shared::Shared;
use crate::dns::dynamic::draft::RrSetEdit;
use crate::dns::dynamic::rrset_write::ChangeAuthor;
use crate::dns::wire::edns::{EDE_OTHER, ExtendedError};
use crate::dns::wire::name::Name;
use crate::dns::wire::query::rcode;
use crate::dns::wire::update::UpdateMessage;
use crate::files::text::wording::format_list;
use crate::files::zonefile::rdata::is_valid_rdata;
use crate::io::admin::backend::AuditActor;
use crate::io::clock::{duration_to_millis, unix_now};
use crate::server::stats::updates::UpdateAttempt;
use crate::serving::answer::worker::UpdateResponse;
use crate::serving::snapshot::Snapshot;
use crate::serving::update::dynamic::{self, SignedUpdate};
use crate::serving::update::limits::UpdateRejection;
use crate::serving::update::{self, acme_journal};

/// The reply if another nameserver of the fleet does not take the change in time: a resolver might ask that one.
const UNSPREAD: UpdateResponse = UpdateResponse {
    rcode: rcode::SERVFAIL,
    error: Some(&ExtendedError {
        code: EDE_OTHER,
        text: "another nameserver of the fleet does not have it yet: try again",
    }),
};

/// Makes the changes that clients and operators ask this server for.
#[derive(Clone, Debug)]
pub(super) struct Writing {
    shared: Shared,
    fleet: Joined,
}

impl Writing {
    pub(super) fn new(shared: &Shared, fleet: Joined) -> Writing {
        Writing { shared: shared.clone(), fleet }
    }

    /// Processes an UPDATE that `key` has signed, and returns the answer.
    pub(super) async fn update(&self, message: Box<[u8]>, key: Name, from: IpAddr) -> UpdateResponse {
        let by = AuditActor { name: format!("key {key}"), origin: from.to_string(), token_name: None };
        let read = UpdateMessage::parse(&message);
        let attempt = UpdateAttempt::new(&self.shared.live.load().plan, read.as_ref(), &key);
        let zone_of = |snapshot: &Snapshot, update: &UpdateMessage| {
            snapshot
                .plan
                .apexes
                .get(&update.zone)
                .copied()
                .filter(|zone| snapshot.dynamic_zone(*zone).is_some())
        };
        let is_dynamic =
            read.as_ref().is_some_and(|update| zone_of(&self.shared.live.load(), update).is_some());
        if is_dynamic {
            catching_up::hold(&self.shared).await;
        }
        let judge = move |snapshot: &Snapshot, by: &Arc<ChangeAuthor>| {
            if let Some((update, zone)) =
                read.as_ref().and_then(|update| Some((update, zone_of(snapshot, update)?)))
            {
                let writes = dynamic::evaluate_update(
                    snapshot,
                    zone,
                    SignedUpdate { update, key: &key, author: by, is_valid_rdata },
                )?;
                return Ok(dynamic::build_rrset_edits(update, writes));
            }
            let now = Instant::now();
            let steps = update::evaluate_challenge_update(snapshot, &message, &key, from, now)?;
            Ok(acme_journal::changes_to_writes(snapshot, &steps, by, now)
                .into_iter()
                .map(RrSetEdit::from_replacement)
                .collect())
        };
        let result =
            self.change(if is_dynamic { "update" } else { "challenge" }, by, Value::Null, judge).await;
        telling::count_update(&self.shared.stats, attempt, result.as_ref().err());
        match result {
            Ok(_) => UpdateResponse { rcode: rcode::NOERROR, error: None },
            Err(rejection) => rejection.response,
        }
    }

    /// Makes the writes that `judge` derives from the records in force, all or none, here and at the fleet's other servers. `what` is the
    /// change's name in the audit log.
    async fn change(
        &self,
        what: &'static str,
        by: AuditActor,
        asked: Value,
        judge: impl FnOnce(&Snapshot, &Arc<ChangeAuthor>) -> Result<Vec<RrSetEdit>, UpdateRejection>
        + Send
        + 'static,
    ) -> Result<Made, UpdateRejection> {
        let (Shared { scribe, .. }, fleet, now) = (&self.shared, self.fleet.get(), unix_now());
        let author = Arc::new(ChangeAuthor {
            clock: fleet
                .map_or(u64::try_from(now.as_micros()).unwrap_or(u64::MAX), |fleet| fleet.word_clock()),
            server: fleet.map(|fleet| fleet.name()).unwrap_or_default(),
            at_ms: duration_to_millis(now),
            who: (&*by.name).into(),
            from: (&*by.origin).into(),
        });
        if let Some(fleet) = fleet {
            fleet.update_policy();
        }
        let mut done = scribe.make(move |snapshot| judge(snapshot, &author)).await;
        if let Ok(made) = &done {
            let spread = async {
                let Some(fleet) = fleet else { return Vec::new() };
                fleet.replicate(made, &by.name).await
            };
            let (lacking, ()) =
                tokio::join!(spread, scribe.telling.changed(what, &by, &asked, &made.changed));
            if !lacking.is_empty() {
                let lacking = format_list(&lacking, "and");
                let words = format!("{what}: not all nameservers of the fleet have the change: {lacking}");
                if what == "challenge" {
                    tracing::error!(target: "steerdns::server::challenging", "{words}");
                } else {
                    tracing::error!("{words}");
                }
                done = Err(UNSPREAD.into());
            }
        }
        if let Err(rejection) = &done {
            scribe.telling.refused(what, by, asked, rejection).await;
        }
        done
    }
}
