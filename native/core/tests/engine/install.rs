//! Tests installing a leader's snapshot on a running follower: the resulting state, and reads and
//! other requests during the installation.

use eraft_core::engine::{ErrorCode, GroupRecovery};

use crate::support::batches::{Batch, GROUP};
use crate::support::data_dirs::DataDir;
use crate::support::engine_requests::ScanAt;
use crate::support::install_fixtures::{
    FOLLOWER_LAST_INDEX, FOLLOWER_TERM, KEY_ONLY_ON_FOLLOWER, KEY_ONLY_ON_LEADER, LEADER_CONF,
    LEADER_CONF_INDEX, LEADER_LAST_INDEX, LEADER_SESSION_ID, LEADER_TERM, empty_follower, leader,
    outdated_follower,
};
use crate::support::test_engine::ResultMode::KeepResults;
use crate::support::test_engine::{TestEngine, key, put};

/// Installs the leader's snapshot, and returns the follower. Its next entry will follow the
/// leader's last one.
fn install_on(mut follower: TestEngine, leader: &TestEngine) -> TestEngine {
    follower.receive_and_install(&leader.export_snapshot());
    follower.number_new_entries_after(leader);
    follower
}

#[test]
fn an_install_replaces_the_keys_and_the_log() {
    let (leader, follower) = (leader(), outdated_follower());
    // This read fills a cache, which the installation must invalidate.
    assert_eq!(follower.get(KEY_ONLY_ON_FOLLOWER).unwrap(), "old");

    let follower = install_on(follower, &leader);

    assert_eq!(follower.state_hash(), leader.state_hash());
    assert_eq!(follower.get(KEY_ONLY_ON_FOLLOWER), None);
    assert_eq!(follower.get(KEY_ONLY_ON_LEADER).unwrap(), "new");
    assert_eq!(follower.applied_index(), LEADER_LAST_INDEX);
    // RocksDB has already flushed the installed state to disk.
    assert_eq!(follower.flushed_index(), LEADER_LAST_INDEX);
    assert_eq!(follower.revision(GROUP), Ok(LEADER_LAST_INDEX));
    assert_eq!(follower.compacted_index(GROUP), Ok(LEADER_LAST_INDEX));
}

/// A client session numbers its batches of commands, so that a resent batch has no second effect.
/// In the leader's session, batches 1 and 2 have each incremented "counter".
#[test]
fn an_install_copies_the_client_sessions() {
    let mut leader = leader();
    let mut follower = install_on(outdated_follower(), &leader);
    let resent_batch_2 = Batch::in_session(LEADER_SESSION_ID)
        .sequence(2)
        .increment(b"counter", 1);
    let new_batch_3 = Batch::in_session(LEADER_SESSION_ID)
        .sequence(3)
        .acknowledging(/* receipt of the replies up to batch */ 2)
        .increment(b"counter", 1);

    for replica in [&mut leader, &mut follower] {
        let replies =
            replica.append_and_apply_for_replies([resent_batch_2.clone(), new_batch_3.clone()]);
        // Batch 2 gets its original reply again. Only batch 3 increments the counter.
        let counter_values = replies.iter().map(|reply| reply.results[0].number);
        assert_eq!(Vec::from_iter(counter_values), [2, 3]);
    }
    assert_eq!(follower.state_hash(), leader.state_hash());
    assert_eq!(follower.restart().state_hash(), leader.state_hash());
}

#[test]
fn after_an_install_and_a_restart_the_log_starts_at_the_snapshot() {
    let mut follower = install_on(outdated_follower(), &leader());
    follower.append_and_apply(put("a", "1"));

    let log = follower.restart().recovered_state().log.clone();
    assert_eq!(log.compacted_index, LEADER_LAST_INDEX);
    assert_eq!(log.compacted_term, LEADER_TERM);
    assert_eq!(log.last_index, LEADER_LAST_INDEX + 1);
    // The follower's current term was already higher than the snapshot's, and must not go back.
    assert_eq!(log.hard_state.term, FOLLOWER_TERM);
    assert_eq!(log.hard_state.commit, LEADER_LAST_INDEX);
    assert_eq!(log.conf, Some((LEADER_CONF_INDEX, LEADER_CONF.to_vec())));
}

