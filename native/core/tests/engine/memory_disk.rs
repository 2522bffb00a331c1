//! Tests fault injection on in-memory disks: bit rot, copies, capacity limits and power losses.
//! Each `DataDir` is a disk of its own.

use std::collections::BTreeSet;

use eraft_core::engine::{ErrorCode, limit_memory_disk};
use eraft_core::wal::HardState;

use crate::support::batches::GROUP;
use crate::support::data_dirs::DataDir;
use crate::support::engines::error_code;
use crate::support::test_engine::ResultMode::DiscardResults;
use crate::support::test_engine::{TestEngine, key, put, value};

const FIRST_WAL_SEGMENT: &str = "/data/log/0000000000000001.log";

/// Writes an arbitrary vote and 20 entries, which all fit in the first WAL segment.
fn write_entries_and_close(dir: &DataDir) {
    let mut engine = dir.open();
    engine.submit_vote_in_term(3).unwrap();
    for n in 0..20 {
        engine.append_durably(put(key(n), value(n)));
    }
    engine.close();
}

fn dir_with_entries() -> DataDir {
    let dir = DataDir::in_memory();
    write_entries_and_close(&dir);
    dir
}

#[test]
fn bit_rot_is_always_detected_and_is_determined_by_its_seed() {
    let mut distinct_descriptions = BTreeSet::new();
    for seed in 0..60 {
        let dir = dir_with_entries();
        let operations_before = dir.file_system().operation_count();
        // Flips bits in the WAL, and describes where.
        let description = dir.corrupt_wal(seed).unwrap().unwrap();

        assert_eq!(
            dir.file_system().operation_count(),
            operations_before,
            "injecting bit rot does not count as a file operation of the engine"
        );
        assert!(description.contains(FIRST_WAL_SEGMENT), "{description}");
        assert_eq!(
            dir.open_error().code,
            ErrorCode::LogLost,
            "seed {seed}: {description}"
        );
        assert_eq!(
            dir_with_entries().corrupt_wal(seed).unwrap().unwrap(),
            description
        );
        distinct_descriptions.insert(description);
    }
    // Nearly all of the 60 seeds must cause different damage.
    assert!(
        distinct_descriptions.len() > 50,
        "{distinct_descriptions:?}"
    );
}

#[test]
fn injecting_bit_rot_fails_on_a_disk_in_use_and_does_nothing_on_an_empty_one() {
    const SEED: u64 = 1;
    // `corrupt_wal` returns a description of the damage that it did.
    const NO_DAMAGE: Option<String> = None;
    let dir = DataDir::in_memory();
    assert_eq!(dir.corrupt_wal(SEED).unwrap(), NO_DAMAGE);

    let engine = dir.open();
    assert_eq!(error_code(dir.corrupt_wal(SEED)), ErrorCode::DataLocked);
    drop(engine);

    write_entries_and_close(&dir);
    assert_ne!(dir.corrupt_wal(SEED).unwrap(), NO_DAMAGE);
}

#[test]
fn a_missing_or_open_disk_cannot_be_copied() {
    let (original, copy) = (DataDir::in_memory(), DataDir::in_memory());
    // The data directory does not exist until it is first opened.
    assert_eq!(error_code(original.copy_to(&copy)), ErrorCode::DataMissing);
    let _engine = original.open();
    assert_eq!(error_code(original.copy_to(&copy)), ErrorCode::DataLocked);
}

#[test]
fn a_copied_disk_has_the_same_contents_and_is_independent() {
    let write_key = |dir: &DataDir, key: &str| {
        let mut engine = dir.open();
        engine.append_and_apply(put(key, "1"));
        // Puts the key into RocksDB's files. `flushed_index` is the last entry that they include.
        engine.run_store_flush();
        assert_eq!(engine.flushed_index(), engine.last_log_index());
        engine.close();
    };
    let keys_in = |dir: &DataDir| {
        let engine = dir.open();
        Vec::from_iter(
            ["a", "b", "c", "d"]
                .into_iter()
                .filter(|key| engine.get(key).is_some()),
        )
    };
    let (original, copy) = (DataDir::in_memory(), DataDir::in_memory());

    write_key(&original, "a");
    original.copy_to(&copy).unwrap();
    write_key(&original, "b");
    write_key(&copy, "c");
    // Replaces the whole original, which loses "b".
    copy.copy_to(&original).unwrap();
    write_key(&original, "d");

    assert_eq!(keys_in(&copy), ["a", "c"]);
    assert_eq!(keys_in(&original), ["a", "c", "d"]);
}

const ZERO_BYTES: Option<u64> = Some(0);
const UNLIMITED: Option<u64> = None;

/// Leaves no free space for either the WAL or the store.
fn fill_disk(handle: &TestEngine) {
    eraft_core::engine::limit_memory_disk(&handle.engine().memory_disk().unwrap(), ZERO_BYTES)
        .unwrap();
}

