//! Several Raft groups in one engine: a group that is blocked must not block the others.
//!
//! The engine has no threads here: `step` runs one unit of its work. `execute` computes entries'
//! results in memory, and `apply` also writes them to RocksDB. Both return true if they finished,
//! and false if they queued the work.
//!
//! An asynchronous call takes an arbitrary *tag*, which identifies its response.

use eraft_core::engine::{EngineHandle, Options, ReadOutcome, SnapshotInfo, memory_store};
use eraft_core::record::{self, Header};
use eraft_core::snapshot::Announcement;

use crate::support::batches::{Batch, LogBuilder, decode_read_result, encode_read_batch};
use crate::support::engines::*;

const MAIN_GROUP: u32 = 1;
const OTHER_GROUP: u32 = 7;

/// Builds the next encoded entry of `log`, for `group`. It writes a value that differs between
/// groups to key number `key`.
fn record_of(group: u32, log: &mut LogBuilder, key: u64) -> Vec<u8> {
    let original = log.record(&[put(key, u64::from(group) * 100 + key)]);
    let parsed = record::parse(&original).unwrap();
    let header = Header {
        group,
        ..parsed.header()
    };
    record::build(parsed.payload(), &header)
}

fn write(handle: &EngineHandle, group: u32, log: &mut LogBuilder, keys: std::ops::Range<u64>) {
    for key in keys {
        handle
            .submit(&record_of(group, log, key), Vec::new())
            .unwrap();
        run_until_idle(handle);
        handle
            .apply(group, log.index, /* want_results */ false)
            .unwrap();
        run_until_idle(handle);
    }
}

fn value_in(handle: &EngineHandle, group: u32, key: u64) -> Option<Vec<u8>> {
    let mut buffer = vec![0; MIB];
    let key_name = format!("key-{key:04}");
    // `frame` prefixes the request with its length and its id.
    let request = frame(
        /* request id */ 9,
        &encode_read_batch(&[key_name.as_bytes()], /* keys only */ false),
    );
    let outcome = handle.read(group, &request, &mut buffer);
    assert!(matches!(outcome, Ok(ReadOutcome::Written(_))));
    // The response has an 8-byte header that starts with the length.
    let length = u32::from_le_bytes(buffer[..4].try_into().unwrap()) as usize;
    let (_, mut entries) = decode_read_result(&buffer[8..8 + length]);
    entries.remove(0).and_then(|entry| entry.value)
}

/// Runs the engine until it is idle, and returns the bytes of the response with `tag`, the
/// arbitrary id that the request was given. Panics if that response is an error.
fn expect_ok(handle: &EngineHandle, tag: u32) -> Vec<u8> {
    run_until_idle(handle);
    let responses = take_responses(handle);
    let response = responses
        .into_iter()
        .find(|(response_tag, ..)| *response_tag == tag);
    let (_, status, bytes) = response.expect("a response");
    assert_eq!(status, 0, "{}", String::from_utf8_lossy(&bytes));
    bytes
}

fn create_and_read_snapshot(handle: &EngineHandle, group: u32) -> (SnapshotInfo, Vec<Vec<u8>>) {
    handle.create_snapshot(group, /* tag */ 1).unwrap();
    expect_ok(handle, 1);
    let info = handle
        .latest_snapshot(group)
        .unwrap()
        .expect("a snapshot was created");
    let part = |number| {
        handle
            .read_snapshot_part(&info.id, number, /* tag */ 2)
            .unwrap();
        expect_ok(handle, 2)
    };
    let parts = (0..info.part_count).map(part).collect();
    (info, parts)
}

/// Returns the description that a sender gives the receiver before the parts (chunks) of a
/// snapshot.
fn announcement(info: &SnapshotInfo) -> Announcement {
    Announcement {
        index: info.index,
        term: info.term,
        id: info.id,
        part_count: info.part_count,
        bytes: info.bytes,
    }
}

fn follower_options(name: &str) -> Options {
    Options {
        node_id: 2,
        ..memory_options(name)
    }
}

