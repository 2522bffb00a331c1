//! A follower receives and installs a Raft snapshot, with a fault at every file operation and with
//! a crash between any two steps. After a restart, it must have either its whole old state or the
//! whole state of the snapshot.
//!
//! An install first replaces the state in RocksDB, and then records in the WAL that the log starts
//! after the snapshot.

use eraft_core::sys::Fault;
use eraft_core::wal::HardState;

use crate::support::batches::{Batch, GROUP};
use crate::support::data_dirs::DataDir;
use crate::support::disks::TestDisk;
use crate::support::install_fixtures::Snapshot;
use crate::support::snapshots::*;
use crate::support::test_engine::{TestEngine, key, put, value};

const LEADER_TERM: u64 = 3;
const FOLLOWER_LAST_INDEX: u64 = 5;
const FOLLOWER_MEMTABLE_BYTES: usize = 64 * 1024;

// Each log entry of a `Workload` writes a small value, and another one of `value_bytes` bytes.
const SMALL: Workload = Workload {
    entries: 12,
    value_bytes: 200,
};
const LARGER_THAN_A_MEMTABLE: Workload = Workload {
    entries: 10,
    value_bytes: 40_000,
};

/// The applied index, and a hash of the state.
type StateHash = (u64, String);

struct Leader {
    snapshot: Snapshot,
    state: StateHash,
}

impl Leader {
    /// Returns a leader that has applied `workload`. It also has a client session with a saved
    /// reply (for deduplicating retries), so that its snapshot holds more than keys and values.
    fn after(workload: Workload) -> Leader {
        let mut engine = DataDir::in_memory()
            // A WAL segment must be at least twice as large as the workload's largest entry.
            .with_options(|options| options.segment_bytes = 256 * 1024)
            .open();
        engine.set_term_of_new_entries(LEADER_TERM);
        engine.append_durably(Batch::open_session());
        let (session_id, request_number) = (1, 1);
        engine.append_durably(
            Batch::in_session(session_id)
                .sequence(request_number)
                .put_returning_previous(b"key", b"x"),
        );
        workload.apply_to(&mut engine);
        Leader {
            snapshot: engine.export_snapshot(),
            state: engine.state_hash(),
        }
    }
}

struct Follower {
    engine: TestEngine,
    old_state: StateHash,
}

#[derive(Clone, Copy, PartialEq)]
enum Expected {
    NewState,
    OldOrNewState,
}

impl Expected {
    fn new_state_if(install_was_acknowledged: bool) -> Expected {
        if install_was_acknowledged {
            Expected::NewState
        } else {
            Expected::OldOrNewState
        }
    }
}

impl Follower {
    /// Returns a follower that has applied five entries of an older term. Only the first two are
    /// flushed, so its old state is partly on disk and partly in RocksDB's memtable.
    fn new() -> Follower {
        let mut engine = DataDir::in_memory()
            .with_node_id(2)
            .with_small_wal_segments()
            .with_options(|options| options.memtable_bytes = FOLLOWER_MEMTABLE_BYTES)
            .open();
        // A real follower sets this mark on disk before it first votes or acknowledges an entry.
        engine.mark_as_having_voted().unwrap();
        let hard_state = HardState {
            term: LEADER_TERM,
            ..HardState::default()
        };
        engine.submit_hard_state(GROUP, hard_state).unwrap();
        engine.set_term_of_new_entries(LEADER_TERM - 1);
        engine.submit_entry(Batch::open_session());
        engine.append_and_apply(put(key(2), value(2)));
        engine.run_store_flush();
        for index in 3..=FOLLOWER_LAST_INDEX {
            engine.submit_entry(put(key(index), value(index)));
        }
        engine.run_until_idle(); // Writes the entries to the WAL.
        engine.apply_whole_log();
        Follower {
            old_state: engine.state_hash(),
            engine,
        }
    }

    fn having_received(snapshot: &Snapshot) -> Follower {
        let follower = Follower::new();
        follower.engine.receive_whole_snapshot(snapshot);
        follower
    }

