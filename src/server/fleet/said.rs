//! What operators say to this server: the others are told, and the operator hears which of them have it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Fleet, LOOK, records};
use crate::base::lock::lock_ignore_poison;
use crate::dns::wire::name::Name;
use crate::dns::zone::acme_challenge::ChallengeToken;
use crate::files::text::wording::format_list;
use crate::health::overrides::{ClearScope, FleetStamp, OverrideChange};
use crate::insight::alert::git_sync::CommitPin;
use crate::io::clock::{duration_to_millis, unix_now};
use crate::io::fleet::commands::{CommandEnvelope, FleetCommand, SignedCommand};
use crate::io::fleet::credentials::Base64Bytes;
use crate::io::fleet::gossip::GossipPriority;
use crate::io::fleet::members::FleetMember;
use crate::io::state::{self, FLEET_COMMANDS_FILE};

/// The prefix of the keys of words.
pub(super) const WORD: &str = "word/";
/// A word that was said within this time goes [directly](GossipPriority::Immediate) to the others.
const FRESH: Duration = Duration::from_secs(60);
/// How long an operator waits for the other servers.
const SPREAD_WITHIN: Duration = Duration::from_secs(2);

/// Whether a server holds a word.
pub(super) fn has(member: &FleetMember, word: &SignedCommand) -> bool {
    member.raw_value(&format!("{WORD}{}", word.envelope.subject)) == Some(&word.wire_json)
}

/// The right to say something. No other word is said or heard meanwhile.
pub(in crate::server) struct Turn<'f> {
    fleet: &'f Fleet,
    _turn: tokio::sync::MutexGuard<'f, ()>,
}

impl Fleet {
    /// Waits for the right to say something.
    pub(in crate::server) async fn turn(&self) -> Turn<'_> {
        Turn { fleet: self, _turn: self.turn.lock().await }
    }

    /// Removes a server from the fleet. Returns what that means, and which servers have the change.
    ///
    /// # Errors
    /// No other server has this name: a sentence.
    pub(in crate::server) async fn remove(
        &self,
        server: &str,
        who: &str,
        why: &str,
    ) -> Result<String, String> {
        if *server == *self.signer.name {
            return Err(format!("`{server}` is this server: remove it at another one"));
        }
        let turn = self.turn().await;
        let (name, key) = {
            // Two statements, so that the first lock is free before the second is taken: others take them in the other order.
            let credentials = Arc::clone(&lock_ignore_poison(&self.credentials));
            let known = lock_ignore_poison(&self.known);
            let all: Vec<_> = known.members.iter().map(|(name, _)| name).collect();
            let found = known.members.iter().find(|(name, _)| ***name == *server);
            let (name, member) = found.ok_or_else(|| match all.len() {
                0 => "this server knows no other one of its fleet".to_owned(),
                _ => {
                    format!("no server of the fleet is called `{server}`, only {}", format_list(&all, "and"))
                }
            })?;
            let key = credentials.extract_public_key(member.certificate());
            (
                Arc::clone(name),
                key.ok_or_else(|| format!("`{server}` was never heard: its certificate is unknown here"))?,
            )
        };
        self.shut_out(&name, &key);
        let subject =
            turn.say(FleetCommand::Removed { server: name, key }, self.word_clock(), who, why).await;
        drop(turn);
        let reached = self.reached(&[subject]).await;
        Ok(format!(
            "{server} is removed from the fleet, which refuses its certificate from now on\n{reached}"
        ))
    }

    /// Writes a word that this server holds, for the others.
    pub(super) fn pass_on(&self, word: &SignedCommand) {
        let key = format!("{WORD}{}", word.envelope.subject);
        // The thousands that a newcomer learns at once may come by gossip.
        let is_fresh =
            duration_to_millis(unix_now()).abs_diff(word.envelope.at_ms) <= duration_to_millis(FRESH);
        self.write(
            &key,
            &word.wire_json,
            if is_fresh { GossipPriority::Immediate } else { GossipPriority::High },
        );
    }

    /// Has all words written to the state directory.
    pub(super) fn keep(&self) {
        let words = self.words();
        self.keep_file(FLEET_COMMANDS_FILE, move |state| state::write_fleet_commands(state, &words));
    }

    fn words(&self) -> Vec<Arc<str>> {
        let mut known = lock_ignore_poison(&self.known);
        known.book.prune_ended(unix_now());
        known.book.commands().map(|word| Arc::clone(&word.wire_json)).collect()
    }

    /// Waits until all servers that are heard have these words. Returns those that lack one after all.
    async fn spread(&self, subjects: &[String], within: Duration) -> Vec<Arc<str>> {
        let (mut news, end) = (self.news.subscribe(), tokio::time::Instant::now() + within);
        loop {
            let (lacking, now) = (self.lacking(subjects), tokio::time::Instant::now());
            if lacking.is_empty() || now >= end {
                return lacking;
            }
            // A server that has just died lacks them, too, until its silence is noticed: no news tells of that.
            let _ = tokio::time::timeout_at(end.min(now + LOOK), news.changed()).await;
        }
    }

    /// The servers that are heard and do not have these words.
    fn lacking(&self, subjects: &[String]) -> Vec<Arc<str>> {
        let (is_heard, known) = (self.hearing(), lock_ignore_poison(&self.known));
        let words: Vec<&SignedCommand> =
            subjects.iter().filter_map(|subject| known.book.command_for(subject)).collect();
        let has_all = |member: &FleetMember| words.iter().all(|word| has(member, word));
        let lacking =
            known.members.iter().filter(|(name, member)| is_heard(name, member) && !has_all(member));
        lacking.map(|(name, _)| Arc::clone(name)).collect()
    }

    /// A line on which servers have a change.
    async fn reached(&self, subjects: &[String]) -> String {
        let mut lacking = self.spread(subjects, SPREAD_WITHIN).await;
        let (is_heard, known) = (self.hearing(), lock_ignore_poison(&self.known));
        let silent = known.members.iter().filter(|(name, member)| !is_heard(name, member));
        let silent: Vec<&Arc<str>> = silent.map(|(name, _)| name).collect();
        // One may have fallen silent since.
        lacking.retain(|name| !silent.contains(&name));
        let count = known.members.iter().count() + 1;
        let mut words = match count - silent.len() - lacking.len() {
            all if all == count => format!("all {count} nameservers of the fleet have it"),
            some => format!("{some} of {count} nameservers of the fleet have it"),
        };
        if !lacking.is_empty() {
            words += &format!("; {} not yet", format_list(&lacking, "and"));
        }
        if !silent.is_empty() {
            words += &format!("; {} cannot be reached, and will get it then", format_list(&silent, "and"));
        }
        words
    }
}

