//! Fault injection on in-memory disks: capacity limits, bit rot, copies and crashes. A disk is
//! identified by its name, and outlives the engines that open it. The store is the key-value state
//! machine on RocksDB. The engine has no threads here: `step` and `run_until_idle` do its work.

use eraft_core::engine::{
    ErrorCode, copy_memory_disk, delete_memory_disk, inject_bit_rot, limit_memory_disk,
    memory_files,
};

use crate::support::batches::{self, GROUP, LogBuilder};
use crate::support::engines::*;

/// Writes 20 entries, each in its own WAL frame (one checksummed write), and shuts down cleanly.
fn write_20_entries(name: &str) {
    let handle = open(memory_options(name)).unwrap();
    let mut log = LogBuilder::default();
    handle
        .submit(&[], hard_state(/* term */ 3, /* vote */ 2, /* commit */ 0))
        .unwrap();
    for n in 0..20 {
        submit(&handle, &mut log, &[put(n, n)]).unwrap();
        handle.step().unwrap();
    }
    run_until_idle(&handle);
    close(handle);
}

#[test]
fn bit_rot_is_always_detected_and_is_determined_by_its_seed() {
    let name = disk_name("rot");
    let mut distinct = std::collections::BTreeSet::new();
    for seed in 0..60 {
        write_20_entries(&name);
        let before = memory_files(&name).unwrap().operation_count();
        // Corrupts the WAL, and returns a description of the damage.
        let description = inject_bit_rot(&name, seed).unwrap();
        let files = memory_files(&name).unwrap();
        assert_eq!(
            files.operation_count(),
            before,
            "injecting bit rot does not count as a disk operation"
        );
        assert!(
            description.contains("/data/log/0000000000000001.log"),
            "{description}"
        );
        assert_eq!(
            error_code(open(memory_options(&name))),
            ErrorCode::DataDamaged,
            "seed {seed}: {description}"
        );
        delete_memory_disk(&name);
        write_20_entries(&name);
        assert_eq!(
            inject_bit_rot(&name, seed).unwrap(),
            description,
            "seed {seed}"
        );
        delete_memory_disk(&name);
        distinct.insert(description);
    }
    assert!(distinct.len() > 50, "{distinct:?}");
}

#[test]
fn bit_rot_is_rejected_on_an_open_disk_and_does_nothing_on_an_empty_one() {
    let name = disk_name("rot-open");
    // The result describes the damage, and is empty if there was nothing to damage.
    assert_eq!(inject_bit_rot(&name, /* seed */ 1).unwrap(), "");
    let handle = open(memory_options(&name)).unwrap();
    assert_eq!(
        error_code(inject_bit_rot(&name, /* seed */ 1)),
        ErrorCode::DataLocked
    );
    drop(handle);
    write_20_entries(&name);
    assert_ne!(inject_bit_rot(&name, /* seed */ 1).unwrap(), "");
}

#[test]
fn a_copied_disk_has_the_same_contents_and_is_independent() {
    let (name, copy) = (disk_name("copied"), disk_name("copy"));
    assert_eq!(
        error_code(copy_memory_disk(&name, &copy)),
        ErrorCode::DataMissing
    );
    let mut log = LogBuilder::default();
    let write_key = |disk: &str, log: &mut LogBuilder, n: u64| {
        let handle = open(memory_options(disk)).unwrap();
        // A disk cannot be copied while it is open.
        assert_eq!(
            error_code(copy_memory_disk(disk, &copy)),
            ErrorCode::DataLocked
        );
        let (_, index) = submit(&handle, log, &[put(n, n)]).unwrap();
        run_until_idle(&handle);
        handle
            .apply(GROUP, index, /* want_results */ false)
            .unwrap();
        handle.flush().unwrap();
        run_until_idle(&handle);
        assert_eq!(handle.flushed(GROUP).unwrap(), index);
        close(handle);
    };
    write_key(&name, &mut log, 1);
    copy_memory_disk(&name, &copy).unwrap();
    // `LogBuilder` is `Copy`, so both disks continue from the same log position.
    let mut diverged_log = log;
    write_key(&name, &mut diverged_log, 2);
    write_key(&copy, &mut log, 3);
    // Overwrites the original, which loses key 2.
    copy_memory_disk(/* from */ &copy, /* to */ &name).unwrap();
    write_key(&name, &mut log, 4);
    let keys_present = |disk: &str| {
        let handle = open(memory_options(disk)).unwrap();
        [1, 2, 3, 4].map(|key| value(&handle, key).is_some())
    };
    assert_eq!(keys_present(&copy), [true, false, true, false]);
    assert_eq!(keys_present(&name), [true, false, true, true]);
}