    /// Opens the stopped engine's directory again. If the follower has its old state, installs the
    /// snapshot again. Either way, the follower must end with the leader's state.
    fn assert_recovers(&self, expected: Expected, leader: &Leader, context: &str) {
        let snapshot = &leader.snapshot.header;
        let engine = self.engine.dir.try_open().expect(context);
        let log = &engine.recovered_state().log;
        let has_new_state = engine.applied_index() >= snapshot.index;
        if has_new_state {
            assert_eq!(log.compacted_index, snapshot.index, "{context}");
            assert_eq!(log.compacted_term, snapshot.term, "{context}");
            assert_eq!(log.last_index, snapshot.index, "{context}");
            assert_eq!(log.hard_state.term, LEADER_TERM, "{context}");
            assert!(log.hard_state.commit >= snapshot.index, "{context}");
        } else {
            assert!(
                expected == Expected::OldOrNewState,
                "{context}: a completed install was undone"
            );
            assert_eq!(log.compacted_index, 0, "{context}");
            assert_eq!(log.last_index, FOLLOWER_LAST_INDEX, "{context}");
            engine.apply_up_to(FOLLOWER_LAST_INDEX);
            // Replaying the log has restored what the memtable lost.
            assert_eq!(engine.state_hash(), self.old_state, "{context}");
            try_receive_and_install(&engine, &leader.snapshot).expect(context);
        }
        assert_eq!(engine.state_hash(), leader.state, "{context}");
        engine.run_maintenance();
        assert_eq!(
            engine.keyspace_count(),
            1,
            "{context}: rows were left behind"
        );
        assert_accepts_entry_after(&leader.snapshot, engine, context);
    }
}

fn assert_accepts_entry_after(snapshot: &Snapshot, mut engine: TestEngine, context: &str) {
    engine.set_term_of_new_entries(snapshot.header.term);
    // `TestEngine` numbers the entries that it builds. They must continue the snapshot's index and
    // revision (a command counter, as in etcd).
    engine.set_next_index_and_revision(snapshot.header.index + 1, snapshot.header.next_revision);

    engine.append_and_apply(put("new key", "new value"));

    assert_eq!(engine.get("new key").unwrap(), "new value", "{context}");
    assert_eq!(
        engine.restart().applied_index(),
        snapshot.header.index + 1,
        "{context}"
    );
}

fn assert_atomic_with_fault_at_each_operation(leader: &Leader, fault: Fault) {
    let fault_free = Follower::new().engine;
    let operations = fault_free.dir.file_system().count_operations(|| {
        try_receive_and_install(&fault_free, &leader.snapshot).unwrap();
    });
    assert!(operations > 1, "too few faults to test: {operations}");

    for operation in 1..=operations {
        let follower = Follower::new();
        follower
            .engine
            .dir
            .file_system()
            .fail_nth_next_operation(operation, fault);
        let outcome = try_receive_and_install(&follower.engine, &leader.snapshot);
        follower.engine.cut_power(/* seed */ operation);

        let context = format!("{fault:?} at operation {operation} ({outcome:?})");
        follower.assert_recovers(Expected::new_state_if(outcome.is_ok()), leader, &context);
    }
}

#[test]
fn an_install_is_atomic_under_a_power_loss_at_any_operation() {
    assert_atomic_with_fault_at_each_operation(&Leader::after(SMALL), Fault::PowerLoss);
}

#[test]
fn an_install_is_atomic_under_a_power_loss_after_a_partial_flush() {
    // RocksDB flushes a part of this snapshot to disk while it is being received.
    let leader = Leader::after(LARGER_THAN_A_MEMTABLE);
    assert_atomic_with_fault_at_each_operation(&leader, Fault::PowerLoss);
}

#[test]
fn an_install_is_atomic_under_an_io_error_at_any_operation() {
    assert_atomic_with_fault_at_each_operation(&Leader::after(SMALL), Fault::Error);
}

#[test]
fn an_install_is_atomic_under_a_full_disk_at_any_operation() {
    assert_atomic_with_fault_at_each_operation(&Leader::after(SMALL), Fault::Full);
}

#[test]
fn an_install_is_atomic_under_a_crash_between_any_two_steps() {
    let leader = Leader::after(Workload {
        entries: 30,
        ..LARGER_THAN_A_MEMTABLE
    });
    for steps in 0.. {
        let follower = Follower::having_received(&leader.snapshot);
        let engine = &follower.engine;
        engine.start_install(&leader.snapshot);
        let every_step_did_work = (0..steps).all(|_| engine.step().unwrap());
        let install_was_acknowledged = !engine.take_all_responses().is_empty();

        // Alternates between losing the staged state in the memtable, and flushing it.
        if steps % 2 == 0 {
            engine.cut_power(/* seed */ steps);
        } else {
            engine.close(); // Flushes the memtable.
        }

        let context = format!("after {steps} steps");
        follower.assert_recovers(
            Expected::new_state_if(install_was_acknowledged),
            &leader,
            &context,
        );
        if !every_step_did_work {
            // The install had finished, so more steps would test nothing new.
            assert!(steps > 5, "too few crash points were tested: {steps}");
            return;
        }
    }
}

#[test]
fn an_install_is_atomic_under_a_crash_after_any_part() {
    let leader = Leader::after(LARGER_THAN_A_MEMTABLE);
    for count in 0..=leader.snapshot.parts.len() {
        for is_flushed in [false, true] {
            let follower = Follower::new();
            follower
                .engine
                .receive_parts(&leader.snapshot, count)
                .unwrap();
            if is_flushed {
                follower.engine.run_store_flush();
            }
            follower.engine.cut_power(/* seed */ count as u64);
            let context = format!("after {count} parts, flushed: {is_flushed}");
            follower.assert_recovers(Expected::OldOrNewState, &leader, &context);
        }
    }
}

