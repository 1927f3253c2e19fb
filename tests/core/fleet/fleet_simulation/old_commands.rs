//! Commands that outlive their retention, by a right or a wrong clock.

use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns_core::base::time::CurrentTime;
use steerdns_core::fleet::commands::FleetCommand;
use steerdns_core::fleet::gossip_entry::GossipPriority;
use steerdns_core::fleet::local::outbound::CommandIssuer;

use super::config::CONFIGS;
use super::process::{Disk, Process};

const DAY: Duration = Duration::from_secs(86_400);
const START: Duration = Duration::from_secs(1_800_000_000);

struct Pair {
    members: [Process; 2],
    times: [CurrentTime; 2],
}

impl Pair {
    /// The first member issues `command`.
    fn with_command(command: FleetCommand) -> Pair {
        let time = CurrentTime { instant: Instant::now(), unix_time: START };
        let members = [0, 1].map(|index| start_member(index, &Disk::default(), time));
        let mut pair = Pair { members, times: [time; 2] };
        let Process { membership, credentials, files, .. } = &mut pair.members[0];
        let member = &mut membership.as_mut().unwrap().member;
        let issuer = CommandIssuer { who: "ana", reason: "", signer: credentials, verifier: credentials };
        member.issue_command(command, issuer, time);
        files.commands = member.commands_to_store(time);
        pair.run();
        assert_eq!(pair.stored_counts(), [1, 1]);
        pair
    }

    fn run(&mut self) {
        for index in [0, 1].repeat(15) {
            let time = &mut self.times[index];
            time.instant += Duration::from_secs(1);
            time.unix_time += Duration::from_secs(1);
            let [own, other] = self.members.get_disjoint_mut([index, 1 - index]).unwrap();
            let source = &other.membership.as_ref().unwrap().engine;
            own.gossiped = own.membership.as_mut().unwrap().engine.pull_from(source, usize::MAX);
            own.run_member(false, *time);
        }
    }

    fn stored_counts(&self) -> [usize; 2] {
        self.members.each_ref().map(|member| member.files.commands.len())
    }

    fn has_published_command(&self, index: usize) -> bool {
        let engine = &self.members[index].membership.as_ref().unwrap().engine;
        engine.entries().any(|entry| entry.generation == engine.generation && entry.key.starts_with("word/"))
    }
}

fn start_member(index: usize, disk: &Disk, time: CurrentTime) -> Process {
    let mut process = Process::start(&Arc::from(format!("ns{index}")), disk, &CONFIGS[0], 2, 1, time);
    process.join("east", time);
    process
}

#[test]
fn restarted_member_ignores_an_expired_command_that_a_peer_still_publishes() {
    let start_ms = START.as_secs() * 1000;
    let mut pair = Pair::with_command(FleetCommand::Scheduled {
        target: "sin".into(),
        addresses: Vec::new(),
        verdict: "drain".into(),
        from_ms: start_ms,
        until_ms: Some(start_ms + 60_000),
    });
    let disk = pair.members[1].files.clone();
    pair.times.iter_mut().for_each(|time| time.unix_time += 31 * DAY);
    pair.run();
    // Earlier releases never delete the key.
    pair.members[0].member().publish(
        &format!("word/scheduled {start_ms} sin"),
        &disk.commands[0],
        GossipPriority::High,
        pair.times[0],
    );
    pair.members[1] = start_member(1, &disk, pair.times[1]);
    assert!(!pair.has_published_command(1));
    pair.run();
    assert_eq!(pair.stored_counts(), [0, 0]);
    assert!(!pair.has_published_command(1));
    assert_eq!(pair.members[1].applied_commands, 0);
}

#[test]
fn timed_drain_stays_on_a_member_with_a_fast_clock() {
    let mut pair = Pair::with_command(FleetCommand::Override {
        target: "sin".into(),
        addresses: Vec::new(),
        verdict: "drain".into(),
        until_ms: Some((START + DAY).as_secs() * 1000),
    });
    pair.times[1].unix_time += 60 * DAY;
    pair.run();
    assert_eq!(pair.stored_counts(), [1, 1]);
    pair.members[1] = start_member(1, &Disk::default(), pair.times[1]);
    pair.run();
    assert_eq!(pair.stored_counts(), [1, 1]);
    assert_eq!(pair.members[1].snapshot.overrides.len(), 1);
    assert_eq!(pair.members[1].applied_commands, 1);
    assert!(pair.has_published_command(1));
}

#[test]
fn new_member_only_stores_the_commands_that_have_ended() {
    let drain = |target: String, until_ms| FleetCommand::Override {
        target,
        addresses: Vec::new(),
        verdict: "drain".into(),
        until_ms,
    };
    let mut pair = Pair::with_command(drain("sin".into(), None));
    let Process { membership, credentials, .. } = &mut pair.members[0];
    let member = &mut membership.as_mut().unwrap().member;
    let issuer = CommandIssuer { who: "ana", reason: "", signer: credentials, verifier: credentials };
    for number in 0..60 {
        let expired = drain(format!("fra/expired-{number}"), Some(pair.times[0].unix_ms() + 1000));
        member.issue_command(expired, issuer, pair.times[0]);
        member.issue_command(
            FleetCommand::clear_override(format!("fra/cleared-{number}"), None),
            issuer,
            pair.times[0],
        );
    }

    pair.times.iter_mut().for_each(|time| time.unix_time += DAY);
    pair.members[1] = start_member(1, &Disk::default(), pair.times[1]);
    pair.members[1].run_member(false, pair.times[1]);
    pair.run();

    let joined = &pair.members[1];
    assert_eq!(joined.files.commands.len(), 121);
    assert_eq!(
        (joined.applied_commands, joined.snapshot.overrides.len(), joined.snapshot.expired.len()),
        (1, 1, 0)
    );
}

#[test]
fn old_clear_still_ends_the_drain_of_a_returning_member() {
    let mut pair = Pair::with_command(FleetCommand::Override {
        target: "sin".into(),
        addresses: Vec::new(),
        verdict: "drain".into(),
        until_ms: None,
    });
    let Process { membership, credentials, .. } = &mut pair.members[0];
    let issuer = CommandIssuer { who: "ana", reason: "", signer: credentials, verifier: credentials };
    let clear = FleetCommand::clear_override("sin".into(), None);
    membership.as_mut().unwrap().member.issue_command(clear, issuer, pair.times[0]);

    pair.times.iter_mut().for_each(|time| time.unix_time += DAY);
    pair.run();
    assert!(pair.members[1].snapshot.overrides.is_empty());
}