#[test]
fn a_full_disk_is_reported_and_writes_resume_when_space_is_free() {
    let name = disk_name("full");
    let handle = open(memory_options(&name)).unwrap();
    let mut log = LogBuilder::default();
    run_until_idle(&handle);
    let engine = handle.engine();
    // A capacity of 0 bytes makes the disk full, and `None` removes the limit.
    engine.set_capacity(Some(0)).unwrap();
    let mut wal_sequence = 0;
    let big = vec![7; 20_000];
    for _ in 0..10 {
        let batch = batches::Batch::new().put(b"key", &big);
        (wal_sequence, _) = submit(&handle, &mut log, &[batch]).unwrap();
        run_until_idle(&handle);
    }
    // `durable_seq` is the number of the last submission that the WAL has synced.
    let full = handle.poll();
    assert!(
        full.disk_full && full.durable_seq < wal_sequence && full.failure_code == 0,
        "{full:?}"
    );
    engine.set_capacity(None).unwrap();
    run_until_idle(&handle);
    assert!(!handle.poll().disk_full && handle.poll().durable_seq >= wal_sequence);

    // The store hits the full disk during a flush, and then rejects writes, as RocksDB does.
    handle.apply(GROUP, 5, /* want_results */ false).unwrap();
    run_until_idle(&handle);
    engine.set_capacity(Some(0)).unwrap();
    handle.flush().unwrap();
    run_until_idle(&handle);
    assert!(handle.poll().disk_full && handle.flushed(GROUP).unwrap() == 0);
    handle.apply(GROUP, 10, /* want_results */ false).unwrap();
    run_until_idle(&handle);
    assert_eq!(handle.applied(GROUP).unwrap(), 5);
    engine.set_capacity(None).unwrap();
    run_until_idle(&handle);
    assert_eq!(handle.applied(GROUP).unwrap(), 10);
    handle.flush().unwrap();
    run_until_idle(&handle);
    assert_eq!(handle.flushed(GROUP).unwrap(), 10);
    assert!(!handle.poll().disk_full && handle.poll().failure_code == 0);
    close(handle);
    // Like `set_capacity`, but needs no open engine.
    limit_memory_disk(&name, Some(0)).unwrap();
    assert_eq!(error_code(open(memory_options(&name))), ErrorCode::Io);
}

/// Callers stop writing while the disk is full, so the engine must check for free space on a timer.
#[test]
fn a_full_store_detects_free_space_without_a_new_write() {
    let name = disk_name("full-store");
    let handle = open(memory_options(&name)).unwrap();
    let mut log = LogBuilder::default();
    submit(&handle, &mut log, &[put(1, 1)]).unwrap();
    run_until_idle(&handle);
    handle.apply(GROUP, 1, /* want_results */ false).unwrap();
    run_until_idle(&handle);
    let engine = handle.engine();
    engine.set_capacity(Some(0)).unwrap();
    handle.flush().unwrap();
    run_until_idle(&handle);
    assert!(handle.poll().disk_full);
    // Advances the engine's simulated clock, in ms.
    handle.set_now(1_000).unwrap();
    run_until_idle(&handle);
    assert!(handle.poll().disk_full, "the disk is still full");
    engine.set_capacity(None).unwrap();
    handle.set_now(1_500).unwrap();
    run_until_idle(&handle);
    assert!(
        handle.poll().disk_full,
        "free space is checked only periodically"
    );
    handle.set_now(2_000).unwrap();
    run_until_idle(&handle);
    assert!(!handle.poll().disk_full && handle.poll().failure_code == 0);
    assert_eq!(handle.flushed(GROUP).unwrap(), 1);
    close(handle);
}

#[test]
fn a_crash_preserves_everything_reported_as_durable() {
    for seed in 0..40 {
        let name = disk_name("durable");
        let handle = open(memory_options(&name)).unwrap();
        let mut log = LogBuilder::default();
        // `durable_log` describes the part of the log, and the hard state, that the WAL has synced.
        let initial = handle.durable_log(GROUP).unwrap();
        assert_eq!((initial.first_index, initial.last_index), (1, 0));
        let entry_count = seed;
        for n in 0..entry_count {
            // Every fourth entry starts a new term, with a vote for another node.
            let (term, vote, commit) = (1 + n / 4, 1 + n / 4 % 3, n);
            let record = log.record(&[put(n, n)]);
            handle
                .submit(&record, hard_state(term, vote, commit))
                .unwrap();
            if n % 3 == 0 {
                handle.step().unwrap();
            }
        }
        let durable = handle.durable_log(GROUP).unwrap();
        assert!(entry_count < 4 || durable.last_index > 0);
        // Simulates a power loss. The seed decides which unsynced writes are lost.
        handle.engine().crash(seed).unwrap();
        let reopened = open(memory_options(&name)).unwrap();
        // `recovered` lists the Raft groups that were found on disk at startup.
        let Some(recovered) = reopened.recovered().first() else {
            assert_eq!(durable.last_index, 0);
            continue;
        };
        assert!(
            recovered.log.last_index >= durable.last_index,
            "seed {seed}"
        );
        assert!(
            recovered.log.hard_state.term >= durable.hard_state.term,
            "seed {seed}"
        );
        assert!(
            recovered.log.hard_state.commit >= durable.hard_state.commit,
            "seed {seed}"
        );
        assert_eq!(
            reopened.durable_log(GROUP).unwrap().last_index,
            recovered.log.last_index
        );
        delete_memory_disk(&name);
    }
}