/// Each entry carries a timestamp, by which keys expire. If corruption destroys the entries after
/// the snapshot, the log must forget their revisions and timestamps too.
#[test]
fn a_corrupted_log_restarts_at_the_revision_and_time_of_the_snapshot() {
    let leader = leader();
    let snapshot_time = leader.export_snapshot().header.time;
    let mut logs_truncated_to_the_snapshot = 0;
    // The seed selects the unsynced writes that a power loss drops, and the place to corrupt.
    for seed in 0..40 {
        println!("seed {seed}");
        let mut follower = install_on(empty_follower(), &leader);
        // Adds entries after the snapshot, for the corruption to hit.
        for n in 0..3 {
            follower.append_durably(put(key(n), "first"));
            follower.append_durably(put(key(n), "second"));
            follower = follower.restart_after_power_loss(seed);
        }
        let dir = follower.dir.clone();
        follower.cut_power(seed);
        dir.corrupt_wal(seed).unwrap().unwrap();

        // In salvage mode, the engine truncates a corrupted log instead of refusing to open it.
        let follower = dir.in_salvage_mode().open();
        let GroupRecovery { log, applied, .. } = follower.recovered_state();
        assert!(log.damage.is_some());
        assert_eq!(applied.index, LEADER_LAST_INDEX);
        assert_eq!(applied.revision, LEADER_LAST_INDEX);
        assert_eq!(log.next_revision, log.last_index + 1);
        // The remaining checks are for the seeds that cut the log exactly at the snapshot.
        if log.last_index > LEADER_LAST_INDEX {
            continue;
        }
        logs_truncated_to_the_snapshot += 1;
        assert_eq!(log.last_time, snapshot_time);

        follower.close();
        let log = dir.in_salvage_mode().open().recovered_state().log.clone();
        assert_eq!(log.last_index, LEADER_LAST_INDEX);
        assert_eq!(log.last_time, snapshot_time);
        assert_eq!(log.next_revision, LEADER_LAST_INDEX + 1);
    }
    assert!(logs_truncated_to_the_snapshot > 0);
}

#[test]
fn an_install_on_an_empty_replica_can_replace_the_raft_configuration() {
    let (leader, mut follower) = (leader(), empty_follower());
    follower.receive_whole_snapshot(&leader.export_snapshot());
    let new_conf_index = LEADER_CONF_INDEX + 2; // An arbitrary later index.
    let new_conf = Some((new_conf_index, b"other members".to_vec()));

    follower
        .request_and_wait(|request_id| {
            follower.install_snapshot(
                GROUP,
                LEADER_LAST_INDEX,
                LEADER_TERM,
                new_conf.clone(),
                request_id,
            )
        })
        .unwrap();
    assert_eq!(follower.state_hash(), leader.state_hash());
    follower.number_new_entries_after(&leader);
    let replies = follower.append_and_apply_for_replies(put("a", "1"));
    assert_eq!(replies.len(), 1);

    let last_index = follower.last_log_index();
    // A clean restart flushes all applied entries to RocksDB's files.
    let state = follower.restart().recovered_state().clone();
    let flushed_index = state.flushed;
    assert_eq!(flushed_index, last_index);
    assert_eq!(state.applied.revision, last_index);
    assert_eq!(state.log.next_revision, last_index + 1);
    assert_eq!(state.log.conf, new_conf);
}

#[test]
fn an_install_keeps_the_log_suffix_after_a_matching_entry() {
    let (leader, mut follower) = (leader(), empty_follower());
    // Gives the follower the leader's term and whole log, and then three more entries.
    follower.submit_vote_in_term(LEADER_TERM).unwrap();
    let leader_entries = leader.cached_log_entries(1..=LEADER_LAST_INDEX);
    follower.submit_encoded(&leader_entries).unwrap();
    follower.number_new_entries_after(&leader);
    for text in ["1", "2", "3"] {
        follower.append_durably(put("after the snapshot", text));
    }
    // The follower has the snapshot's last entry in its log, but has not applied that far.
    let index_before_the_snapshot = 4;
    follower.apply_up_to(index_before_the_snapshot);

    follower.receive_and_install(&leader.export_snapshot());
    assert_eq!(follower.state_hash(), leader.state_hash());
    follower.apply_whole_log();
    assert_eq!(follower.get("after the snapshot").unwrap(), "3");
}

