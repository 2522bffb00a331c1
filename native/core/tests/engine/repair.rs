//! Opening a directory with a corrupted WAL in repair mode. The log must agree with the store (the
//! state machine on RocksDB), and stays marked as corrupted, in `log.damage`, until `set_repaired`
//! is called.
//!
//! The tests use named in-memory disks, on which `crash` simulates a power loss. Each `put` is one
//! log entry and takes the next revision, as in etcd.

use eraft_core::engine::{
    EngineHandle, ErrorCode, Options, ReadOutcome, delete_memory_disk, inject_bit_rot,
};

use crate::support::batches::{
    GROUP, LogBuilder, START_TIME, decode_read_result, encode_read_batch,
};
use crate::support::engines::{
    close, disk_name, error_code, frame, hard_state, memory_options, open, put, run_until_idle,
    submit, take_responses,
};
use crate::support::snapshots::create_snapshot;

const ENTRIES: u64 = 40;

/// Writes `ENTRIES` entries, and applies and flushes the first `flushed` of them. Then shuts down
/// cleanly or crashes.
fn write_entries(name: &str, flushed: u64, shut_down_cleanly: bool) {
    let handle = open(memory_options(name)).unwrap();
    // A real node calls this before it first votes or acknowledges an entry.
    handle.mark_initialized().unwrap();
    let mut log = LogBuilder::default();
    for n in 1..=ENTRIES {
        // Start a new term every nine entries.
        log.term = 1 + n / 9;
        let record = log.record(&[put(n, n)]);
        handle
            .submit(
                &record,
                hard_state(log.term, /* voted for */ 2, /* commit */ n - 1),
            )
            .unwrap();
        run_until_idle(&handle);
        if n == flushed {
            handle.apply(GROUP, n, /* want_results */ false).unwrap();
            run_until_idle(&handle);
            handle.flush().unwrap();
            run_until_idle(&handle);
        }
    }
    // The seed of a crash selects which unsynced writes are lost.
    match shut_down_cleanly {
        true => close(handle),
        false => handle.engine().crash(/* seed */ 1).unwrap(),
    }
}

fn repair_options(name: &str) -> Options {
    Options {
        // Gives each start of the node an id, by which peers detect a rolled-back directory. It is
        // set because only a node with peers can be repaired, and such a node always sets it.
        track_incarnations: true,
        repair: true,
        ..memory_options(name)
    }
}

/// Reads a value from memory or from disk.
fn read_value(handle: &EngineHandle, key: u64) -> Option<Vec<u8>> {
    let key = format!("key-{key:04}");
    let mut buffer = vec![0; 4096];
    // `frame` prefixes the request with its length and its id.
    let request = frame(
        /* request id */ 9,
        &encode_read_batch(&[key.as_bytes()], /* omit_values */ false),
    );
    let bytes = match handle.read(GROUP, &request, &mut buffer).unwrap() {
        // No bytes were written to `buffer`: the key must be read from disk, so the response
        // arrives later.
        ReadOutcome::Written(0) => {
            run_until_idle(handle);
            let (_request_id, _status, bytes) = take_responses(handle).remove(0);
            bytes
        }
        outcome => {
            assert!(matches!(outcome, ReadOutcome::Written(_)));
            // The response follows an 8-byte header that starts with its length.
            let length = u32::from_le_bytes(buffer[..4].try_into().unwrap()) as usize;
            buffer[8..8 + length].to_vec()
        }
    };
    let (_revision, mut entries) = decode_read_result(&bytes);
    entries.remove(0).and_then(|entry| entry.value)
}

/// Returns the only group's state as `open` found it, after checking the invariants between its log
/// and its store.
fn verified_group_state(handle: &EngineHandle) -> eraft_core::engine::GroupRecovery {
    let [group] = handle.recovered() else {
        panic!("{:?}", handle.recovered())
    };
    let log = &group.log;
    assert!(log.compacted_index <= group.applied.index, "{group:?}");
    assert!(group.applied.index <= log.last_index, "{group:?}");
    assert!(log.hard_state.commit <= log.last_index, "{group:?}");
    assert!(log.hard_state.term >= group.applied.term, "{group:?}");
    // `term_runs` has the first index and the term of each run of entries with the same term.
    let run = log
        .term_runs
        .iter()
        .rfind(|(first, _)| *first <= group.applied.index);
    let term = run.map_or(log.compacted_term, |(_, term)| *term);
    assert_eq!(
        term, group.applied.term,
        "the log agrees with the last applied entry: {group:?}"
    );
    if log.last_index == group.applied.index && log.last_index > 0 {
        // Entry n has the time `START_TIME + n` and uses revision n.
        let position = (log.last_time, log.next_revision);
        assert_eq!(
            position,
            (START_TIME + log.last_index, log.last_index + 1),
            "{group:?}"
        );
    }
    group.clone()
}