#[test]
fn snapshots_of_two_groups_with_equal_index_and_term_do_not_collide() {
    let (from, to) = (disk_name("groups-from"), disk_name("groups-to"));
    let leader = open(memory_options(&from)).unwrap();
    for group in [MAIN_GROUP, OTHER_GROUP] {
        write(&leader, group, &mut LogBuilder::default(), 0..5);
    }
    let sent = [MAIN_GROUP, OTHER_GROUP].map(|group| create_and_read_snapshot(&leader, group));
    let [(first, _), (second, _)] = &sent;
    assert_eq!((first.index, first.term), (second.index, second.term));
    let handle = open(follower_options(&to)).unwrap();
    // Both transfers run at once. The receiver restarts after the first part of each, and both
    // resume from there.
    // The receiver responds with the number of the part that it wants next.
    let next_part =
        |handle: &EngineHandle, tag| u32::from_le_bytes(expect_ok(handle, tag).try_into().unwrap());
    for (info, parts) in &sent {
        handle
            .receive_snapshot(info.group, announcement(info), /* tag */ 3)
            .unwrap();
        assert_eq!(next_part(&handle, 3), 0);
        handle
            .receive_part(info.group, 0, &parts[0], /* tag */ 4)
            .unwrap();
        assert_eq!(next_part(&handle, 4), 1);
    }
    close(handle);
    let handle = open(follower_options(&to)).unwrap();
    for (info, parts) in &sent {
        handle
            .receive_snapshot(info.group, announcement(info), /* tag */ 5)
            .unwrap();
        let mut requested = next_part(&handle, 5);
        assert_eq!(requested, 1);
        while requested < info.part_count {
            let part = &parts[requested as usize];
            handle
                .receive_part(info.group, requested, part, /* tag */ 6)
                .unwrap();
            requested = next_part(&handle, 6);
        }
    }
    // A `conf override` would replace the Raft configuration that the snapshot contains.
    for (info, _) in &sent {
        handle
            .install_snapshot(
                info.group, info.index, info.term, /* conf override */ None, /* tag */ 7,
            )
            .unwrap();
    }
    run_until_idle(&handle);
    assert_eq!(take_responses(&handle).len(), 2);
    for group in [MAIN_GROUP, OTHER_GROUP] {
        // A digest is the applied index and a hash of the group's state.
        assert_eq!(handle.digest(group).unwrap(), leader.digest(group).unwrap());
        let value = format!("value-{}", u64::from(group) * 100 + 4);
        assert_eq!(value_in(&handle, group, 4), Some(value.into_bytes()));
    }
}

/// `MAIN_GROUP` writes and executes an entry between any two steps of the installation in
/// `OTHER_GROUP`.
#[test]
fn a_snapshot_install_suspends_apply_only_for_its_own_group() {
    let (from, to) = (disk_name("groups-from"), disk_name("groups-to"));
    let leader = open(memory_options(&from)).unwrap();
    write(&leader, OTHER_GROUP, &mut LogBuilder::default(), 0..5);
    let (info, parts) = create_and_read_snapshot(&leader, OTHER_GROUP);
    let handle = open(follower_options(&to)).unwrap();
    handle
        .receive_snapshot(OTHER_GROUP, announcement(&info), /* tag */ 3)
        .unwrap();
    expect_ok(&handle, 3);
    for (number, part) in parts.iter().enumerate() {
        handle
            .receive_part(OTHER_GROUP, number as u32, part, /* tag */ 4)
            .unwrap();
        expect_ok(&handle, 4);
    }
    handle
        .install_snapshot(
            OTHER_GROUP,
            info.index,
            info.term,
            /* conf override */ None,
            /* tag */ 5,
        )
        .unwrap();
    let mut log = LogBuilder::default();
    let mut steps = 0;
    while handle.step().unwrap() {
        steps += 1;
        let record = record_of(MAIN_GROUP, &mut log, steps);
        let seq = handle.submit(&record, Vec::new()).unwrap();
        while handle.poll().durable_seq < seq && handle.step().unwrap() {}
        // `MAIN_GROUP` is still executed at once.
        assert!(
            handle.execute(MAIN_GROUP, log.index).unwrap(),
            "at step {steps}"
        );
        if steps == 30 {
            break;
        }
    }
    run_until_idle(&handle);
    handle
        .apply(MAIN_GROUP, log.index, /* want_results */ false)
        .unwrap();
    run_until_idle(&handle);
    assert!(steps > 3);
    assert_eq!(handle.applied(MAIN_GROUP).unwrap(), steps);
    assert_eq!(
        handle.digest(OTHER_GROUP).unwrap(),
        leader.digest(OTHER_GROUP).unwrap()
    );
}