fn free_disk(handle: &TestEngine) {
    eraft_core::engine::limit_memory_disk(&handle.engine().memory_disk().unwrap(), UNLIMITED)
        .unwrap();
}

#[test]
fn a_full_disk_is_reported_and_wal_writes_resume_when_space_is_free() {
    let mut engine = TestEngine::in_memory();
    // Lets the engine finish creating its files.
    engine.run_until_idle();
    fill_disk(&engine);
    let mut last_wal_write_number = 0;
    // Writes more than fits in the WAL segments (64 KiB each) that are already allocated.
    for _ in 0..10 {
        last_wal_write_number = engine.submit_entry(put("key", [7; 20_000]));
        engine.run_until_idle();
    }
    assert!(engine.poll().disk_full && !engine.has_failed());
    assert!(!engine.is_durable(last_wal_write_number));

    free_disk(&engine);
    engine.run_until_idle();
    assert!(!engine.poll().disk_full);
    assert!(engine.is_durable(last_wal_write_number));
}

#[test]
fn after_a_flush_hits_a_full_disk_the_store_rejects_writes_until_space_is_free() {
    let mut engine = TestEngine::in_memory();
    engine.append_and_apply(put("a", "1"));
    engine.append_durably(put("a", "2"));
    fill_disk(&engine);
    engine.run_store_flush();
    assert!(engine.poll().disk_full);
    assert_eq!(engine.flushed_index(), 0);
    engine.start_apply_up_to(/* last_index */ 2, DiscardResults); // No client needs a reply.
    engine.run_until_idle();
    assert_eq!(engine.applied_index(), 1, "entry 2 is blocked");

    free_disk(&engine);
    engine.run_until_idle();
    assert_eq!(engine.applied_index(), 2);
    engine.run_store_flush();
    assert_eq!(engine.flushed_index(), 2);
    assert!(!engine.poll().disk_full && !engine.has_failed());
}

#[test]
fn a_disk_without_any_capacity_cannot_be_opened() {
    let dir = dir_with_entries();
    limit_memory_disk(dir.disk_name(), ZERO_BYTES).unwrap();
    assert_eq!(dir.open_error().code, ErrorCode::Io);
}

/// Callers stop writing while the disk is full, so the engine must check for free space on a timer.
#[test]
fn a_full_store_detects_free_space_without_a_new_write() {
    let mut engine = TestEngine::in_memory();
    engine.append_and_apply(put("a", "1"));
    fill_disk(&engine);
    engine.run_store_flush();
    assert!(engine.poll().disk_full);
    // The clock starts at 0, and the engine checks for free space once per second.
    engine.set_clock_ms_and_run(1_000);
    assert!(engine.poll().disk_full);

    free_disk(&engine);
    engine.set_clock_ms_and_run(1_500);
    assert!(engine.poll().disk_full, "the next check is not due yet");
    engine.set_clock_ms_and_run(2_000);
    assert!(!engine.poll().disk_full && !engine.has_failed());
    assert_eq!(engine.flushed_index(), 1, "the failed flush was retried");
}

#[test]
fn a_power_loss_preserves_everything_reported_as_durable() {
    for entry_count in 0..40 {
        println!("{entry_count} entries");
        let mut engine = TestEngine::in_memory();
        // `durable_log` describes the part of the log that the engine has synced.
        let empty_log = engine.durable_log(GROUP).unwrap();
        assert_eq!((empty_log.first_index, empty_log.last_index), (1, 0));
        for n in 0..entry_count {
            // Every fourth entry starts a new term, with a vote for the next of three nodes.
            let elections = n / 4;
            let hard_state = HardState {
                term: 1 + elections,
                vote: std::num::NonZeroU64::new(1 + elections % 3),
                commit: n,
            };
            engine.submit_entry_with_hard_state(put(key(n), value(n)), hard_state);
            // Steps only now and then, so that the power loss can find writes that are not yet
            // durable.
            if n % 3 == 0 {
                engine.step().unwrap();
            }
        }
        let reported = engine.durable_log(GROUP).unwrap();
        // Guards against a test in which nothing is ever durable. The fourth entry is followed by
        // the second step, and two steps are enough to complete a WAL write.
        if entry_count >= 4 {
            assert!(reported.last_index > 0);
        }

        let engine = engine.restart_after_power_loss(/* seed */ entry_count);
        // The engine does not find the group at all if none of its writes survived.
        let was_nothing_recovered = engine.recovered_groups().is_empty();
        if was_nothing_recovered {
            assert_eq!(reported.last_index, 0);
            continue;
        }
        let recovered = &engine.recovered_state().log;
        assert!(recovered.last_index >= reported.last_index);
        assert!(recovered.hard_state.term >= reported.hard_state.term);
        assert!(recovered.hard_state.commit >= reported.hard_state.commit);
        assert_eq!(
            engine.durable_log(GROUP).unwrap().last_index,
            recovered.last_index
        );
    }
}