#[test]
fn bit_rot_anywhere_in_the_wal_is_repaired_without_losing_applied_state() {
    let mut store_ahead_cases = 0;
    for seed in 0..120 {
        let name = disk_name("repair");
        let flushed = [0, 12, 25, ENTRIES][seed as usize % 4];
        write_entries(&name, flushed, /* shut_down_cleanly */ seed % 3 > 0);
        // Flips bits in a part of the WAL that the seed selects, and describes the place.
        let corrupted_at = inject_bit_rot(&name, seed).unwrap();
        let context = format!("seed {seed}: {corrupted_at}");
        assert_eq!(
            error_code(open(memory_options(&name))),
            ErrorCode::DataDamaged,
            "{context}"
        );
        let handle =
            open(repair_options(&name)).unwrap_or_else(|error| panic!("{context}: {error}"));
        let first = verified_group_state(&handle);
        let corruption = first.log.damage.clone().expect("damaged");
        assert_eq!(first.applied.index, flushed, "{context}");
        assert!(corruption.highest_index <= ENTRIES, "{context}");
        // `highest_index` and `highest_term` are the highest that could still be read. In general
        // they are lower bounds, because the damage may have hidden later entries. `is_exact` says
        // that intact WAL data after the damage confirms them.
        if corruption.is_exact {
            assert_eq!(corruption.highest_index, ENTRIES, "{context}");
            assert_eq!(
                (corruption.highest_term, corruption.highest_term_vote),
                (1 + ENTRIES / 9, 2),
                "{context}"
            );
        }
        // `store_ahead` means that the damaged log ended before the flushed index, and so was
        // emptied. `log.sizes` lists the size of each entry that is still in the log.
        assert_eq!(
            first.store_ahead,
            first.log.sizes.is_empty() && flushed > 0,
            "{context}"
        );
        store_ahead_cases += u32::from(first.store_ahead);
        for key in 1..=flushed {
            assert_eq!(
                read_value(&handle, key),
                Some(format!("value-{key}").into_bytes()),
                "{context}"
            );
        }
        // After a power loss, the corruption is still reported and the log is unchanged.
        handle.engine().crash(seed).unwrap();
        let handle = open(memory_options(&name)).unwrap();
        let second = verified_group_state(&handle);
        assert_eq!(second.log.damage, Some(corruption), "{context}");
        assert_eq!(second.log.last_index, first.log.last_index, "{context}");
        assert_eq!(second.log.hard_state, first.log.hard_state, "{context}");

        // A leader sends the entries again, starting at the end of the local log.
        let mut log = LogBuilder {
            index: second.log.last_index,
            next_revision: second.log.next_revision.max(1),
            term: 9,
            ..LogBuilder::default()
        };
        handle
            .submit(
                /* no entries */ &[],
                hard_state(
                    /* term */ 9,
                    /* no vote */ 0,
                    second.log.hard_state.commit,
                ),
            )
            .unwrap();
        while log.index < ENTRIES + 2 {
            let key = log.index + 1;
            submit(&handle, &mut log, &[put(key, key)]).unwrap();
        }
        run_until_idle(&handle);
        handle
            .apply(GROUP, log.index, /* want_results */ false)
            .unwrap();
        run_until_idle(&handle);
        handle.set_repaired(GROUP).unwrap();
        for key in 1..=ENTRIES + 2 {
            assert_eq!(
                read_value(&handle, key),
                Some(format!("value-{key}").into_bytes()),
                "{context}"
            );
        }
        close(handle);
        let handle = open(memory_options(&name)).unwrap();
        assert_eq!(verified_group_state(&handle).log.damage, None, "{context}");
        drop(handle);
        delete_memory_disk(&name);
    }
    assert!(store_ahead_cases > 20, "{store_ahead_cases}");
}