#[test]
fn reads_during_an_install_see_the_old_or_the_new_state() {
    let (snapshot, follower) = (leader().export_snapshot(), outdated_follower());
    follower.receive_whole_snapshot(&snapshot);

    let install = follower.start_install(&snapshot);
    let (mut reads_of_old_state, mut reads_of_new_state) = (0, 0);
    // The engine responds to the request when the installation is complete.
    while !follower.has_response() {
        assert!(follower.step().unwrap());
        let read =
            follower.read_without_disk_io(GROUP, &[KEY_ONLY_ON_FOLLOWER, KEY_ONLY_ON_LEADER]);
        match &read.entries[..] {
            [Some(_), None] => reads_of_old_state += 1,
            [None, Some(_)] => reads_of_new_state += 1,
            mixed => panic!("neither the old state nor the new one: {mixed:?}"),
        }
    }
    assert!(
        reads_of_old_state > 1,
        "the installation takes several steps"
    );
    assert!(reads_of_new_state > 0);
    follower.await_response(install).unwrap();
}

#[test]
fn a_scan_that_began_before_an_install_still_sees_the_old_state() {
    let follower = outdated_follower();
    let first_page = follower
        .scan_first_two_keys(ScanAt::NewRocksDbSnapshot)
        .unwrap();
    assert_eq!(first_page.keys()[0], KEY_ONLY_ON_FOLLOWER.as_bytes());

    follower.receive_and_install(&leader().export_snapshot());

    let same_page = follower
        .scan_first_two_keys(ScanAt::RocksDbSnapshot(first_page.snapshot_id))
        .unwrap();
    assert_eq!(same_page.keys()[0], KEY_ONLY_ON_FOLLOWER.as_bytes());
    assert_eq!(follower.get(KEY_ONLY_ON_LEADER).unwrap(), "new");
}

/// The installation cancels an archive that is under way, and rejects later snapshot
/// requests, both with `Overloaded`. A request to apply old entries must not change the installed
/// state.
#[test]
fn an_install_rejects_other_snapshot_requests_and_ignores_old_entries() {
    // One step for each of the four queued requests, and one that suspends apply.
    const STEPS_UNTIL_APPLY_IS_SUSPENDED: u32 = 5;
    let (leader, follower) = (leader(), outdated_follower());
    let snapshot = leader.export_snapshot();
    follower.receive_whole_snapshot(&snapshot);
    let earlier_archive = follower.start_archive();
    follower.step().unwrap(); // Begins the archive, but does not finish it.

    let install = follower.start_install(&snapshot);
    let later_archive = follower.start_archive();
    let stream = follower.start_request(|id| follower.open_snapshot(GROUP, id));
    let second_install = follower.start_install(&snapshot);
    follower.run_steps(STEPS_UNTIL_APPLY_IS_SUSPENDED);
    // Asks to apply the follower's old log, and to keep the commands' results for the clients.
    follower.start_apply_up_to(FOLLOWER_LAST_INDEX, KeepResults);
    follower.run_until_idle();

    assert_eq!(
        follower.take_request_outcomes(),
        [
            (earlier_archive, Err(ErrorCode::Overloaded)),
            (later_archive, Err(ErrorCode::Overloaded)),
            (stream, Err(ErrorCode::Overloaded)),
            (second_install, Err(ErrorCode::Overloaded)),
            (install, Ok(())),
        ]
    );
    assert_eq!(follower.state_hash(), leader.state_hash());
}

#[test]
fn an_install_works_with_background_threads() {
    let leader = leader();
    // The leader is node 1.
    let follower = DataDir::in_memory().with_node_id(2).with_threads().open();

    let mut follower = install_on(follower, &leader);
    assert_eq!(follower.state_hash(), leader.state_hash());
    follower.append_and_apply(put("a", "1"));
    assert_eq!(follower.applied_index(), LEADER_LAST_INDEX + 1);
}
