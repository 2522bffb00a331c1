//! Removing a replica from a node. After any failure, either the whole replica or only its
//! tombstone remains, and other groups in the same keyspace keep their data.

use std::collections::BTreeMap;

use eraft_core::engine::{Attachment, EngineError, ErrorCode, forget_memory, memory_files};
use eraft_core::sys::Fault;
use eraft_core::wal::HardState;

use crate::support::batches::GROUP;
use crate::support::engines::*;
use crate::support::snapshots::*;
use crate::support::stories::{LASTS, Story, small};

const REPLICA: u64 = 7 << 32 | 1;

/// Returns an engine with three groups in one keyspace. Group 2 also has a snapshot.
fn siblings(name: &str, story: &mut Story) -> Attachment {
    let held = open(small(name)).unwrap();
    story.live(&held, &mut BTreeMap::new()).unwrap();
    create_of(&held, 2);
    held
}

fn remove(held: &Attachment, group: u32) -> Result<(), EngineError> {
    held.remove_group(group, REPLICA, 9)?;
    try_answer(held, 9).map(drop)
}

/// Returns true if only the group's tombstone remains.
fn is_gone(held: &Attachment, group: u32) -> bool {
    held.removed().unwrap() == [(group, REPLICA)]
        && held.place(group).unwrap().is_none()
        && held.durable(group).unwrap().last_index == 0
        && held.latest_snapshot(group).unwrap().is_none()
}

#[test]
fn a_replica_goes_and_comes_back_under_a_higher_id() {
    let name = disk_name("remove");
    let mut story = Story::new(false);
    let held = siblings(&name, &mut story);
    let info = create_of(&held, 2);
    let parts = parts(&held, &info);
    let digest = held.digest(2).unwrap();
    let vote = |term, vote| HardState {
        term,
        vote,
        commit: 0,
    };
    held.submit(&[], vec![(2, vote(9, 4))]).unwrap();
    remove(&held, 2).unwrap();
    for _ in 0..2 {
        assert!(is_gone(&held, 2));
    }
    for group in [GROUP, 3] {
        story.check(&held, group).unwrap();
    }
    // The new replica starts with a fresh hard state, so a lower term is accepted.
    held.submit(&[], vec![(2, vote(3, 8))]).unwrap();
    settle(&held);
    assert_eq!(held.durable(2).unwrap().hard_state, vote(3, 8));
    held.engine().crash(1).unwrap();
    let held = open(small(&name)).unwrap();
    assert_eq!(
        held.durable(2).unwrap().hard_state,
        vote(3, 8),
        "the new replica's vote survives a crash"
    );
    send(&parts, &info, &held);
    install(&held, &info);
    assert_eq!(held.digest(2).unwrap(), digest);
    assert_eq!(
        held.removed().unwrap(),
        [(2, REPLICA)],
        "the old replica's tombstone remains"
    );
    close(held);
    let held = open(small(&name)).unwrap();
    assert_eq!(held.digest(2).unwrap(), digest);
    let applied = [1, 2, 3].map(|group| held.applied(group).unwrap());
    assert_eq!(applied, LASTS);
}

#[test]
fn a_group_that_was_never_here_leaves_a_tombstone_that_forbids_its_birth() {
    let name = disk_name("early");
    let held = open(small(&name)).unwrap();
    remove(&held, 2).unwrap();
    let mut story = Story::new(false);
    story.live(&held, &mut BTreeMap::new()).unwrap();
    assert_eq!(held.applied(GROUP).unwrap(), LASTS[0]);
    assert!(is_gone(&held, 2) && held.births().unwrap().is_empty());
}

/// The child of a split must survive the removal of the parent's log, which holds the split entry.
#[test]
fn a_parent_goes_and_its_children_stay() {
    let name = disk_name("parent");
    let mut story = Story::new(false);
    let held = siblings(&name, &mut story);
    remove(&held, 2).unwrap();
    held.engine().crash(3).unwrap();
    let held = open(small(&name)).unwrap();
    assert!(is_gone(&held, 2));
    story.live(&held, &mut BTreeMap::new()).unwrap();
    for (group, last) in [(1, LASTS[0]), (3, LASTS[2])] {
        assert_eq!(held.applied(group).unwrap(), last);
    }
}

