//! Several groups in one engine: a group that is blocked must not block the others.

use eraft_core::engine::{Attachment, Options, ReadOutcome, SnapshotInfo, memory_store};
use eraft_core::record::{self, Header};
use eraft_core::snapshot::Received;

use crate::support::batches::{Batch, Log, read_batch, read_result};
use crate::support::engines::*;

const OTHER: u32 = 7;

/// Builds the next record of `log`, with its group id changed to `group`.
fn record_of(group: u32, log: &mut Log, key: u64) -> Vec<u8> {
    let sealed = log.record(&[put(key, u64::from(group) * 100 + key)]);
    let view = record::parse(&sealed).unwrap();
    let header = Header {
        group,
        ..view.header()
    };
    record::build(view.payload(), &header)
}

fn write(held: &Attachment, group: u32, log: &mut Log, keys: std::ops::Range<u64>) {
    for key in keys {
        held.submit(&record_of(group, log, key), Vec::new())
            .unwrap();
        settle(held);
        held.apply(group, log.index, false).unwrap();
        settle(held);
    }
}

fn value_in(held: &Attachment, group: u32, key: u64) -> Option<Vec<u8>> {
    let mut room = vec![0; MIB];
    let keys = format!("key-{key:04}");
    let asked = frame(9, &read_batch(&[keys.as_bytes()], false));
    let outcome = held.read(group, &asked, &mut room);
    assert!(matches!(outcome, Ok(ReadOutcome::Written(_))));
    let length = u32::from_le_bytes(room[..4].try_into().unwrap()) as usize;
    let (_, mut entries) = read_result(&room[8..8 + length]);
    entries.remove(0).and_then(|entry| entry.value)
}

/// Returns the bytes of the response with `tag`. Panics if it is an error.
fn good(held: &Attachment, tag: u32) -> Vec<u8> {
    settle(held);
    let answers = take_answers(held);
    let answer = answers.into_iter().find(|answer| answer.0 == tag);
    let (_, status, bytes) = answer.expect("a response");
    assert_eq!(status, 0, "{}", String::from_utf8_lossy(&bytes));
    bytes
}

fn snapshot(held: &Attachment, group: u32) -> (SnapshotInfo, Vec<Vec<u8>>) {
    held.create_snapshot(group, 1).unwrap();
    good(held, 1);
    let info = held.latest_snapshot(group).unwrap().expect("a snapshot was created");
    let part = |number| {
        held.read_snapshot(&info.id, number, 2).unwrap();
        good(held, 2)
    };
    let parts = (0..info.parts).map(part).collect();
    (info, parts)
}

fn announced(info: &SnapshotInfo) -> Received {
    Received {
        index: info.index,
        term: info.term,
        id: info.id,
        parts: info.parts,
        bytes: info.bytes,
    }
}

fn second(name: &str) -> Options {
    Options {
        replica: 2,
        ..memory(name)
    }
}

#[test]
fn snapshots_of_equal_index_and_term_are_kept_apart() {
    let (from, to) = (disk_name("groups-from"), disk_name("groups-to"));
    let leader = open(memory(&from)).unwrap();
    for group in [1, OTHER] {
        write(&leader, group, &mut Log::default(), 0..5);
    }
    let sent = [1, OTHER].map(|group| snapshot(&leader, group));
    assert_eq!(
        (sent[0].0.index, sent[0].0.term),
        (sent[1].0.index, sent[1].0.term)
    );
    let held = open(second(&to)).unwrap();
    // Both transfers run at once. The receiver restarts after the first part of each, and both
    // resume from there.
    let next = |held: &Attachment, tag| u32::from_le_bytes(good(held, tag).try_into().unwrap());
    for (info, parts) in &sent {
        held.receive_snapshot(info.group, announced(info), 3)
            .unwrap();
        assert_eq!(next(&held, 3), 0);
        held.receive_part(info.group, 0, &parts[0], 4).unwrap();
        assert_eq!(next(&held, 4), 1);
    }
    close(held);
    let held = open(second(&to)).unwrap();
    for (info, parts) in &sent {
        held.receive_snapshot(info.group, announced(info), 5)
            .unwrap();
        let mut wanted = next(&held, 5);
        assert_eq!(wanted, 1);
        while wanted < info.parts {
            let part = &parts[wanted as usize];
            held.receive_part(info.group, wanted, part, 6).unwrap();
            wanted = next(&held, 6);
        }
    }
    for (info, _) in &sent {
        held.install_snapshot(info.group, info.index, info.term, None, 7)
            .unwrap();
    }
    settle(&held);
    assert_eq!(take_answers(&held).len(), 2);
    for group in [1, OTHER] {
        assert_eq!(held.digest(group).unwrap(), leader.digest(group).unwrap());
        let value = format!("value-{}", u64::from(group) * 100 + 4);
        assert_eq!(value_in(&held, group, 4), Some(value.into_bytes()));
    }
}

