//! Tests how two servers resolve specific concurrent changes, and how much data replication sends and stores.

use std::sync::Arc;

use steerdns_core::dns::dynamic::delta::JournalDelta;
use steerdns_core::dns::dynamic::dots::{EncodedDots, dot_ranges};
use steerdns_core::dns::dynamic::draft::{JournalDraft, RrSetEdit, build_deletion_delta, find_obsolete_dots};
use steerdns_core::dns::dynamic::journal::RecordJournal;
use steerdns_core::dns::dynamic::replica::{DotIssuer, REPLICAS_MAX};
use steerdns_core::dns::dynamic::rrset_write::{ChallengeLease, RrsetWrite};
use steerdns_core::dns::dynamic::sync::{DeltaTransfer, PAGE_BYTES, SyncSession, TransferProgress};
use steerdns_core::dns::wire::name::Name;

use super::{TXT, make_authorship, make_rdata, make_write, rdata_values, rrset_key};
use crate::support::seeded_rng::SeededRng;

#[derive(Clone)]
struct TestServer {
    journal: RecordJournal,
    replica: DotIssuer,
}

impl TestServer {
    fn new(seed: u64) -> TestServer {
        TestServer {
            journal: RecordJournal::default(),
            replica: DotIssuer::new(SeededRng::new(seed).next_u64()),
        }
    }

    fn commit(&mut self, edit: RrSetEdit) -> JournalDelta {
        let delta = JournalDraft::default().stage_edits(&self.journal, &mut self.replica, vec![edit]);
        self.journal.apply(&delta);
        delta
    }

    /// Commits an edit that adds or deletes `value` at `name`. `result` is the RRset after the edit.
    fn edit_record(&mut self, name: u8, value: u8, ttl_secs: u32, result: &[u8]) -> JournalDelta {
        let result = make_write(rrset_key(name, TXT), ttl_secs, result, &make_authorship(0, 1));
        self.commit(RrSetEdit { result, explicit_rdatas: vec![make_rdata(value)], is_replacement: false })
    }

    fn import_legacy(&mut self, clock: u64, values: &[u8]) {
        let writes = vec![make_write(rrset_key(0, TXT), 60, values, &make_authorship(9, clock))];
        let delta = JournalDraft::default().stage_legacy_writes(&self.journal, &mut self.replica, writes);
        self.journal.apply(&delta);
    }

    fn pull_from(&mut self, from: &TestServer) -> JournalDelta {
        let delta = from.journal.delta_for_peer(self.journal.context(), self.journal.digest());
        self.journal.apply(&delta);
        delta
    }

    fn served_rrset(&self) -> (u32, Vec<u8>) {
        let current = self.journal.current_rrset(&rrset_key(0, TXT));
        (current.map_or(0, |write| write.ttl_secs), rdata_values(current))
    }
}

/// Synchronizes two servers in both directions. Returns the TTL and values that both then serve.
fn sync_both(one: &mut TestServer, other: &mut TestServer) -> (u32, Vec<u8>) {
    one.pull_from(other);
    other.pull_from(one);
    assert_eq!((one.served_rrset(), one.journal.digest()), (other.served_rrset(), other.journal.digest()));
    one.served_rrset()
}

#[test]
fn concurrent_additions_get_the_lower_ttl_and_a_later_ttl_outlives_its_record() {
    let (mut one, mut other) = (TestServer::new(1), TestServer::new(2));
    one.edit_record(0, 1, 300, &[1]);
    other.edit_record(0, 2, 60, &[2]);
    assert_eq!(sync_both(&mut one, &mut other), (60, vec![1, 2]));
    one.edit_record(0, 3, 900, &[1, 2, 3]);
    one.edit_record(0, 3, 900, &[1, 2]);
    assert_eq!(sync_both(&mut one, &mut other), (900, vec![1, 2]));
    one.edit_record(0, 1, 900, &[2]);
    other.edit_record(0, 2, 900, &[1]);
    assert!(sync_both(&mut one, &mut other).1.is_empty());
    let delta = build_deletion_delta(&mut one.replica, find_obsolete_dots(&one.journal, 0));
    one.journal.apply(&delta);
    assert_eq!(one.journal.entry_count(), 0, "nothing remains of a deleted RRset");
}

#[test]
fn merged_rrset_is_capped_to_fit_a_response_and_the_excess_stays_stored() {
    let mut servers = [1, 2, 3].map(TestServer::new);
    let large = |number: u8, records: u8| {
        let rdatas = (0..records).map(|record| [&[number, record][..], &[0; 3998]].concat().into()).collect();
        RrSetEdit::from_replacement(RrsetWrite {
            rdatas,
            ..make_write(rrset_key(0, TXT), 60, &[], &make_authorship(0, 1))
        })
    };
    (0..).zip(&mut servers).for_each(|(number, server)| _ = server.commit(large(number, 4)));
    let mut merged = TestServer::new(4);
    servers.iter().for_each(|server| _ = merged.pull_from(server));
    assert_eq!((merged.served_rrset().1.len(), merged.journal.entry_count()), (8, 12));
    merged.commit(large(0, 0));
    assert_eq!(merged.journal.entry_count(), 0);
}