/// RocksDB's files are on a separate in-memory disk, so the file system faults of the tests above
/// do not affect them. This test fails RocksDB's writes and flushes instead.
#[test]
fn an_install_is_atomic_under_a_failure_of_the_store_at_any_step() {
    let leader = Leader::after(SMALL);
    let faults: [fn(&DataDir); 2] = [
        |dir| dir.fail_next_store_writes(1),
        DataDir::fail_next_store_flush,
    ];
    for (number, inject_fault) in faults.into_iter().enumerate() {
        for steps in 0.. {
            let follower = Follower::having_received(&leader.snapshot);
            let engine = &follower.engine;
            let install = engine.start_install(&leader.snapshot);
            if !(0..steps).all(|_| engine.step().unwrap()) {
                break;
            }
            inject_fault(&engine.dir);
            let outcome = try_await_response(engine, install);
            engine.cut_power(/* seed */ steps);
            engine.dir.stop_failing_store_writes();
            engine.dir.stop_failing_store_flushes();

            let context = format!("fault {number} after {steps} steps ({outcome:?})");
            follower.assert_recovers(Expected::new_state_if(outcome.is_ok()), &leader, &context);
        }
    }
}

/// `fill_disk_until_wal_writes_wait` keeps the log below this index.
const FILLER_INDEX_LIMIT: u64 = 60;

/// Leaves space for small files, but not for another WAL segment. Then appends entries until three
/// of them are waiting for space.
fn fill_disk_until_wal_writes_wait(engine: &mut TestEngine) {
    engine.dir.file_system().limit_free_bytes(2000);
    let mut waiting_entries = 0;
    while waiting_entries < 3 {
        let wal_write = engine.submit_entry(put("filler", [1; 700]));
        engine.run_until_idle();
        if !engine.is_durable(wal_write) {
            waiting_entries += 1;
        }
        assert!(
            engine.last_log_index() < FILLER_INDEX_LIMIT,
            "the disk never became full"
        );
    }
}

#[test]
fn an_install_that_waits_for_the_wal_is_not_acknowledged_but_completes_at_startup() {
    // The snapshot must be ahead of the follower's log.
    let leader = Leader::after(Workload {
        entries: FILLER_INDEX_LIMIT + 20,
        value_bytes: 50,
    });
    let mut follower = Follower::having_received(&leader.snapshot);
    fill_disk_until_wal_writes_wait(&mut follower.engine);
    let engine = &follower.engine;

    engine.start_install(&leader.snapshot);
    engine.run_until_idle();

    assert_eq!(engine.failure(), None);
    assert!(engine.take_all_responses().is_empty());

    engine.cut_power(/* seed */ 7);
    engine.dir.file_system().set_capacity(None);

    // The first startup completes the install. `assert_recovers` checks a second startup.
    assert_eq!(engine.dir.open().state_hash(), leader.state);
    follower.assert_recovers(Expected::NewState, &leader, "after a full disk");
}

/// Cuts the power as soon as the follower's RocksDB store has the snapshot's state. The install's
/// write to the WAL is left to the next startup.
fn follower_with_unfinished_install(leader: &Leader) -> Follower {
    let follower = Follower::having_received(&leader.snapshot);
    follower.engine.start_install(&leader.snapshot);
    // The visible state changes only once, from the old state to that of the snapshot.
    while follower.engine.state_hash() == follower.old_state {
        follower.engine.step().unwrap();
    }
    follower.engine.cut_power(/* seed */ 1);
    follower
}

#[test]
fn an_install_resumed_at_startup_survives_another_power_loss() {
    let leader = Leader::after(SMALL);
    let fault_free = follower_with_unfinished_install(&leader).engine.dir;
    let startup_operations = fault_free
        .file_system()
        .count_operations(|| drop(fault_free.open()));

    for operation in 1..=startup_operations {
        let follower = follower_with_unfinished_install(&leader);
        let dir = &follower.engine.dir;
        dir.file_system()
            .fail_nth_next_operation(operation, Fault::PowerLoss);
        let seed = operation;
        match dir.try_open() {
            // The startup can succeed despite the fault. `crash` is like `cut_power`, but returns
            // an error instead of panicking.
            Ok(opened) => _ = opened.engine().crash(seed),
            Err(_) => dir.lose_unsynced_writes(seed),
        }

        let context = format!("operation {operation}");
        // This startup completes the install. `assert_recovers` checks one more startup.
        assert_eq!(
            dir.try_open().expect(&context).state_hash(),
            leader.state,
            "{context}"
        );
        follower.assert_recovers(Expected::NewState, &leader, &context);
    }
}
