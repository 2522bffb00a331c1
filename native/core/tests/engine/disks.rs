//! Fault injection on in-memory disks: capacity limits, bit rot, copies and crashes.

use eraft_core::engine::{
    ErrorCode, copy_memory, forget_memory, limit_memory, memory_files, rot_memory,
};

use crate::support::batches::{self, GROUP, Log};
use crate::support::engines::*;

/// Writes 20 entries, one per WAL frame, and shuts down cleanly.
fn fill(name: &str) {
    let held = open(memory(name)).unwrap();
    let mut log = Log::default();
    held.submit(&[], hard_state(3, 2, 0)).unwrap();
    for n in 0..20 {
        submit(&held, &mut log, &[put(n, n)]).unwrap();
        held.step().unwrap();
    }
    settle(&held);
    close(held);
}

#[test]
fn rot_is_always_found_and_follows_its_seed() {
    let name = disk_name("rot");
    let mut places = std::collections::BTreeSet::new();
    for seed in 0..60 {
        fill(&name);
        let before = memory_files(&name).unwrap().operations();
        let done = rot_memory(&name, seed).unwrap();
        let files = memory_files(&name).unwrap();
        assert_eq!(files.operations(), before, "injecting bit rot does not count as a disk operation");
        assert!(done.contains("/data/log/0000000000000001.log"), "{done}");
        assert_eq!(
            refusal(open(memory(&name))),
            ErrorCode::DataDamaged,
            "seed {seed}: {done}"
        );
        forget_memory(&name);
        fill(&name);
        assert_eq!(rot_memory(&name, seed).unwrap(), done, "seed {seed}");
        forget_memory(&name);
        places.insert(done);
    }
    assert!(places.len() > 50, "{places:?}");
}

#[test]
fn rot_spares_open_disks_and_finds_nothing_on_empty_ones() {
    let name = disk_name("rot-open");
    assert_eq!(rot_memory(&name, 1).unwrap(), "");
    let held = open(memory(&name)).unwrap();
    assert_eq!(refusal(rot_memory(&name, 1)), ErrorCode::DataLocked);
    drop(held);
    fill(&name);
    assert_ne!(rot_memory(&name, 1).unwrap(), "");
}

#[test]
fn a_copy_holds_what_the_disk_held_then_and_goes_its_own_way() {
    let (name, copy) = (disk_name("copied"), disk_name("copy"));
    assert_eq!(refusal(copy_memory(&name, &copy)), ErrorCode::DataMissing);
    let mut log = Log::default();
    let write = |disk: &str, log: &mut Log, n: u64| {
        let held = open(memory(disk)).unwrap();
        assert_eq!(refusal(copy_memory(disk, &copy)), ErrorCode::DataLocked);
        let (_, index) = submit(&held, log, &[put(n, n)]).unwrap();
        settle(&held);
        held.apply(GROUP, index, false).unwrap();
        held.flush().unwrap();
        settle(&held);
        assert_eq!(held.flushed(GROUP).unwrap(), index);
        close(held);
    };
    write(&name, &mut log, 1);
    copy_memory(&name, &copy).unwrap();
    let mut other = log;
    write(&name, &mut other, 2);
    write(&copy, &mut log, 3);
    copy_memory(&copy, &name).unwrap();
    write(&name, &mut log, 4);
    let found = |disk: &str| {
        let held = open(memory(disk)).unwrap();
        [1, 2, 3, 4].map(|key| value(&held, key).is_some())
    };
    assert_eq!(found(&copy), [true, false, true, false]);
    assert_eq!(found(&name), [true, false, true, true]);
}

