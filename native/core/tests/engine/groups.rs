//! Several Raft groups share one storage engine. A group that is blocked must not block the others.

use crate::support::batches::{GROUP, LogBuilder};
use crate::support::data_dirs::DataDir;
use crate::support::engines::MIB;
use crate::support::install_fixtures::{Snapshot, empty_follower};
use crate::support::test_engine::Work::QueuedForApplyThread;
use crate::support::test_engine::{TestEngine, key, log_builder_for_group, put};

const OTHER_GROUP: u32 = 7;

fn value_for(group: u32, index: u64) -> String {
    format!("entry {index} of group {group}")
}

/// A `LogBuilder` encodes the entries of one group. Its `index` is that of the last entry.
fn append_next_entry(engine: &TestEngine, log: &mut LogBuilder) {
    let next_index = log.index + 1;
    let text = value_for(log.group, next_index);
    engine.append_durably_for_group(log, put(key(next_index), text));
}

#[track_caller]
fn assert_has_value_of_entry(engine: &TestEngine, group: u32, index: u64) {
    // The value was written recently, so RocksDB still has it in memory.
    let found = engine
        .read_without_disk_io(group, &[key(index)])
        .first_value();
    assert_eq!(found, Some(value_for(group, index)));
}

/// Appends and applies the group's entries `1..=index`, and returns a snapshot of the result.
fn snapshot_at_index(leader: &TestEngine, group: u32, index: u64) -> Snapshot {
    let mut log = log_builder_for_group(group);
    while log.index < index {
        append_next_entry(leader, &mut log);
    }
    leader.apply_whole_log_for_group(&log);
    leader.export_snapshot_for_group(group)
}

#[test]
fn snapshots_of_two_groups_with_equal_index_and_term_do_not_collide() {
    let leader = TestEngine::in_memory();
    let snapshots = [GROUP, OTHER_GROUP].map(|group| snapshot_at_index(&leader, group, 5));
    assert_eq!(snapshots[0].header.index, snapshots[1].header.index);
    assert_eq!(snapshots[0].header.term, snapshots[1].header.term);

    // The two transfers alternate.
    let follower = empty_follower();
    for snapshot in &snapshots {
        follower.receive_announcement(snapshot).unwrap();
    }
    for number in 0..snapshots[0].parts.len() {
        for snapshot in &snapshots {
            follower.receive_one_part(snapshot, number).unwrap();
        }
    }
    for snapshot in &snapshots {
        follower.start_install(snapshot);
    }
    follower.run_until_idle(); // Finishes both installations.

    // Each finished installation queues one response.
    assert_eq!(follower.take_all_responses().len(), 2);
    for group in [GROUP, OTHER_GROUP] {
        assert_eq!(
            follower.state_hash_for_group(group),
            leader.state_hash_for_group(group)
        );
        assert_has_value_of_entry(&follower, group, 5);
    }
}

/// Stops as early as possible, so that other work, such as an installation, stays unfinished.
fn step_until_durable(engine: &TestEngine, wal_write: u64) {
    while !engine.is_durable(wal_write) && engine.step().unwrap() {}
}

#[test]
fn a_snapshot_install_suspends_apply_only_for_its_own_group() {
    // Ends the loop below even if the new entries keep the engine busy.
    const ENTRIES_MAX: u64 = 30;
    let (leader, mut follower) = (TestEngine::in_memory(), empty_follower());
    let snapshot = snapshot_at_index(&leader, OTHER_GROUP, 5);
    follower.receive_whole_snapshot(&snapshot);

    follower.start_install(&snapshot);
    // Between the steps of the installation in `OTHER_GROUP`, `GROUP` executes new entries.
    while follower.step().unwrap() && follower.last_log_index() < ENTRIES_MAX {
        let wal_write = follower.submit_entry(put("a", "1"));
        step_until_durable(&follower, wal_write);
        let was_executed_at_once = follower.execute(GROUP, follower.last_log_index()).unwrap();
        assert!(was_executed_at_once, "entry {}", follower.last_log_index());
    }
    follower.run_until_idle(); // Does whatever remains of the installation.
    follower.apply_whole_log();

    assert!(
        follower.last_log_index() > 2,
        "several entries were executed before the installation ended"
    );
    assert_eq!(
        follower.applied_index_for_group(GROUP),
        Ok(follower.last_log_index())
    );
    assert_eq!(
        follower.state_hash_for_group(OTHER_GROUP),
        leader.state_hash_for_group(OTHER_GROUP)
    );
}