#[test]
fn a_returning_server_gets_only_what_it_missed_and_deletions_leave_no_history() {
    let (mut one, mut other) = (TestServer::new(1), TestServer::new(2));
    for round in 0..50 {
        (0..20).for_each(|name| {
            _ = one.commit(RrSetEdit::from_replacement(make_write(
                rrset_key(name, TXT),
                60,
                &[round],
                &make_authorship(0, 1),
            )))
        });
    }
    assert_eq!(other.pull_from(&one).added.len(), 20);
    assert_eq!((other.journal.entry_count(), dot_ranges(other.journal.context()).count()), (20, 1));
    one.edit_record(3, 7, 60, &[7, 49]);
    assert_eq!(other.pull_from(&one).added.len(), 1);
    assert!(other.pull_from(&one).is_empty());
    assert!(one.edit_record(21, 1, 0, &[]).is_empty(), "deleting what does not exist stores nothing");
}

#[test]
fn a_legacy_journal_that_is_restored_later_undoes_no_deletion() {
    let (mut one, mut restored) = (TestServer::new(1), TestServer::new(2));
    one.import_legacy(5, &[1, 2]);
    one.edit_record(0, 1, 60, &[2]);
    restored.import_legacy(5, &[1, 2]);
    assert_eq!(sync_both(&mut one, &mut restored), (60, vec![2]));
    one.import_legacy(5, &[1, 2]);
    assert_eq!((one.served_rrset().1, one.journal.entry_count()), (vec![2], 1));
    one.import_legacy(9, &[3]);
    assert_eq!(sync_both(&mut one, &mut restored), (60, vec![3]), "a later legacy write replaces the RRset");
}

#[test]
fn context_growth_from_restarts_is_bounded_and_a_rolled_back_identity_is_not_reused() {
    let (mut server, mut rng) = (TestServer::new(1), SeededRng::new(7));
    let restart = |server: &mut TestServer, previous: DotIssuer, random| {
        server.replica = DotIssuer::resume_or_create(Some(previous), server.journal.context(), random);
    };
    for _ in 0..REPLICAS_MAX + 20 {
        server.edit_record(0, 1, 60, &[1]);
        let previous = DotIssuer::resume(server.replica.peek_dot(), server.journal.context()).unwrap();
        restart(&mut server, previous, rng.next_u64());
    }
    assert_eq!(dot_ranges(server.journal.context()).count(), REPLICAS_MAX);
    let mut snapshot = server.clone();
    server.edit_record(0, 2, 60, &[1, 2]);
    snapshot.pull_from(&server);
    let previous = snapshot.replica;
    restart(&mut snapshot, previous, rng.next_u64());
    assert!(!snapshot.replica.has_same_identity(&previous));
}

#[test]
fn a_server_whose_journal_lost_a_deletion_is_repaired() {
    let (mut one, mut damaged) = (TestServer::new(1), TestServer::new(2));
    damaged.journal.apply(&one.edit_record(0, 1, 60, &[1]));
    let mut delta = one.edit_record(0, 1, 0, &[]);
    delta.deleted.remove_dots_in(damaged.journal.context());
    damaged.journal.apply(&delta);
    let head = damaged.journal.head();
    assert_eq!(sync_both(&mut damaged, &mut one), (0, vec![]));
    assert!(damaged.journal.head() > head);
}

#[test]
fn a_challenge_expires_by_the_clock_of_each_server_and_is_collected_later() {
    let (mut one, mut other) = (TestServer::new(1), TestServer::new(2));
    let lease = Some(ChallengeLease { until_ms: 1600, client: None });
    let delta = one.commit(RrSetEdit::from_replacement(RrsetWrite::from_acme_challenge(
        Name::root(),
        &[1, 7],
        lease,
        Arc::default(),
    )));
    let transfer = DeltaTransfer::new([&delta], 0, 1000);
    let (page, body) = transfer.pages(PAGE_BYTES).next().unwrap();
    let TransferProgress::Complete(received) = SyncSession::new(PAGE_BYTES).receive_pushed(page, body) else {
        panic!("the transfer should fit in one page")
    };
    other.journal.apply(&received.decode(9000).unwrap()[0]);
    assert_eq!(other.journal.rrsets().next().unwrap().lease.as_ref().unwrap().until_ms, 9600);
    assert_eq!(one.journal.digest(), other.journal.digest());
    let collected = |now_ms| find_obsolete_dots(&one.journal, now_ms).len();
    assert_eq!([collected(2000), collected(31 * 86_400_000)], [0, 1]);

    // A new server first syncs with one that missed the collection.
    one.edit_record(0, 1, 60, &[1]);
    let dots = find_obsolete_dots(&one.journal, 31 * 86_400_000);
    one.journal.apply(&build_deletion_delta(&mut one.replica, dots));
    let mut joined = TestServer::new(3);
    sync_both(&mut joined, &mut other);
    for peer in [&mut joined, &mut other] {
        assert_eq!(sync_both(&mut one, peer), (60, vec![1]));
        assert_eq!(peer.journal.rrsets().count(), 1, "the challenge does not return");
    }
}

#[test]
fn invalid_sets_of_dots_are_rejected() {
    let decode = |text: &str| serde_json::from_str::<EncodedDots>(text).unwrap().decode();
    assert_eq!(decode("[[1024,[[1,3],[1,1]]]]").unwrap().dot_count(), 4);
    for invalid in [
        "[[1024,[]]]",
        "[[1024,[[0,1]]]]",
        "[[1024,[[1,0]]]]",
        "[[1,[[1,1]]]]",
        "[[1024,[[1,18446744073709551615]]]]",
    ] {
        assert!(decode(invalid).is_none(), "{invalid}");
    }
}
