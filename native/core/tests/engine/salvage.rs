//! Tests the *salvage mode* of unsafe recovery, in which the storage engine truncates a corrupted log
//! at the damage, and makes it consistent with the store.
//!
//! Entry n sets `key(n)` to `value(n)`, and has the revision n and the timestamp `START_TIME + n`.

use std::ops::RangeInclusive;

use eraft_core::engine::{ErrorCode, GroupRecovery};
use eraft_core::wal::{GroupState, HardState};

use crate::support::batches::START_TIME;
use crate::support::data_dirs::DataDir;
use crate::support::test_engine::{TestEngine, key, put, value};

const ENTRIES: u64 = 40;
const ENTRIES_PER_TERM: u64 = 9;
const VOTED_FOR: u64 = 2;
/// Selects the unsynced writes that a power loss discards. The value is arbitrary.
const POWER_LOSS_SEED: u64 = 1;

fn append_next_entry(engine: &mut TestEngine, term: u64, commit: u64) {
    let index = engine.last_log_index() + 1;
    engine.set_term_of_new_entries(term);
    let hard_state = HardState {
        term,
        vote: std::num::NonZeroU64::new(VOTED_FOR),
        commit,
    };
    engine.submit_entry_with_hard_state(put(key(index), value(index)), hard_state);
    engine.run_until_idle();
}

/// Returns an engine with `ENTRIES` entries, of which only the first `flushed_index` are applied
/// and flushed to disk by RocksDB.
fn engine_flushed_up_to(flushed_index: u64) -> TestEngine {
    // A real node sets this mark in its directory before it first votes or acknowledges an entry.
    let mut engine = DataDir::in_memory().open_and_mark_as_having_voted();
    for index in 1..=ENTRIES {
        let (term, commit) = (1 + index / ENTRIES_PER_TERM, index - 1);
        append_next_entry(&mut engine, term, commit);
        if index == flushed_index {
            engine.apply_whole_log();
            engine.run_store_flush();
        }
    }
    engine
}

/// Stops the engine and corrupts its WAL. `seed` selects the place of the damage, and whether the
/// stop is a power loss or a clean shutdown.
fn stop_and_corrupt(engine: TestEngine, seed: u64) -> DataDir {
    if seed.is_multiple_of(3) {
        engine.cut_power(POWER_LOSS_SEED)
    } else {
        engine.close()
    }
    let description = engine.dir.corrupt_wal(seed).unwrap().unwrap();
    println!("seed {seed}: {description}");
    engine.dir.clone()
}

fn term_at(log: &GroupState, index: u64) -> u64 {
    // `term_runs` has the first index of each term in the log.
    let run = log
        .term_runs
        .iter()
        .rfind(|(first_index, _term)| *first_index <= index);
    run.map_or(log.compacted_term, |(_first_index, term)| *term)
}

fn has_entries(log: &GroupState) -> bool {
    let entry_sizes = &log.sizes;
    !entry_sizes.is_empty()
}

/// Returns the state that the engine found on disk, after checking that log and store agree.
fn checked_recovered_state(engine: &TestEngine) -> GroupRecovery {
    let state = engine.recovered_state();
    let GroupRecovery { log, applied, .. } = state;
    assert!(
        (log.compacted_index..=log.last_index).contains(&applied.index),
        "{state:?}"
    );
    assert!(log.hard_state.commit <= log.last_index, "{state:?}");
    assert_eq!(term_at(log, applied.index), applied.term, "{state:?}");
    // The log's time and revision may come from lost entries. The engine resets them from the
    // store, which it can do only if the log ends with the last applied entry.
    if log.last_index == applied.index && log.last_index > 0 {
        assert_eq!(log.last_time, START_TIME + log.last_index, "{state:?}");
        assert_eq!(log.next_revision, log.last_index + 1, "{state:?}");
    }
    state.clone()
}

/// True if the truncated log lacked the last applied entry, or had another term at its index. The
/// engine then replaces it with an empty log that starts after that entry.
fn was_log_discarded(state: &GroupRecovery) -> bool {
    !has_entries(&state.log) && state.applied.index > 0
}

fn assert_has_keys_up_to(engine: &TestEngine, last_index: u64) {
    for index in 1..=last_index {
        assert_eq!(engine.get_allowing_disk_io(key(index)), Some(value(index)));
    }
}