/// The other group writes and executes an entry between any two steps of the installation.
#[test]
fn an_installation_shuts_out_its_own_group_alone() {
    let (from, to) = (disk_name("groups-from"), disk_name("groups-to"));
    let leader = open(memory(&from)).unwrap();
    write(&leader, OTHER, &mut Log::default(), 0..5);
    let (info, parts) = snapshot(&leader, OTHER);
    let held = open(second(&to)).unwrap();
    held.receive_snapshot(OTHER, announced(&info), 3).unwrap();
    good(&held, 3);
    for (number, part) in parts.iter().enumerate() {
        held.receive_part(OTHER, number as u32, part, 4).unwrap();
        good(&held, 4);
    }
    held.install_snapshot(OTHER, info.index, info.term, None, 5)
        .unwrap();
    let mut log = Log::default();
    let mut steps = 0;
    while held.step().unwrap() {
        steps += 1;
        let record = record_of(1, &mut log, steps);
        let ticket = held.submit(&record, Vec::new()).unwrap();
        while held.poll().durable < ticket && held.step().unwrap() {}
        assert!(held.evaluate(1, log.index).unwrap(), "at step {steps}");
        if steps == 30 {
            break;
        }
    }
    settle(&held);
    held.apply(1, log.index, false).unwrap();
    settle(&held);
    assert!(steps > 3);
    assert_eq!(held.applied(1).unwrap(), steps);
    assert_eq!(held.digest(OTHER).unwrap(), leader.digest(OTHER).unwrap());
}

/// A suspended group cannot write its executed entries, so the memory that they use must not block
/// other groups.
#[test]
fn an_installation_of_the_fullest_group_stops_no_other() {
    let (from, to) = (disk_name("groups-from"), disk_name("groups-to"));
    let leader = open(memory(&from)).unwrap();
    write(&leader, OTHER, &mut Log::default(), 0..40);
    let (info, parts) = snapshot(&leader, OTHER);
    let options = Options {
        segment_bytes: 4 * MIB as u64,
        queue_bytes_max: 4 * MIB as u64,
        ..second(&to)
    };
    let held = open(options).unwrap();
    let mut log = Log::default();
    held.submit(&record_of(1, &mut log, 1), Vec::new()).unwrap();
    let mut large = Log::default();
    for _ in 0..17 {
        let record = large.record(&[Batch::default().put(b"large", &vec![7; MIB - 4096])]);
        let view = record::parse(&record).unwrap();
        let header = Header {
            group: OTHER,
            ..view.header()
        };
        held.submit(&record::build(view.payload(), &header), Vec::new())
            .unwrap();
        settle(&held);
        held.evaluate(OTHER, large.index).unwrap();
        settle(&held);
        take_results(&held);
    }
    held.receive_snapshot(OTHER, announced(&info), 3).unwrap();
    good(&held, 3);
    for (number, part) in parts.iter().enumerate() {
        held.receive_part(OTHER, number as u32, part, 4).unwrap();
        good(&held, 4);
    }
    held.install_snapshot(OTHER, info.index, info.term, None, 5)
        .unwrap();
    for _ in 0..5 {
        assert!(held.step().unwrap());
    }
    held.evaluate(1, 1).unwrap();
    let steps = (0..1000).take_while(|_| held.step().unwrap()).count();
    assert!(steps < 1000, "the engine never becomes idle");
    assert_eq!(take_results(&held).len(), 1);
    assert_eq!(held.digest(OTHER).unwrap(), leader.digest(OTHER).unwrap());
}

#[test]
fn what_several_groups_have_evaluated_is_written_at_once_and_after_a_failure_again() {
    let name = disk_name("groups-at-once");
    let held = open(memory(&name)).unwrap();
    let store = memory_store(&name).unwrap();
    let groups = [1, OTHER, 8];
    let applied = |index| groups.map(|group| held.applied(group).unwrap()) == [index; 3];
    let mut logs = groups.map(|_| Log::default());
    for index in 1..=2 {
        for (group, log) in groups.into_iter().zip(&mut logs) {
            held.submit(&record_of(group, log, index), Vec::new())
                .unwrap();
        }
        settle(&held);
        for group in groups {
            assert!(held.evaluate(group, index).unwrap());
        }
        store.refuse_writes(index as u32 - 1);
        for group in groups {
            assert!(!held.apply_late(group, index, false).unwrap());
        }
        for _ in 1..index {
            assert!(!held.step().unwrap() && applied(index - 1));
        }
        assert!(held.step().unwrap() && applied(index));
        for group in groups {
            let value = format!("value-{}", u64::from(group) * 100 + index);
            assert_eq!(value_in(&held, group, index), Some(value.into_bytes()));
        }
    }
}
