//! Tests the repair of a corrupted WAL, which has two stages:
//!
//! 1. The storage engine opens in *repair mode*. It truncates the log at the damage, and makes it
//!    consistent with the store.
//! 2. The node's peers resend the lost entries, and the node calls `set_repaired`. Until then,
//!    every start reports the corruption in `recovered_state().log.damage`.
//!
//! Entry n sets `key(n)` to `value(n)`, and has the revision n and the timestamp `START_TIME + n`.

use std::ops::RangeInclusive;

use eraft_core::engine::{ErrorCode, GroupRecovery};
use eraft_core::wal::{GroupState, HardState};

use crate::support::batches::{GROUP, START_TIME};
use crate::support::data_dirs::DataDir;
use crate::support::test_engine::{TestEngine, key, put, value};

const ENTRIES: u64 = 40;
const ENTRIES_PER_TERM: u64 = 9;
const LAST_TERM: u64 = 1 + ENTRIES / ENTRIES_PER_TERM;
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
    assert!(log.hard_state.term >= applied.term, "{state:?}");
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
    state.store_ahead
}

fn assert_has_keys_up_to(engine: &TestEngine, last_index: u64) {
    for index in 1..=last_index {
        assert_eq!(engine.get_allowing_disk_io(key(index)), Some(value(index)));
    }
}

/// `log.damage` has the highest index and term that the WAL is known to have held, and the vote in
/// that term. Unless `is_exact` is set, the true index and term may be higher.
fn assert_reports_original_extent(log: &GroupState) {
    let damage = log.damage.as_ref().expect("damaged");
    assert!(damage.highest_index <= ENTRIES);
    if damage.is_exact {
        assert_eq!(damage.highest_index, ENTRIES);
        assert_eq!(damage.highest_term, LAST_TERM);
        assert_eq!(
            damage.highest_term_vote,
            std::num::NonZeroU64::new(VOTED_FOR)
        );
    }
}

fn receive_entries_from_new_leader(engine: &mut TestEngine, last_index: u64) {
    let commit = engine.recovered_state().log.hard_state.commit;
    let new_leader_term = LAST_TERM + 4; // Any later term would do.
    engine.set_term_of_new_entries(new_leader_term);
    let hard_state = HardState {
        term: new_leader_term,
        commit,
        ..HardState::default()
    };
    engine.submit_hard_state(GROUP, hard_state).unwrap();
    for index in engine.last_log_index() + 1..=last_index {
        engine.submit_entry(put(key(index), value(index)));
    }
    engine.run_until_idle();
    engine.apply_whole_log();
}

#[test]
fn bit_rot_anywhere_in_the_wal_is_repaired_without_losing_applied_state() {
    let mut discarded_logs = 0;
    // The store has none, some or all of the entries.
    let flushed_indexes = [0, 12, 25, ENTRIES].into_iter().cycle();
    for (seed, flushed_index) in (0..120).zip(flushed_indexes) {
        let dir = stop_and_corrupt(engine_flushed_up_to(flushed_index), seed);
        assert_eq!(dir.open_error().code, ErrorCode::DataDamaged);

        let engine = dir.in_repair_mode().open();
        let state = checked_recovered_state(&engine);
        assert_eq!(state.applied.index, flushed_index);
        assert_has_keys_up_to(&engine, flushed_index);
        assert_reports_original_extent(&state.log);
        // With an empty store, the log is never discarded, but truncation alone can empty it.
        assert_eq!(
            was_log_discarded(&state),
            !has_entries(&state.log) && flushed_index > 0
        );
        discarded_logs += u32::from(was_log_discarded(&state));

        // Once the log is truncated, the directory also opens without repair mode.
        // (`in_repair_mode` did not change the options of `dir` itself.)
        engine.cut_power(seed);
        let mut engine = dir.open();
        let log_after_restart = checked_recovered_state(&engine).log;
        assert_eq!(log_after_restart.damage, state.log.damage);
        assert_eq!(log_after_restart.last_index, state.log.last_index);
        assert_eq!(log_after_restart.hard_state, state.log.hard_state);

        let leaders_last_index = ENTRIES + 2;
        receive_entries_from_new_leader(&mut engine, leaders_last_index);
        engine.set_repaired(GROUP).unwrap();
        assert_has_keys_up_to(&engine, leaders_last_index);
        assert_eq!(checked_recovered_state(&engine.restart()).log.damage, None);
    }
    assert!(
        discarded_logs > 20,
        "too few seeds cover this case: {discarded_logs}"
    );
}