#[test]
fn bit_rot_anywhere_in_the_wal_is_salvaged_without_losing_applied_state() {
    let mut discarded_logs = 0;
    // The store has none, some or all of the entries.
    let flushed_indexes = [0, 12, 25, ENTRIES].into_iter().cycle();
    for (seed, flushed_index) in (0..120).zip(flushed_indexes) {
        let dir = stop_and_corrupt(engine_flushed_up_to(flushed_index), seed);
        assert_eq!(dir.open_error().code, ErrorCode::LogLost);

        let engine = dir.in_salvage_mode().open();
        let state = checked_recovered_state(&engine);
        assert_eq!(state.applied.index, flushed_index);
        assert_has_keys_up_to(&engine, flushed_index);
        assert!(state.log.damage.is_some());
        discarded_logs += u32::from(was_log_discarded(&state));

        // The truncated log has valid checksums, but no node may run with it.
        engine.cut_power(seed);
        assert_eq!(dir.open_error().code, ErrorCode::LogLost);
        let engine = dir.in_salvage_mode().open();
        let log_after_restart = checked_recovered_state(&engine).log;
        assert_eq!(log_after_restart.damage, state.log.damage);
        assert_eq!(log_after_restart.last_index, state.log.last_index);
        assert_eq!(log_after_restart.hard_state, state.log.hard_state);
    }
    assert!(
        discarded_logs > 20,
        "too few seeds cover this case: {discarded_logs}"
    );
}

/// Writes entries at `indexes`, replacing any that the log has there. The stored commit index stays
/// 0.
fn write_entries_at(engine: &mut TestEngine, term: u64, indexes: RangeInclusive<u64>) {
    engine.set_next_index_and_revision(
        /* index */ *indexes.start(),
        /* revision */ *indexes.start(),
    );
    for _ in indexes {
        append_next_entry(engine, term, /* commit */ 0);
    }
}

/// A new leader replaces entries 8 to 10, and the store applies the new 8 and 9. The append-only
/// WAL still holds the old entries. They must not come back if their replacements are truncated.
#[test]
fn replaced_entries_do_not_reappear_below_the_applied_index() {
    let (old_term, new_term) = (1, 2);
    let mut discarded_logs = 0;
    for seed in 0..60 {
        let dir = DataDir::in_memory();
        let mut engine = dir.open_and_mark_as_having_voted();
        write_entries_at(&mut engine, old_term, 1..=10);
        write_entries_at(&mut engine, new_term, 8..=14);
        engine.apply_up_to(9);
        engine.run_store_flush();
        engine.cut_power(POWER_LOSS_SEED);
        let description = dir.corrupt_wal(seed).unwrap().unwrap();
        println!("seed {seed}: {description}");

        let engine = dir.in_salvage_mode().open();
        // This fails if the log has the old entry 9, whose term differs from the applied term.
        let state = checked_recovered_state(&engine);
        assert_eq!((state.applied.index, state.applied.term), (9, new_term));
        if was_log_discarded(&state) {
            assert_eq!(state.log.last_index, state.applied.index);
            discarded_logs += 1;
        }

        engine.cut_power(seed);
        assert_eq!(
            checked_recovered_state(&dir.in_salvage_mode().open())
                .log
                .hard_state,
            state.log.hard_state
        );
    }
    assert!(
        discarded_logs > 5,
        "too few seeds cover this case: {discarded_logs}"
    );
}

#[test]
fn a_salvage_works_with_background_threads() {
    let dir = engine_flushed_up_to(ENTRIES).close_and_get_dir();
    dir.corrupt_wal(/* seed */ 3).unwrap();

    let engine = dir.in_salvage_mode().with_threads().open();
    let log = checked_recovered_state(&engine).log;
    assert!(log.damage.is_some());
    // The store has all entries, so the log continues after them wherever the damage is.
    assert_eq!(log.last_index, ENTRIES);
}

#[test]
fn salvage_mode_does_not_change_an_intact_directory() {
    let dir = engine_flushed_up_to(12).close_and_get_dir();

    let engine = dir.in_salvage_mode().open();
    let state = checked_recovered_state(&engine);
    assert_eq!(state.log.last_index, ENTRIES);
    assert_eq!(state.log.damage, None);
    assert!(!was_log_discarded(&state));
    engine.close();
    assert!(dir.try_open().is_ok());
}
