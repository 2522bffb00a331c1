//! Splits in the engine: children are reported, their logs are initialized, and no group is lost in
//! a power failure.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use eraft_core::command::Split;
use eraft_core::engine::{Attachment, Engine, ErrorCode, Options, forget_memory, memory_files};
use eraft_core::record::KIND_SPLIT;
use eraft_core::sys::Fault;
use eraft_core::wal::{HardState, Wal, WalOptions};

use crate::support::batches::{GROUP, Log};
use crate::support::engines::*;
use crate::support::snapshots::*;
use crate::support::stories::{LASTS, Story, small};

/// A vote that a replica of group 2 cast before it had any state.
const VOTE: HardState = HardState {
    term: 9,
    vote: 5 << 32 | 1,
    commit: 0,
};

#[test]
fn a_birth_is_told_once_and_the_new_log_goes_on_behind_the_split() {
    let name = disk_name("birth");
    let held = open(small(&name)).unwrap();
    held.submit(&[], vec![(2, VOTE)]).unwrap();
    assert!(held.place(GROUP).unwrap().is_none() && held.births().unwrap().is_empty());
    let mut story = Story::new(false);
    let mut told = BTreeMap::new();
    for _ in 0..7 {
        assert_eq!(held.poll().births, 0);
        assert!(story.advance(&held, GROUP, &mut told).unwrap());
    }
    assert_eq!(held.poll().births, 1);
    let births = held.births().unwrap();
    assert_eq!((births.len(), held.births().unwrap().len()), (1, 0));
    let birth = &births[0];
    assert_eq!(
        (birth.group, birth.parent, &birth.conf[..]),
        (2, GROUP, &b"members"[..])
    );
    assert_eq!(
        (
            birth.applied.index,
            birth.applied.term,
            birth.applied.revision
        ),
        (7, 1, 6)
    );
    assert_eq!(
        (held.applied(2).unwrap(), held.compacted(2).unwrap()),
        (7, 7)
    );
    let state = held.durable(2).unwrap().hard_state;
    assert_eq!(
        (state.term, state.vote),
        (VOTE.term, VOTE.vote),
        "the earlier vote is kept"
    );
    let (scope, _) = held.place(2).unwrap().unwrap();
    assert_eq!((&scope.start[..], &scope.end[..]), (&b"h"[..], &b""[..]));

    story.live(&held, &mut told).unwrap();
    assert_eq!(held.births().unwrap()[0].group, 3);
    assert_eq!(
        held.durable(3).unwrap().hard_state.term,
        1,
        "the hard state's term is at least the term of the log"
    );
    assert_eq!(told.into_values().collect::<Vec<_>>(), LASTS);
    close(held);

    let held = open(small(&name)).unwrap();
    assert_eq!((held.poll().births, held.births().unwrap().len()), (0, 0));
    let groups = held.recovered().iter();
    let found: Vec<_> = groups
        .map(|group| {
            let conf = group.log.conf.clone();
            (
                group.log.group,
                group.applied.index,
                group.log.compacted_index,
                conf,
            )
        })
        .collect();
    let conf = |index| Some((index, b"members".to_vec()));
    let [first, second, third] = LASTS;
    assert_eq!(
        found,
        [
            (1, first, 0, None),
            (2, second, 7, conf(7)),
            (3, third, 11, conf(11))
        ]
    );
}

/// Reopens the engine after a crash, checks what was recovered, and runs the scenario to its end.
fn check(name: &str, story: &mut Story, told: &BTreeMap<u32, u64>, what: &str) {
    let held = open(small(name)).unwrap_or_else(|e| panic!("{what}: {e}"));
    let mut voted = false;
    for group in held.recovered() {
        let log = &group.log;
        let acknowledged = told.get(&log.group).copied().unwrap_or(0);
        assert!(log.last_index >= acknowledged, "{what}: {log:?}");
        let has_state = group.applied.index > 0 || log.last_index == 0 || log.group == GROUP;
        assert!(has_state, "{what}: {log:?}");
        voted |= log.group == 2 && log.hard_state.vote == VOTE.vote;
        if group.applied.index > 0 {
            story.check(&held, log.group).unwrap();
        }
    }
    assert!(voted, "{what}: a vote was lost");
    for group in told.keys() {
        let is_here = held
            .recovered()
            .iter()
            .any(|known| known.log.group == *group);
        assert!(is_here, "{what}: group {group} was lost");
    }
    story
        .live(&held, &mut BTreeMap::new())
        .unwrap_or_else(|e| panic!("{what}: {e}"));
    let applied = [1, 2, 3].map(|group| held.applied(group).unwrap());
    assert_eq!(applied, LASTS, "{what}");
}

fn fail_everywhere(flushes: bool, fault: Fault) {
    let mut story = Story::new(flushes);
    let run = |story: &mut Story, operation: Option<u64>| {
        let name = disk_name("split");
        let held = open(small(&name)).unwrap();
        held.submit(&[], vec![(2, VOTE)]).unwrap();
        held.write().unwrap();
        settle(&held);
        let files = memory_files(&name).unwrap();
        let before = files.operations();
        if let Some(operation) = operation {
            files.fail_at(before + operation, fault);
        }
        let mut told = BTreeMap::new();
        let lived = story.live(&held, &mut told);
        let operations = files.operations() - before;
        held.engine().crash(operation.unwrap_or(1)).unwrap();
        (name, told, lived.is_ok(), operations)
    };
    let (name, told, lived, operations) = run(&mut story, None);
    assert!(lived && operations > 60, "{operations}");
    check(&name, &mut story, &told, "at the end");
    for operation in 1..=operations {
        let (name, told, ..) = run(&mut story, Some(operation));
        let what = format!("{fault:?} at operation {operation} of {operations}");
        check(&name, &mut story, &told, &what);
        forget_memory(&name);
    }
}