#[test]
fn a_disk_that_is_full_says_so_and_goes_on_when_it_has_space() {
    let name = disk_name("full");
    let held = open(memory(&name)).unwrap();
    let mut log = Log::default();
    settle(&held);
    let engine = held.engine();
    engine.set_capacity(Some(0)).unwrap();
    let mut ticket = 0;
    let big = vec![7; 20_000];
    for _ in 0..10 {
        let batch = batches::Batch::new().put(b"key", &big);
        ticket = submit(&held, &mut log, &[batch]).unwrap().0;
        settle(&held);
    }
    let full = held.poll();
    assert!(
        full.disk_full && full.durable < ticket && full.failed == 0,
        "{full:?}"
    );
    engine.set_capacity(None).unwrap();
    settle(&held);
    assert!(!held.poll().disk_full && held.poll().durable >= ticket);

    // The store hits the full disk during a flush, and then rejects writes, as RocksDB does.
    held.apply(GROUP, 5, false).unwrap();
    settle(&held);
    engine.set_capacity(Some(0)).unwrap();
    held.flush().unwrap();
    settle(&held);
    assert!(held.poll().disk_full && held.flushed(GROUP).unwrap() == 0);
    held.apply(GROUP, 10, false).unwrap();
    settle(&held);
    assert_eq!(held.applied(GROUP).unwrap(), 5);
    engine.set_capacity(None).unwrap();
    settle(&held);
    assert_eq!(held.applied(GROUP).unwrap(), 10);
    held.flush().unwrap();
    settle(&held);
    assert_eq!(held.flushed(GROUP).unwrap(), 10);
    assert!(!held.poll().disk_full && held.poll().failed == 0);
    close(held);
    limit_memory(&name, Some(0)).unwrap();
    assert_eq!(refusal(open(memory(&name))), ErrorCode::Io);
}

/// Callers stop writing while the disk is full, so the engine must check for free space on a timer.
#[test]
fn a_store_that_was_full_finds_out_by_itself() {
    let name = disk_name("full-store");
    let held = open(memory(&name)).unwrap();
    let mut log = Log::default();
    submit(&held, &mut log, &[put(1, 1)]).unwrap();
    settle(&held);
    held.apply(GROUP, 1, false).unwrap();
    settle(&held);
    let engine = held.engine();
    engine.set_capacity(Some(0)).unwrap();
    held.flush().unwrap();
    settle(&held);
    assert!(held.poll().disk_full);
    held.set_now(1_000).unwrap();
    settle(&held);
    assert!(held.poll().disk_full, "the disk is still full");
    engine.set_capacity(None).unwrap();
    held.set_now(1_500).unwrap();
    settle(&held);
    assert!(held.poll().disk_full, "free space is checked only periodically");
    held.set_now(2_000).unwrap();
    settle(&held);
    assert!(!held.poll().disk_full && held.poll().failed == 0);
    assert_eq!(held.flushed(GROUP).unwrap(), 1);
    close(held);
}

#[test]
fn a_crash_leaves_what_was_durable() {
    for seed in 0..40 {
        let name = disk_name("durable");
        let held = open(memory(&name)).unwrap();
        let mut log = Log::default();
        let nothing = held.durable(GROUP).unwrap();
        assert_eq!((nothing.first_index, nothing.last_index), (1, 0));
        for n in 0..seed {
            let record = log.record(&[put(n, n)]);
            held.submit(&record, hard_state(1 + n / 4, 1 + n / 4 % 3, n))
                .unwrap();
            if n % 3 == 0 {
                held.step().unwrap();
            }
        }
        let durable = held.durable(GROUP).unwrap();
        assert!(seed < 4 || durable.last_index > 0);
        held.engine().crash(seed).unwrap();
        let again = open(memory(&name)).unwrap();
        let Some(found) = again.recovered().first() else {
            assert_eq!(durable.last_index, 0);
            continue;
        };
        assert!(found.log.last_index >= durable.last_index, "seed {seed}");
        assert!(
            found.log.hard_state.term >= durable.hard_state.term,
            "seed {seed}"
        );
        assert!(
            found.log.hard_state.commit >= durable.hard_state.commit,
            "seed {seed}"
        );
        assert_eq!(
            again.durable(GROUP).unwrap().last_index,
            found.log.last_index
        );
        forget_memory(&name);
    }
}