/// A leader with an empty log can catch up a follower only by sending it a snapshot.
#[test]
fn a_replica_that_lost_its_whole_log_can_create_a_snapshot_of_its_applied_state() {
    let mut empty_logs = 0;
    for seed in 0..60 {
        let dir = stop_and_corrupt(engine_flushed_up_to(ENTRIES), seed);
        let engine = dir.in_repair_mode().open();
        if has_entries(&checked_recovered_state(&engine).log) {
            continue;
        }
        empty_logs += 1;
        engine.set_repaired(GROUP).unwrap();
        engine.run_until_idle();
        engine.close();

        let engine = dir.open();
        let log = checked_recovered_state(&engine).log;
        assert_eq!(log.damage, None);
        assert!(!has_entries(&log));
        let snapshot = engine.export_snapshot().header;
        assert_eq!(snapshot.index, ENTRIES);
        assert_eq!(snapshot.time, START_TIME + ENTRIES);
    }
    assert!(
        empty_logs > 20,
        "too few seeds cover this case: {empty_logs}"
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

        let engine = dir.in_repair_mode().open();
        // This fails if the log has the old entry 9, whose term differs from the applied term.
        let state = checked_recovered_state(&engine);
        assert_eq!((state.applied.index, state.applied.term), (9, new_term));
        if was_log_discarded(&state) {
            assert_eq!(state.log.last_index, state.applied.index);
            discarded_logs += 1;
        }

        engine.cut_power(seed);
        assert_eq!(
            checked_recovered_state(&dir.open()).log.hard_state,
            state.log.hard_state
        );
    }
    assert!(
        discarded_logs > 5,
        "too few seeds cover this case: {discarded_logs}"
    );
}

#[test]
fn a_repair_works_with_background_threads() {
    let dir = engine_flushed_up_to(ENTRIES).close_and_get_dir();
    dir.corrupt_wal(/* seed */ 3).unwrap();

    let engine = dir.in_repair_mode().with_threads().open();
    let log = checked_recovered_state(&engine).log;
    assert!(log.damage.is_some());
    // The store has all entries, so the log continues after them wherever the damage is.
    assert_eq!(log.last_index, ENTRIES);

    engine.set_repaired(GROUP).unwrap();
    engine.close();
    assert_eq!(checked_recovered_state(&dir.open()).log.damage, None);
}

#[test]
fn repair_mode_does_not_change_an_intact_directory() {
    let dir = engine_flushed_up_to(12).close_and_get_dir();

    let engine = dir.in_repair_mode().open();
    let state = checked_recovered_state(&engine);
    assert_eq!(state.log.last_index, ENTRIES);
    assert_eq!(state.log.damage, None);
    assert!(!was_log_discarded(&state));
    assert_eq!(engine.set_repaired(GROUP), Ok(()));
}

/// A repair can hide a rollback, after which a group that was created during it may lack entries.
#[test]
fn a_restart_during_a_repair_marks_new_groups_until_they_are_removed() {
    const NEW_GROUP: u32 = 2;
    let dir = stop_and_corrupt(engine_flushed_up_to(ENTRIES), /* seed */ 3);
    let engine = dir.in_repair_mode().open();
    assert!(engine.recovered_state().log.damage.is_some());
    engine.save_conf(NEW_GROUP, 0, b"members").unwrap();
    engine.run_until_idle();

    let engine = engine.restart();
    engine.set_repaired(GROUP).unwrap();
    let engine = engine.restart();
    let logs = engine.recovered_groups().iter().map(|group| &group.log);
    let marks = Vec::from_iter(logs.map(|log| (log.group, log.damage.is_some())));
    assert_eq!(marks, [(GROUP, false), (NEW_GROUP, true)]);
}
