//! Opening a corrupted WAL in repair mode. The recovered state must be one that existed, losses
//! must be reported, and no segment may be destroyed.

use std::collections::BTreeMap;
use std::path::Path;

use eraft_core::sys::{Fault, FileSystem, MemoryFileSystem, Open, read_file};
use eraft_core::wal::*;

use crate::support::damaged::*;
use crate::support::logs::*;

/// Returns a WAL with three groups in several segments, some of them recycled. One group is
/// rebased. The WAL was closed cleanly, so a sync mark follows its last frame.
fn lived() -> Lived {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open_with(&fs, small(77, &[])).unwrap();
    let mut log = Lived {
        fs: fs.clone(),
        history: vec![Model::default()],
        wanted: BTreeMap::new(),
        moved: false,
    };
    for index in 1..=30u64 {
        let mut batch = entries(1, index..=index, 1 + index / 8);
        if index % 8 == 3 {
            batch.hard_states = hard_state(1, 1 + index / 8, 2, index - 1).hard_states;
        }
        log.submit(&wal, batch);
        wal.truncate(1, index.saturating_sub(14));
        log.wanted.insert(1, index.saturating_sub(14));
    }
    log.submit(&wal, entries(2, 1..=4, 3));
    log.submit(&wal, entries(2, 3..=5, 4));
    log.submit(&wal, hard_state(2, 5, 2, 4));
    let conf = (1, 9, b"configuration".to_vec());
    log.submit(
        &wal,
        Batch {
            confs: vec![conf],
            ..Batch::default()
        },
    );
    log.submit(&wal, entries(3, 1..=6, 1));
    let base = Base {
        index: 8,
        term: 2,
        time: 5,
        next_revision: 90,
    };
    let mut model = log.now().clone();
    model.rebase(3, base, None);
    log.history.push(model);
    let ticket = wal.rebase(3, 8, 2, 5, 90, None).unwrap();
    step_until_durable(&wal, ticket);
    log.submit(&wal, entries(1, 31..=33, 9));
    log.submit(&wal, hard_state(1, 11, 3, 31));
    log.submit(&wal, entries(1, 33..=34, 11));
    settle(&wal);
    let status = wal.status();
    assert!(status.segments >= 3 && status.groups[0].first_index > 1);
    wal.close().unwrap();
    log
}

#[test]
fn a_flipped_bit_in_every_byte() {
    let log = lived();
    let counts = flip_every_byte(&log);
    let count = |outcome| counts.get(&outcome).copied().unwrap_or(0);
    println!("{counts:?}");
    assert!(count(None) > 100 && count(Some(true)) > 3000, "{counts:?}");
    assert!(count(Some(false)) < count(Some(true)), "{counts:?}");
}

#[test]
fn a_cut_at_every_byte() {
    let log = lived();
    for (name, length) in logs_of(&log.fs) {
        for cut in 0..length {
            let damaged = log.fs.copy();
            let file = damaged
                .open(&Path::new(DIR).join(&name), Open::Write)
                .unwrap();
            file.set_len(cut as u64).unwrap();
            file.sync().unwrap();
            repair(&log, &damaged, &format!("{name} truncated to {cut} bytes"));
        }
    }
}

#[test]
fn a_missing_or_exchanged_segment() {
    let log = lived();
    let logs = logs_of(&log.fs);
    let path = |at: usize| Path::new(DIR).join(&logs[at].0);
    for missing in 0..logs.len() {
        let damaged = log.fs.copy();
        damaged.remove(&path(missing)).unwrap();
        damaged.sync_dir(Path::new(DIR)).unwrap();
        let known = repair(&log, &damaged, &format!("without segment {missing}"));
        assert_eq!(known, Some(missing + 1 < logs.len()), "segment {missing}");
    }
    for right in 1..logs.len() {
        let damaged = log.fs.copy();
        let aside = Path::new(DIR).join("aside");
        damaged.rename(&path(0), &aside).unwrap();
        damaged.rename(&path(right), &path(0)).unwrap();
        damaged.rename(&aside, &path(right)).unwrap();
        damaged.sync_dir(Path::new(DIR)).unwrap();
        repair(&log, &damaged, &format!("segment {right} swapped with segment 0"));
    }
}

