//! Propagates operator commands issued on this server to its peers, and reports which peers have received
//! them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Fleet, POLL_INTERVAL};
use crate::error::unsaved_change;
use crate::state_writer::WriteHandle;
use steerdns_core::base::text::format_list;
use steerdns_core::base::time::CurrentTime;
use steerdns_core::dns::dynamic::confirmation::REPLICATION_TIMEOUT;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::fleet::commands::FleetCommand;
use steerdns_core::fleet::local::LocalMember;
use steerdns_core::fleet::local::outbound::CommandIssuer;
use steerdns_core::health::overrides::{OverrideChange, RuntimeOverride};
use steerdns_io::admin::error::AdminError;
use steerdns_io::state::{self, FLEET_COMMANDS_FILE};

/// How long an operator waits for a command to reach the peers.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(2);

/// The exclusive right to issue commands. No other command is issued or applied while it is held.
pub(crate) struct CommandGuard<'f> {
    fleet: &'f Fleet,
    _guard: tokio::sync::MutexGuard<'f, ()>,
}

/// Commands that are on their way to the peers and to the disk.
struct IssuedCommands<'f> {
    fleet: &'f Fleet,
    subjects: Vec<String>,
    write: WriteHandle,
}

impl IssuedCommands<'_> {
    /// Waits for the peers and the disk. The state writer reports a failed write.
    async fn report(self) -> String {
        let report = self.fleet.report_propagation(&self.subjects).await;
        let _ = self.write.wait().await;
        report
    }
}

impl Fleet {
    /// Waits for the lock that serializes this server's fleet-wide commands. The guard issues them.
    pub(crate) async fn lock_commands(&self) -> CommandGuard<'_> {
        CommandGuard { fleet: self, _guard: self.command_lock.lock().await }
    }

    pub(crate) fn is_pinned(&self) -> bool {
        self.member().is_fleet_pinned()
    }

    /// Returns a message that describes the effect and says which servers have the change. Fails if no other member
    /// has this name.
    pub(crate) async fn remove_member(
        &self,
        server: &str,
        who: &str,
        reason: &str,
    ) -> Result<String, AdminError> {
        if *server == *self.signer.name {
            return Err(AdminError::invalid(format!(
                "`{server}` cannot remove itself from the fleet; run the command on another nameserver"
            )));
        }

        let mut result = Err(Vec::new());
        let issued = self.lock_commands().await.issue(who, reason, |member, issuer, time| {
            result = member.remove_member(server, issuer, time);
            result.as_ref().map(|removal| removal.subjects.clone()).unwrap_or_default()
        });
        let removal = result.map_err(|names| {
            AdminError::not_found(match names.len() {
                0 => format!("unknown nameserver `{server}`; the fleet has no other known members"),
                _ => format!("unknown nameserver `{server}`; expected {}", format_list(&names, "or")),
            })
        })?;
        self.persist_state();

        let mut message = format!(
            "removed {server} from the fleet and revoked its certificate; if `peers` lists it, \
             delete its address there before the next restart\n\
             stop {server} if it is still running, because it keeps answering queries but gets no more drains\n"
        );
        if removal.had_ca_key && self.settings.ca_key_file.is_none() {
            message += &format!(
                "warning: {server} has the fleet's CA key, without which no certificate can be renewed; restore its \
                 backup and run `steerdns fleet add {server}` there, or rebuild the fleet within six months\n"
            );
        }
        message += &self.report_propagation(&removal.subjects).await;

        issued.write.wait().await.map_err(|error| unsaved_change(&message, "in effect", &error))?;
        Ok(message)
    }

    /// Waits up to `timeout` until all reachable peers have the latest commands for `subjects`. Returns the peers
    /// that still lack one.
    async fn wait_for_propagation(&self, subjects: &[String], timeout: Duration) -> Vec<Arc<str>> {
        let mut gossip_received = self.gossip_received.subscribe();
        let deadline = Instant::now() + timeout;
        loop {
            let now = Instant::now();
            let lagging = self.member().lagging_peers(subjects, now);
            if lagging.is_empty() || now >= deadline {
                return lagging;
            }
            // A server that has just failed also lags until its silence is detected, and no gossip signals that.
            let _ = tokio::time::timeout(POLL_INTERVAL.min(deadline - now), gossip_received.changed()).await;
        }
    }

    /// Waits for the peers, and returns a line for the operator that says which of them have the commands.
    async fn report_propagation(&self, subjects: &[String]) -> String {
        self.wait_for_propagation(subjects, propagation_timeout()).await;
        self.member().describe_propagation(subjects, Instant::now())
    }
}