#[test]
fn power_fails_at_every_operation_and_nothing_was_flushed() {
    fail_everywhere(false, Fault::PowerLoss);
}

#[test]
fn power_fails_at_every_operation_between_flushes() {
    fail_everywhere(true, Fault::PowerLoss);
}

#[test]
fn every_operation_fails_once() {
    fail_everywhere(true, Fault::Error);
}

#[test]
fn a_log_that_nobody_has_split_off_is_refused() {
    let name = disk_name("orphan");
    let held = open(small(&name)).unwrap();
    let mut story = Story::new(false);
    for _ in 0..6 {
        story.advance(&held, GROUP, &mut BTreeMap::new()).unwrap();
    }
    close(held);
    let fs = memory_files(&name).unwrap();
    let options = WalOptions {
        segment_bytes: 8 * 1024,
        segment_bytes_first: None,
        short_log_bytes: 0,
        tail_bytes: 4 * 1024,
        frame_bytes_max: 4 * 1024,
        threads: false,
        direct_io: false,
        poll: std::time::Duration::ZERO,
        salt: 99,
        repair: Vec::new(),
        clock_micros: Arc::new(|| 0),
    };
    let dir = Path::new("/data/log");
    let (wal, _) = Wal::open(fs, dir, options, Arc::new(|| ())).unwrap();
    wal.rebase(2, 5, 1, 0, 1, None).unwrap();
    wal.close().unwrap();
    drop(wal);
    assert_eq!(refusal(open(small(&name))), ErrorCode::DataDamaged);
}

#[test]
fn half_of_a_store_is_installed_elsewhere() {
    let (here, there) = (disk_name("half"), disk_name("other"));
    let held = open(small(&here)).unwrap();
    let mut story = Story::new(true);
    story.live(&held, &mut BTreeMap::new()).unwrap();
    let other = open(second(&there)).unwrap();
    for group in [3, 2] {
        let info = create_of(&held, group);
        send(&parts(&held, &info), &info, &other);
        install(&other, &info);
        assert_eq!(other.digest(group).unwrap(), held.digest(group).unwrap());
        assert_eq!(
            other.place(group).unwrap().unwrap().0,
            held.place(group).unwrap().unwrap().0
        );
    }
    assert!(other.place(GROUP).unwrap().is_none());
    close(other);
    let other = open(second(&there)).unwrap();
    assert_eq!(other.digest(2).unwrap(), held.digest(2).unwrap());
}

fn second(name: &str) -> Options {
    Options {
        replica: 2,
        ..small(name)
    }
}

/// Uses the apply thread; the other tests step the engine manually.
#[test]
fn a_split_is_written_as_soon_as_it_is_evaluated() {
    let name = disk_name("soon");
    let (notify, calls) = signal();
    let engine = Engine::open(threaded(&name)).unwrap();
    let held = Attachment::new(engine, Some(notify)).unwrap();
    let mut log = Log::default();
    let first = log.record(&[put(1, 1)]);
    let split = Split {
        group: 2,
        key: b"m".to_vec(),
        conf: Vec::new(),
    };
    let second = log.seal(KIND_SPLIT, &split.encode(), 0);
    let third = log.record(&[put(2, 2)]);
    let ticket = held
        .submit(&[first, second, third].concat(), Vec::new())
        .unwrap();
    held.write().unwrap();
    wait(&held, &calls, || held.poll().durable >= ticket);
    held.evaluate(GROUP, 3).unwrap();
    wait(&held, &calls, || {
        held.evaluated(GROUP).unwrap() == 3 && held.poll().births == 1
    });
    assert!(held.applied(GROUP).unwrap() >= 2);
    assert_eq!(held.births().unwrap()[0].group, 2);
}

#[test]
fn a_thousand_groups_are_recovered_on_open() {
    const GROUPS: u32 = 1000;
    let name = disk_name("thousand");
    let large = || Options {
        segment_bytes: 4 * MIB as u64,
        ..memory(&name)
    };
    let held = open(large()).unwrap();
    let mut log = Log::default();
    let mut records = Vec::new();
    for group in (2..=GROUPS).rev() {
        let key = format!("key-{group:04}");
        records.extend(log.record(&[put(group.into(), 1)]));
        let split = Split {
            group,
            key: key.into(),
            conf: vec![1; 100],
        };
        records.extend(log.seal(KIND_SPLIT, &split.encode(), 0));
    }
    held.submit(&records, Vec::new()).unwrap();
    settle(&held);
    held.apply(GROUP, log.index, false).unwrap();
    settle(&held);
    assert_eq!(held.births().unwrap().len(), GROUPS as usize - 1);
    for flush in [false, true] {
        held.engine().close(flush);
        let held = open(large()).unwrap();
        assert_eq!(held.recovered().len(), GROUPS as usize);
        assert_eq!(held.applied(GROUPS).unwrap(), 2);
        held.engine().close(true);
    }
}