/// With an empty log, a leader can catch up a follower only by sending a snapshot, and it may need
/// that follower to commit. So the replica must be able to create a snapshot without applying a new
/// entry first.
#[test]
fn a_completely_lost_log_restarts_at_the_last_applied_entry() {
    let mut empty_log_cases = 0;
    for seed in 0..60 {
        let name = disk_name("repair-empty");
        write_entries(&name, ENTRIES, /* shut_down_cleanly */ seed % 3 > 0);
        let corrupted_at = inject_bit_rot(&name, seed).unwrap();
        let handle =
            open(repair_options(&name)).unwrap_or_else(|error| panic!("{corrupted_at}: {error}"));
        let group = verified_group_state(&handle);
        if !group.log.sizes.is_empty() {
            drop(handle);
            delete_memory_disk(&name);
            continue;
        }
        empty_log_cases += 1;
        handle.set_repaired(GROUP).unwrap();
        run_until_idle(&handle);
        close(handle);
        let handle = open(memory_options(&name)).unwrap();
        let second = verified_group_state(&handle);
        assert_eq!(
            (second.log.damage, second.log.sizes),
            (None, vec![]),
            "{corrupted_at}"
        );
        let snapshot = create_snapshot(&handle);
        assert_eq!(
            (snapshot.index, snapshot.time),
            (ENTRIES, START_TIME + ENTRIES),
            "{corrupted_at}"
        );
        drop(handle);
        delete_memory_disk(&name);
    }
    assert!(empty_log_cases > 20, "{empty_log_cases}");
}

/// Entries 8 to 10 of term 1 are replaced before they commit. Their replacements are applied and
/// flushed up to index 9.
#[test]
fn replaced_entries_do_not_reappear_below_the_applied_index() {
    let mut log_reset_cases = 0;
    for seed in 0..60 {
        let name = disk_name("repair-replaced");
        let handle = open(memory_options(&name)).unwrap();
        handle.mark_initialized().unwrap();
        for (from, to, term) in [(1, 10, 1), (8, 14, 2)] {
            let mut log = LogBuilder {
                index: from - 1,
                next_revision: from,
                term,
                ..LogBuilder::default()
            };
            while log.index < to {
                let record = log.record(&[put(log.index, term)]);
                handle
                    .submit(&record, hard_state(term, /* voted for */ 2, /* commit */ 0))
                    .unwrap();
                run_until_idle(&handle);
            }
        }
        handle.apply(GROUP, 9, /* want_results */ false).unwrap();
        run_until_idle(&handle);
        handle.flush().unwrap();
        run_until_idle(&handle);
        handle.engine().crash(/* seed */ 1).unwrap();
        let corrupted_at = inject_bit_rot(&name, seed).unwrap();
        let handle =
            open(repair_options(&name)).unwrap_or_else(|error| panic!("{corrupted_at}: {error}"));
        let group = verified_group_state(&handle);
        assert_eq!(
            (group.applied.index, group.applied.term),
            (9, 2),
            "{corrupted_at}"
        );
        log_reset_cases += u32::from(group.store_ahead && group.log.last_index == 9);
        handle.engine().crash(seed).unwrap();
        let handle = open(memory_options(&name)).unwrap();
        assert_eq!(
            verified_group_state(&handle).log.hard_state,
            group.log.hard_state,
            "{corrupted_at}"
        );
        drop(handle);
        delete_memory_disk(&name);
    }
    assert!(log_reset_cases > 5, "{log_reset_cases}");
}

#[test]
fn a_repair_works_with_background_threads() {
    let name = disk_name("repair-threads");
    write_entries(&name, ENTRIES, /* shut_down_cleanly */ true);
    inject_bit_rot(&name, /* seed */ 3).unwrap();
    let options = Options {
        // Runs background threads. In the other tests, `run_until_idle` does their work.
        stepped: false,
        ..repair_options(&name)
    };
    let handle = open(options).unwrap();
    let group = verified_group_state(&handle);
    assert!(group.log.damage.is_some());
    assert_eq!(group.log.last_index, ENTRIES);
    handle.set_repaired(GROUP).unwrap();
    close(handle);
    assert_eq!(
        verified_group_state(&open(memory_options(&name)).unwrap())
            .log
            .damage,
        None
    );
}

#[test]
fn repair_mode_does_not_change_an_intact_directory() {
    let name = disk_name("repair-sound");
    write_entries(
        &name, /* flushed */ 12, /* shut_down_cleanly */ true,
    );
    let handle = open(repair_options(&name)).unwrap();
    let group = verified_group_state(&handle);
    assert_eq!((group.log.last_index, &group.log.damage), (ENTRIES, &None));
    assert!(!group.store_ahead);
    handle
        .set_repaired(GROUP)
        .expect("set_repaired does nothing on an intact log");
}