impl Turn<'_> {
    /// The stamp of the override that is given next.
    pub(in crate::server) fn stamp(&self) -> FleetStamp {
        FleetStamp { clock: self.fleet.word_clock(), author: Arc::clone(&self.fleet.signer.name) }
    }

    /// Tells the others of an override that is in force here. Returns a line on who has it.
    pub(in crate::server) async fn overridden(
        self,
        change: &OverrideChange,
        who: &str,
        why: &str,
    ) -> Option<String> {
        let mut subjects = Vec::new();
        match change {
            OverrideChange::Set(live) => {
                let (target, verdict) = (live.target.to_string(), live.kind.keyword().into());
                let left = |from: Instant| {
                    live.until.map(|until| duration_to_millis(until.saturating_duration_since(from)))
                };
                let said = match live.scheduled_start {
                    Some(begins) => {
                        let (from_ms, length_ms) = (begins.unix_ms, left(begins.instant));
                        let until_ms = length_ms.map(|length_ms| from_ms.saturating_add(length_ms));
                        FleetCommand::Scheduled { target, verdict, from_ms, until_ms }
                    }
                    None => {
                        let until_ms =
                            left(Instant::now()).map(|left_ms| duration_to_millis(unix_now()) + left_ms);
                        FleetCommand::Override { target, verdict, until_ms }
                    }
                };
                subjects.push(self.say(said, live.stamp.as_ref()?.clock, who, why).await);
            }
            OverrideChange::Clear(_, ClearScope::Local) => return None,
            OverrideChange::Clear(target, _) => {
                for said in self.cleared(&target.to_string()) {
                    subjects.push(self.say(said, self.fleet.word_clock(), who, why).await);
                }
            }
        }
        let fleet = self.fleet;
        drop(self);
        Some(fleet.reached(&subjects).await)
    }

    /// The words that clear a target: one for the override that began at once, and one for each that was given for a set time.
    fn cleared(&self, target: &str) -> Vec<FleetCommand> {
        let (known, now_ms, clear) =
            (lock_ignore_poison(&self.fleet.known), duration_to_millis(unix_now()), || "clear".to_owned());
        let scheduled = known.book.commands().filter_map(|word| match &word.envelope.command {
            FleetCommand::Scheduled { target: its, verdict, from_ms, until_ms }
                if its == target && verdict != "clear" && until_ms.is_none_or(|until| until > now_ms) =>
            {
                let (target, verdict, from_ms) = (its.clone(), clear(), *from_ms);
                Some(FleetCommand::Scheduled { target, verdict, from_ms, until_ms: None })
            }
            _ => None,
        });
        let at_once = FleetCommand::Override { target: target.to_owned(), verdict: clear(), until_ms: None };
        [at_once].into_iter().chain(scheduled).collect()
    }

    /// Tells of the records at these challenge names by gossip, for servers that no stream of records reaches. Returns the servers that are
    /// heard and lack the change: a CA might ask one of them.
    pub(super) async fn proven(self, owners: &BTreeSet<&Name>, who: &str) -> Vec<Arc<str>> {
        let mut subjects = Vec::new();
        for owner in owners {
            let (name, now, unix) = (owner.to_string(), Instant::now(), unix_now());
            let standing = self.fleet.shared.live.load().acme_challenges.tokens_for(owner).to_vec();
            let proof = |rdata, until_ms, unless_removed_ms, client| {
                let name = name.clone();
                FleetCommand::AcmeChallenge { name, rdata, until_ms, unless_removed_ms, client }
            };
            let changed: Vec<FleetCommand> = {
                let known = lock_ignore_poison(&self.fleet.known);
                // What the others were told of this name: each record, and until when it stands.
                let told = known.book.commands().filter_map(|word| match &word.envelope.command {
                    FleetCommand::AcmeChallenge { name: its, rdata, until_ms, .. } if *its == name => {
                        Some((rdata, *until_ms))
                    }
                    _ => None,
                });
                let mut told: BTreeMap<&Base64Bytes, Option<u64>> = told.collect();
                let mut changed = Vec::new();
                for ChallengeToken { rdata, expires_at: until, client } in standing {
                    let rdata = Base64Bytes(rdata.to_vec());
                    let until_ms = duration_to_millis(unix + until.saturating_duration_since(now));
                    // The end is computed anew each time, and may differ by a little.
                    if told.remove(&rdata).flatten().is_none_or(|last| last.abs_diff(until_ms) > 1000) {
                        changed.push(proof(rdata, Some(until_ms), None, client));
                    }
                }
                let removed = told.into_iter().filter(|(_, until_ms)| until_ms.is_some());
                changed.extend(removed.map(|(rdata, until_ms)| proof(rdata.clone(), None, until_ms, None)));
                changed
            };
            for said in changed {
                subjects.push(self.say(said, self.fleet.word_clock(), who, "").await);
            }
        }
        let fleet = self.fleet;
        drop(self);
        fleet.spread(&subjects, records::SPREAD_WITHIN).await
    }

    /// Tells the others of a commit that is pinned here, or that none is.
    pub(in crate::server) async fn rolled_back(
        self,
        pin: Option<&CommitPin>,
        who: &str,
        why: &str,
    ) -> String {
        let said = FleetCommand::Commit { pin: pin.map(|pin| pin.id.to_string()) };
        let subject = self.say(said, self.fleet.word_clock(), who, why).await;
        let fleet = self.fleet;
        drop(self);
        fleet.reached(&[subject]).await
    }

    /// Signs a word, has it written to the disk, and tells the others. Returns its subject.
    async fn say(&self, said: FleetCommand, clock: u64, who: &str, why: &str) -> String {
        let fleet = self.fleet;
        let subject = said.subject();
        let knew = lock_ignore_poison(&fleet.known)
            .book
            .command_for(&subject)
            .map(|word| word.envelope.seen_clocks_for_successor())
            .unwrap_or_default();
        let spoken = CommandEnvelope {
            subject: subject.clone(),
            clock,
            author: Arc::clone(&fleet.signer.name),
            seen_clocks: knew,
            at_ms: duration_to_millis(unix_now()),
            who: who.into(),
            why: why.into(),
            command: said,
        };
        let word =
            SignedCommand::sign(spoken, &lock_ignore_poison(&fleet.credentials).clone(), &fleet.signer);
        let _ = lock_ignore_poison(&fleet.known).book.merge_command(word.clone());
        let (state, words, keeper) =
            (fleet.shared.state.clone(), fleet.words(), Arc::clone(&fleet.shared.keeper));
        let write = move || state::write_fleet_commands(&state, &words).map_err(|error| error.to_string());
        // If the disk fails, the keeper reports it, and the others have the word all the same.
        let _ = tokio::task::spawn_blocking(move || keeper.wait(FLEET_COMMANDS_FILE, write)).await;
        fleet.pass_on(&word);
        subject
    }
}