/// A group that is suspended for a snapshot installation cannot write its executed entries to
/// RocksDB, so the memory that they use must not block other groups.
#[test]
fn a_suspended_group_with_many_unwritten_bytes_does_not_block_others() {
    let (from, to) = (disk_name("groups-from"), disk_name("groups-to"));
    let leader = open(memory_options(&from)).unwrap();
    write(&leader, OTHER_GROUP, &mut LogBuilder::default(), 0..40);
    let (info, parts) = create_and_read_snapshot(&leader, OTHER_GROUP);
    let options = Options {
        segment_bytes: 4 * MIB as u64,
        queue_bytes_max: 4 * MIB as u64,
        ..follower_options(&to)
    };
    let handle = open(options).unwrap();
    let mut log = LogBuilder::default();
    handle
        .submit(&record_of(MAIN_GROUP, &mut log, 1), Vec::new())
        .unwrap();
    let mut large_log = LogBuilder::default();
    // Exceeds the engine's limit of 16 MiB of executed but unwritten entries.
    for _ in 0..17 {
        let record = large_log.record(&[Batch::default().put(b"large", &vec![7; MIB - 4096])]);
        let parsed = record::parse(&record).unwrap();
        let header = Header {
            group: OTHER_GROUP,
            ..parsed.header()
        };
        handle
            .submit(&record::build(parsed.payload(), &header), Vec::new())
            .unwrap();
        run_until_idle(&handle);
        handle.execute(OTHER_GROUP, large_log.index).unwrap();
        run_until_idle(&handle);
        // Discards the results, so that their queue does not fill up.
        take_results(&handle);
    }
    handle
        .receive_snapshot(OTHER_GROUP, announcement(&info), /* tag */ 3)
        .unwrap();
    expect_ok(&handle, 3);
    for (number, part) in parts.iter().enumerate() {
        handle
            .receive_part(OTHER_GROUP, number as u32, part, /* tag */ 4)
            .unwrap();
        expect_ok(&handle, 4);
    }
    handle
        .install_snapshot(
            OTHER_GROUP,
            info.index,
            info.term,
            /* conf override */ None,
            /* tag */ 5,
        )
        .unwrap();
    // Runs the first few steps of the installation.
    for _ in 0..5 {
        assert!(handle.step().unwrap());
    }
    // Entry 1 of `MAIN_GROUP` must be executed, and the engine must then become idle.
    handle.execute(MAIN_GROUP, 1).unwrap();
    let steps = (0..1000).take_while(|_| handle.step().unwrap()).count();
    assert!(steps < 1000, "the engine never becomes idle");
    assert_eq!(take_results(&handle).len(), 1);
    assert_eq!(
        handle.digest(OTHER_GROUP).unwrap(),
        leader.digest(OTHER_GROUP).unwrap()
    );
}

#[test]
fn executed_entries_of_several_groups_are_written_and_retried_together() {
    let name = disk_name("groups-at-once");
    let handle = open(memory_options(&name)).unwrap();
    // The in-memory disk under RocksDB, which can be told to fail.
    let store = memory_store(&name).unwrap();
    let groups = [MAIN_GROUP, OTHER_GROUP, 8];
    let all_applied = |index| groups.map(|group| handle.applied(group).unwrap()) == [index; 3];
    let mut logs = groups.map(|_| LogBuilder::default());
    for index in 1..=2 {
        for (group, log) in groups.into_iter().zip(&mut logs) {
            handle
                .submit(&record_of(group, log, index), Vec::new())
                .unwrap();
        }
        run_until_idle(&handle);
        for group in groups {
            assert!(handle.execute(group, index).unwrap());
        }
        // No write fails for index 1. For index 2, one write fails and is retried.
        store.fail_next_writes(index as u32 - 1);
        // `apply_deferred` is like `apply`, but does not wake the apply thread. The groups' queued
        // entries therefore accumulate, and go to RocksDB in one write.
        for group in groups {
            assert!(
                !handle
                    .apply_deferred(group, index, /* want_results */ false)
                    .unwrap()
            );
        }
        // For index 2 only: the step whose write fails reports no progress and applies nothing.
        for _ in 1..index {
            assert!(!handle.step().unwrap() && all_applied(index - 1));
        }
        assert!(handle.step().unwrap() && all_applied(index));
        for group in groups {
            let value = format!("value-{}", u64::from(group) * 100 + index);
            assert_eq!(value_in(&handle, group, index), Some(value.into_bytes()));
        }
    }
}