impl<'f> CommandGuard<'f> {
    /// Makes an override fleet-wide. Call this before applying `change`.
    pub(crate) fn stamp_override(&self, change: &mut OverrideChange) {
        self.fleet.update(|member, time| member.stamp_override(change, time));
    }

    /// Sends the peers a change that is in effect here. Returns a line for the operator, or `None` if the change is
    /// local.
    pub(crate) async fn propagate_override(
        self,
        change: &OverrideChange,
        who: &str,
        reason: &str,
    ) -> Option<String> {
        let issued =
            self.issue(who, reason, |member, issuer, time| member.issue_override(change, issuer, time));
        if issued.subjects.is_empty() { None } else { Some(issued.report().await) }
    }

    /// Gossips that an override has ended with its machine.
    pub(crate) fn clear_ended_override(self, ended: &RuntimeOverride) {
        self.issue("steerdns", "the machine has left its inventory", |member, issuer, time| {
            Vec::from_iter(member.clear_ended_override(ended, issuer, time))
        });
    }

    /// Gossips the ACME challenges at `owners`, for members that record replication does not reach. Returns the
    /// reachable peers that lack the change, since a CA might query one of them.
    pub(super) async fn propagate_challenges(self, owners: &BTreeSet<&Name>, who: &str) -> Vec<Arc<str>> {
        // A peer's challenge that is not in the snapshot yet would count as removed.
        drop(self.fleet.challenge_imports.write().await);

        let challenges = Arc::clone(&self.fleet.shared.snapshot_cell.load().acme_challenges);
        let issued = self.issue(who, "", |member, issuer, time| {
            let issue =
                |owner: &&Name| member.issue_challenges(owner, challenges.tokens_for(owner), issuer, time);
            owners.iter().flat_map(issue).collect()
        });
        let _ = issued.write.wait().await;
        issued.fleet.wait_for_propagation(&issued.subjects, REPLICATION_TIMEOUT).await
    }

    /// Sends the peers a [`FleetCommand::Commit`] that is in effect here. Returns a line for the operator.
    pub(crate) async fn propagate_rollback(self, command: FleetCommand, who: &str, reason: &str) -> String {
        let issued =
            self.issue(who, reason, |member, issuer, time| vec![member.issue_command(command, issuer, time)]);
        issued.fleet.persist_state();
        issued.report().await
    }

    /// Issues commands with `issue`, which returns their subjects, and releases the lock.
    fn issue(
        self,
        who: &str,
        reason: &str,
        issue: impl FnOnce(&mut LocalMember, CommandIssuer<'_>, CurrentTime) -> Vec<String>,
    ) -> IssuedCommands<'f> {
        let fleet = self.fleet;
        let credentials = self.fleet.credentials();
        fleet.update(|member, time| {
            let issuer = CommandIssuer { who, reason, signer: &fleet.signer, verifier: &*credentials };
            let subjects = issue(member, issuer, time);

            let commands = member.commands_to_store(time);
            let write = fleet.shared.state_writer.enqueue_with_handle(FLEET_COMMANDS_FILE, move |state| {
                state::write_fleet_commands(state, &commands)
            });
            IssuedCommands { fleet, subjects, write }
        })
    }
}

/// Returns [`PROPAGATION_TIMEOUT`]. Tests raise it in a debug build, so that they pass on a machine of any speed.
fn propagation_timeout() -> Duration {
    match std::env::var("STEERDNS_TEST_PROPAGATION_SECS").map(|secs| secs.parse()) {
        Ok(Ok(secs)) if cfg!(debug_assertions) => Duration::from_secs(secs),
        _ => PROPAGATION_TIMEOUT,
    }
}