/// The engine pauses execution while executed but unapplied entries take up `UNAPPLIED_MIB_MAX`. A
/// group cannot apply while it installs a snapshot, so its entries must not count against the other
/// groups.
#[test]
fn an_installing_group_with_many_unapplied_bytes_does_not_block_others() {
    const UNAPPLIED_MIB_MAX: u32 = 16;
    let leader = TestEngine::in_memory();
    // A leader sends a snapshot only to a follower that is behind.
    let index_beyond_followers_log = 40;
    let snapshot = snapshot_at_index(&leader, OTHER_GROUP, index_beyond_followers_log);
    // The WAL needs room for entries of 1 MiB.
    let follower_dir = DataDir::in_memory()
        .with_node_id(2)
        .with_options(|options| {
            options.segment_bytes = 4 * MIB as u64;
            options.queue_bytes_max = 4 * MIB as u64;
        });
    let mut follower = follower_dir.open();
    let small_entry_index = follower.append_durably(put("a", "1"));
    let mut other_log = log_builder_for_group(OTHER_GROUP);
    for _ in 0..UNAPPLIED_MIB_MAX + 1 {
        follower.append_durably_for_group(&mut other_log, put("almost 1 MiB", vec![7; MIB - 4096]));
        follower.execute(OTHER_GROUP, other_log.index).unwrap();
        follower.run_until_idle(); // Finishes the execution. The test never asks for an apply.
        // Discards the entry's result, so that the result queue does not fill up.
        follower.take_entry_results();
    }
    follower.receive_whole_snapshot(&snapshot);
    follower.start_install(&snapshot);
    let steps_into_the_installation = 2;
    for _ in 0..steps_into_the_installation {
        assert!(follower.step().unwrap(), "the installation is under way");
    }

    follower.execute(GROUP, small_entry_index).unwrap();
    let becomes_idle = (0..1000).any(|_| !follower.step().unwrap());

    assert!(becomes_idle, "the engine must not retry the entry forever");
    assert_eq!(follower.take_indexes_of_results(), [small_entry_index]);
    assert_eq!(
        follower.state_hash_for_group(OTHER_GROUP),
        leader.state_hash_for_group(OTHER_GROUP)
    );
}

/// One step makes one RocksDB write, so groups that advance in the same step have shared a write.
#[test]
fn executed_entries_of_several_groups_are_written_and_retried_together() {
    let engine = TestEngine::in_memory();
    let groups = [GROUP, OTHER_GROUP, OTHER_GROUP + 1];
    let applied_indexes = || groups.map(|group| engine.applied_index_for_group(group).unwrap());
    let mut logs = groups.map(log_builder_for_group);
    let mut execute_and_queue_one_entry_per_group = || {
        for log in &mut logs {
            append_next_entry(&engine, log);
        }
        for log in &logs {
            let was_executed_at_once = engine.execute(log.group, log.index).unwrap();
            assert!(was_executed_at_once);
        }
        for log in &logs {
            assert_eq!(
                engine.queue_apply_for_group(log.group, log.index),
                QueuedForApplyThread
            );
        }
    };

    execute_and_queue_one_entry_per_group();
    assert!(engine.step().unwrap());
    assert_eq!(applied_indexes(), [1, 1, 1]);

    execute_and_queue_one_entry_per_group();
    engine.dir.fail_next_store_writes(1);
    assert!(!engine.step().unwrap());
    assert_eq!(applied_indexes(), [1, 1, 1]);
    assert!(engine.step().unwrap());
    assert_eq!(applied_indexes(), [2, 2, 2]);

    for group in groups {
        assert_has_value_of_entry(&engine, group, 1);
        assert_has_value_of_entry(&engine, group, 2);
    }
}