/// Covers both the open in repair mode and the `set_repaired` calls.
#[test]
fn a_crash_at_every_operation_of_a_repair() {
    let log = lived();
    let logs = logs_of(&log.fs);
    let places = logs.iter().flat_map(|(name, length)| {
        let positions = (70..*length as u64).step_by(411);
        positions.map(move |position| (Path::new(DIR).join(name), position))
    });
    for (path, position) in places {
        let damaged = log.fs.copy();
        damaged.rot(&path, position, 2);
        let run = |fs: &MemoryFileSystem, salt| {
            let (wal, states) = open_with(fs, small(salt, &GROUPS))?;
            let repaired = GROUPS.map(|group| wal.set_repaired(group));
            repaired.into_iter().collect::<Result<Vec<()>, _>>()?;
            Ok::<_, WalError>(states)
        };
        let undisturbed = damaged.copy();
        let expected = run(&undisturbed, 79).unwrap();
        if expected.iter().all(|state| state.damage.is_none()) {
            continue;
        }
        for operation in 1..=undisturbed.operations() {
            let what = format!("{} byte {position}, operation {operation}", path.display());
            let fs = damaged.copy();
            fs.fail_at(operation, Fault::PowerLoss);
            assert!(
                run(&fs, 80).is_err() || operation == undisturbed.operations(),
                "{what}"
            );
            let fs = fs.crash(operation);
            let (wal, states) =
                open_with(&fs, small(81, &GROUPS)).unwrap_or_else(|e| panic!("{what}: {e}"));
            assert_eq!(without_damage(&states), without_damage(&expected), "{what}");
            if states.iter().any(|state| state.damage.is_none()) {
                continue; // A `set_repaired` call became durable.
            }
            assert_eq!(states, expected, "{what}");
            check(&log, &readable(&damaged), (&wal, &states), &what);
            nothing_is_destroyed(&files(&damaged), &fs, &what);
        }
    }
}

#[test]
fn a_second_damage_before_the_first_is_repaired() {
    let log = lived();
    let name = &logs_of(&log.fs)[1].0;
    let fs = log.fs.copy();
    fs.rot(&Path::new(DIR).join(name), 2000, 1);
    let (wal, first) = open_with(&fs, small(79, &GROUPS)).unwrap();
    wal.set_repaired(3).unwrap();
    drop(wal);
    let (wal, states) = open_with(&fs.crash(4), small(82, &[])).unwrap();
    let damaged: Vec<bool> = states.iter().map(|state| state.damage.is_some()).collect();
    assert_eq!(damaged, [true, true, false], "each group has its own repair state");
    drop(wal);
    let (wal, _) = open_with(&fs, small(83, &[])).unwrap();
    let last = first[0].last_index;
    let ticket = wal.submit(entries(1, last + 1..=last + 1, 20)).unwrap();
    step_until_durable(&wal, ticket);
    let ticket = wal.submit(hard_state(1, 21, 1, 0)).unwrap();
    step_until_durable(&wal, ticket);
    settle(&wal);
    wal.close().unwrap();
    let newest = logs_of(&fs).pop().unwrap().0;
    let bytes = read_file(&fs, &Path::new(DIR).join(&newest)).unwrap();
    let record = entry(1, last + 1, 20, 100);
    let place = bytes
        .windows(record.len())
        .position(|window| window == record);
    fs.rot(&Path::new(DIR).join(newest), place.unwrap() as u64 + 70, 1);
    assert!(matches!(
        open_with(&fs, small(80, &[])),
        Err(WalError::Damaged { .. })
    ));
    let (_, second) = open_with(&fs, small(81, &GROUPS)).unwrap();
    let (first, second) = (&first[0], &second[0]);
    assert_eq!(second.last_index, last);
    assert_eq!(vote(second.hard_state), (21, 1));
    let (before, after) = (
        first.damage.as_ref().unwrap(),
        second.damage.as_ref().unwrap(),
    );
    assert_eq!(after.maybe_index, before.maybe_index.max(last + 1));
    assert!(after.description.contains(&before.description), "{after:?}");
    let aside = files(&fs)
        .into_keys()
        .filter(|name| name.ends_with(".damaged"));
    assert!(aside.count() >= 2);
}