fn check(name: &str, story: &mut Story, told: bool, what: &str) {
    let held = open(small(name)).unwrap_or_else(|e| panic!("{what}: {e}"));
    let gone = is_gone(&held, 2);
    assert!(gone || !told, "{what}: an acknowledged removal was undone");
    assert!(
        gone || held.removed().unwrap().is_empty(),
        "{what}: the replica is only partly removed"
    );
    let known = held.recovered().iter().map(|group| group.log.group);
    let rest = if gone { vec![1, 3] } else { vec![1, 2, 3] };
    assert_eq!(known.collect::<Vec<_>>(), rest, "{what}");
    story
        .live(&held, &mut BTreeMap::new())
        .unwrap_or_else(|e| panic!("{what}: {e}"));
    for group in rest {
        let last = LASTS[group as usize - 1];
        assert_eq!(held.applied(group).unwrap(), last, "{what}: group {group}");
        story.check(&held, group).unwrap();
    }
    remove(&held, 2).unwrap_or_else(|e| panic!("{what}: {e}"));
    assert!(is_gone(&held, 2), "{what}");
}

fn fail_everywhere(flushes: bool, fault: Fault) {
    let mut story = Story::new(flushes);
    let mut operations = 1;
    let mut operation = 0;
    while operation < operations {
        let name = disk_name("gone");
        let held = siblings(&name, &mut story);
        let files = memory_files(&name).unwrap();
        let before = files.operations();
        if operation > 0 {
            files.fail_at(before + operation, fault);
        }
        let told = remove(&held, 2);
        if operation == 0 {
            told.clone().unwrap();
            operations = files.operations() - before + 1;
            assert!(operations > 5, "{operations}");
        }
        held.engine().crash(operation).unwrap();
        let what = format!("{fault:?} at operation {operation} ({told:?})");
        check(&name, &mut story, told.is_ok(), &what);
        forget_memory(&name);
        operation += 1;
    }
}

#[test]
fn power_fails_at_every_operation() {
    fail_everywhere(false, Fault::PowerLoss);
    fail_everywhere(true, Fault::PowerLoss);
}

#[test]
fn every_operation_fails_once() {
    fail_everywhere(true, Fault::Error);
}

#[test]
fn a_crash_between_any_two_steps() {
    let mut story = Story::new(false);
    let mut steps = 0;
    loop {
        let name = disk_name("steps");
        let held = siblings(&name, &mut story);
        held.remove_group(2, REPLICA, 9).unwrap();
        let more = (0..steps).all(|_| held.step().unwrap());
        let told = take_answers(&held).iter().any(|answer| answer.0 == 9);
        match steps % 2 {
            0 => held.engine().crash(steps).unwrap(),
            _ => held.engine().close(true),
        }
        check(&name, &mut story, told, &format!("after {steps} steps"));
        forget_memory(&name);
        if !more {
            break;
        }
        steps += 1;
    }
    assert!(steps > 5, "{steps}");
}

#[test]
fn an_opening_that_goes_on_with_a_removal_may_be_interrupted() {
    let mut story = Story::new(false);
    let mut interrupted = || {
        let name = disk_name("again");
        let held = siblings(&name, &mut story);
        held.remove_group(2, REPLICA, 9).unwrap();
        while held.place(2).unwrap().is_some() {
            held.step().unwrap();
        }
        held.engine().crash(1).unwrap();
        name
    };
    let name = interrupted();
    let files = memory_files(&name).unwrap();
    let before = files.operations();
    drop(open(small(&name)).unwrap());
    let operations = files.operations() - before;
    for operation in 1..=operations {
        let name = interrupted();
        let files = memory_files(&name).unwrap();
        files.fail_at(files.operations() + operation, Fault::PowerLoss);
        if let Ok(held) = open(small(&name)) {
            let _ = held.engine().crash(operation);
        } else {
            eraft_core::engine::crash_memory(&name, operation).unwrap();
        }
        let held = open(small(&name)).unwrap_or_else(|e| panic!("operation {operation}: {e}"));
        assert!(is_gone(&held, 2), "operation {operation}");
        drop(held);
        forget_memory(&name);
    }
}

#[test]
fn what_is_asked_of_a_group_that_goes_is_refused_and_hurts_nobody() {
    let name = disk_name("busy");
    let mut story = Story::new(false);
    let held = siblings(&name, &mut story);
    held.remove_group(2, REPLICA, 9).unwrap();
    held.remove_group(2, REPLICA, 10).unwrap();
    held.create_snapshot(2, 11).unwrap();
    settle(&held);
    let answers = take_answers(&held);
    let status = |tag| answers.iter().find(|answer| answer.0 == tag).unwrap().1;
    let busy = u32::from(ErrorCode::Overloaded.wire());
    assert_eq!([9, 10, 11].map(status), [0, busy, busy]);
    assert_eq!(held.failure(), None);
    assert!(is_gone(&held, 2));
}
