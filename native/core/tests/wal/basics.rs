//! Tests the WAL without faults: durability, reads, suffix replacement, segment deletion and
//! validation.
//!
//! By default, a test entry has term 1 and takes 160 bytes (`ENTRY_BYTES`). A frame is limited to
//! about 1 KiB (6 or 7 entries), a segment to 8 KiB, and the tail to 2 KiB (12 entries).

use std::ops::RangeInclusive;

use eraft_core::record::{self, RECORD_PAYLOAD_BYTES_MAX};
use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::*;

use crate::support::wals::*;

// Byte limits for reads.
const JUST_UNDER_THREE_ENTRIES: usize = 3 * ENTRY_BYTES - 1;
const JUST_UNDER_FOUR_ENTRIES: usize = 4 * ENTRY_BYTES - 1;

fn indexes_of(encoded_entries: &[u8]) -> Vec<u64> {
    let entries = record::records(encoded_entries);
    entries.map(|entry| entry.unwrap().header().index).collect()
}

/// Returns the indexes of the entries that a read of `GROUP_1` returns.
fn read_with_limit(wal: &Wal, indexes: RangeInclusive<u64>, bytes_max: usize) -> Vec<u64> {
    let (from, to) = indexes.into_inner();
    indexes_of(&wal.read(GROUP_1, from, to, bytes_max).unwrap())
}

/// Reads only from the tail. Returns the last index read, or `None` if the tail lacks `from`.
fn read_tail_from(wal: &Wal, group: u32, from: u64) -> Option<u64> {
    wal.tail_chunks(group, from, u64::MAX, NO_BYTE_LIMIT)
        .map(|(_, last_index)| last_index)
}

fn wal_with_60_entries() -> TestWal {
    let wal = TestWal::new();
    for index in 1..=60 {
        wal.submit_and_run_until_idle(entry(GROUP_1, index));
    }
    wal
}

#[test]
fn a_new_wal_is_empty() {
    assert_eq!(TestWal::new().recovered_groups, []);
}

#[test]
fn a_closed_wal_rejects_submissions() {
    let wal = TestWal::new();
    wal.close().unwrap();
    assert_eq!(wal.try_submit(entry(GROUP_1, 1)), Err(WalError::Closed));
}

#[test]
fn a_batch_becomes_durable_and_is_recovered() {
    let wal = TestWal::new();
    let log = entries(GROUP_1, 1..=3).term(2);
    let vote = hard_state(GROUP_1).term(2).vote_for(3).commit(2);
    let members = configuration(GROUP_1, b"three members");

    let seq = wal.submit(log.and(vote).and(members.clone()));
    assert_eq!(wal.durable_seq(), seq - 1);
    wal.run_until_idle();
    assert_eq!(wal.durable_seq(), seq);
    // The WAL reports votes separately, because it can write them ahead of queued entries.
    assert!(wal.is_vote_durable(seq));

    let wal = wal.close_and_reopen();
    let entry_sizes = vec![ENTRY_BYTES as u32; 3];
    let expected = GroupState {
        group: GROUP_1,
        hard_state: vote.hard_state,
        last_index: 3,
        // A term run is a sequence of consecutive entries with the same term.
        term_runs: vec![term(2).starting_at_index(1)],
        sizes: entry_sizes,
        // Each entry carries a timestamp, and advances the store's revision (as in etcd).
        last_time: log.last_position().time,
        next_revision: log.last_position().next_revision,
        conf: Some(members.index_and_bytes()),
        ..GroupState::default()
    };
    assert_eq!(wal.recovered_groups, [expected]);
    wal.assert_contains(log);
}

#[test]
fn a_read_can_span_durable_and_queued_entries() {
    let wal = TestWal::new();
    wal.submit_and_run_until_idle(entries(GROUP_1, 1..=30));
    wal.submit(entries(GROUP_1, 31..=33));

    // Entry 20 is only on disk, and entries 31 to 33 are only in memory.
    assert_eq!(read_tail_from(&wal, GROUP_1, 20), None);
    wal.assert_contains(entries(GROUP_1, 20..=33));
    assert_eq!(
        read_with_limit(&wal, 29..=33, JUST_UNDER_FOUR_ENTRIES),
        [29, 30, 31]
    );
}

#[test]
fn entries_are_readable_before_they_are_durable_and_after_eviction() {
    let wal = TestWal::new();
    for index in 1..=60 {
        wal.submit(entry(GROUP_1, index));
        assert_eq!(read_tail_from(&wal, GROUP_1, index), Some(index));
        // A read returns its first entry even if that exceeds the byte limit.
        assert_eq!(read_with_limit(&wal, 1..=u64::MAX, /* bytes_max */ 1), [1]);
        wal.run_until_idle();
        assert!(wal.status().tail_bytes <= TAIL_BYTES);
    }
    assert_eq!(read_tail_from(&wal, GROUP_1, 1), None);
    wal.assert_contains(entries(GROUP_1, 1..=60));
}

#[test]
fn the_tail_counts_the_overhead_of_small_batches() {
    let (batched, unbatched) = (TestWal::new(), TestWal::new());
    batched.submit(entries(GROUP_1, 1..=4));
    for index in 1..=4 {
        unbatched.submit(entry(GROUP_1, index));
    }
    assert!(unbatched.status().tail_bytes > batched.status().tail_bytes);
}

#[test]
fn a_read_ends_at_its_byte_limit_or_its_last_index() {
    let wal = wal_with_60_entries();
    assert_eq!(
        read_with_limit(&wal, 7..=60, JUST_UNDER_FOUR_ENTRIES),
        [7, 8, 9]
    );
    assert_eq!(
        read_with_limit(&wal, 7..=8, JUST_UNDER_FOUR_ENTRIES),
        [7, 8]
    );
}

#[test]
fn a_zero_copy_read_of_the_tail_ends_at_its_byte_limit() {
    let wal = wal_with_60_entries();
    let (from, to) = (58, 60);

    let (buffers, last_index) = wal
        .tail_chunks(GROUP_1, from, to, JUST_UNDER_THREE_ENTRIES)
        .unwrap();

    assert_eq!(last_index, 59);
    let indexes: Vec<u64> = buffers.iter().flat_map(|bytes| indexes_of(bytes)).collect();
    assert_eq!(indexes, [58, 59]);
}

#[test]
fn a_read_beyond_the_log_or_of_an_unknown_group_fails() {
    let wal = wal_with_60_entries();
    let log_ends_at = |group, last_index| Err(WalError::OutOfRange { group, last_index });
    assert_eq!(wal.read_entries(GROUP_1, 61..=61), log_ends_at(GROUP_1, 60));
    assert_eq!(wal.read_entries(GROUP_2, 1..=1), log_ends_at(GROUP_2, 0));
    assert_eq!(read_tail_from(&wal, GROUP_1, 61), None);
    assert_eq!(read_tail_from(&wal, GROUP_2, 1), None);
}

#[test]
fn a_large_batch_takes_several_frames_and_small_batches_share_one() {
    let wal = TestWal::new();
    wal.run_until_idle(); // Finishes any work left from opening the WAL, before counting syncs.
    let count_frames_until_durable = |seq| {
        let syncs_before = wal.status().sync_count;
        wal.run_until_durable(seq);
        (wal.status().sync_count - syncs_before) as usize
    };

    let large = entries(GROUP_1, 1..=100);
    let frames = count_frames_until_durable(wal.submit(large));
    assert!(frames * FRAME_BYTES_MAX >= 100 * ENTRY_BYTES, "{frames}");
    wal.assert_contains(large);

    for index in 101..=105 {
        wal.submit(entry(GROUP_1, index));
    }
    let last_seq = wal.submit(entry(GROUP_1, 106));
    assert_eq!(count_frames_until_durable(last_seq), 1);
}

#[test]
fn later_entries_replace_a_queued_or_durable_suffix() {
    let wal = TestWal::new();
    let mut expected = WalModel::default(); // An in-memory model of the WAL's contents.
    let mut submit = |entries: Entries| {
        expected.apply(entries);
        wal.submit(entries);
    };
    submit(entries(GROUP_1, 1..=30).term(1));
    submit(entries(GROUP_1, 20..=22).term(2));
    submit(entries(GROUP_1, 22..=40).term(3));
    wal.run_until_idle();
    submit(entries(GROUP_1, 10..=12).term(4));

    let read_of_removed = wal.read_entries(GROUP_1, 13..=13);
    assert!(matches!(
        read_of_removed,
        Err(WalError::OutOfRange { last_index: 12, .. })
    ));
    wal.run_until_idle();
    let wal = wal.kill_and_reopen();
    wal.compare_recovered_state_with(&expected).unwrap();
    let terms = [term(1).starting_at_index(1), term(4).starting_at_index(10)];
    assert_eq!(wal.recovered(GROUP_1).term_runs, terms);
}

/// Returns a WAL in which groups 1 and 2 have 200 entries each, and a model of its contents.
fn wal_with_interleaved_groups() -> (TestWal, WalModel) {
    let wal = TestWal::new();
    let mut model = WalModel::default();
    for index in 1..=200 {
        for group in [GROUP_1, GROUP_2] {
            model.apply(entry(group, index));
            wal.submit(entry(group, index));
        }
        wal.run_until_idle();
    }
    (wal, model)
}

#[test]
fn a_segment_is_deleted_only_when_no_group_needs_it() {
    let (wal, model) = wal_with_interleaved_groups();
    let before = wal.status();
    assert!(before.segments > 8);

    wal.compact_through(GROUP_1, 150);
    wal.run_until_idle();
    assert_eq!(wal.status().segments, before.segments);

    wal.compact_through(GROUP_2, 100);
    wal.run_until_idle();
    assert!(wal.status().segments < before.segments && wal.status().bytes < before.bytes);

    // Only whole segments are deleted, so some compacted entries may remain.
    let first = wal.group(GROUP_2).unwrap().first_index;
    assert!((2..=101).contains(&first), "{first}");
    wal.assert_contains(entries(GROUP_2, first..=200));
    let read_of_deleted = wal.read_entries(GROUP_2, 1..=1);
    assert!(matches!(read_of_deleted, Err(WalError::Compacted { .. })));
    // The two groups' entries share segments, so entry `first - 1` of group 1 is deleted too, and
    // can no longer be replaced.
    let overwrite_of_deleted = wal.try_submit(entries(GROUP_1, first - 1..=first));
    assert!(matches!(
        overwrite_of_deleted,
        Err(WalError::InvalidBatch { .. })
    ));

    let wal = wal.kill_and_reopen();
    wal.compare_recovered_state_with(&model).unwrap();
    assert_eq!(wal.recovered(GROUP_2).compacted_index, first - 1);
    assert_eq!(wal.recovered(GROUP_2).compacted_term, 1);
}

#[test]
fn an_idle_group_keeps_its_state_when_all_of_its_segments_are_deleted() {
    let (wal, _) = wal_with_interleaved_groups();
    // After this restart, the WAL knows group 2's log only from recovery.
    let wal = wal.kill_and_reopen();
    let vote = hard_state(GROUP_2).term(7).vote_for(3).commit(200);
    wal.submit_and_run_until_idle(vote);

    // Group 2 stays idle while group 1 fills several segments. The old ones keep being deleted.
    for index in 201..=400 {
        wal.submit(entry(GROUP_1, index));
        wal.compact_through(GROUP_1, index - 1);
        wal.compact_through(GROUP_2, 200);
        wal.run_until_idle();
        // The WAL had more than 8 segments, and now stays at a small number.
        assert!(wal.status().segments <= 3);
        let files_including_preallocated = wal_files(&wal.disk).len();
        assert!(files_including_preallocated <= 4);
    }

    let wal = wal.kill_and_reopen();
    wal.assert_recovered_hard_state(vote);
    let idle = wal.recovered(GROUP_2);
    let last = entry(GROUP_2, 200).last_position();
    assert_eq!(
        (idle.compacted_index, idle.compacted_term),
        (last.index, last.term)
    );
    assert_eq!(
        (idle.last_index, idle.next_revision),
        (last.index, last.next_revision)
    );
}

#[test]
fn an_invalid_batch_is_rejected_entirely() {
    let wal = TestWal::new();
    let current_hard_state = hard_state(GROUP_1).term(3).vote_for(2).commit(4);
    wal.submit(entries(GROUP_1, 1..=5).term(3));
    let seq = wal.submit_and_run_until_idle(current_hard_state);
    let entry_6 = entry(GROUP_1, 6).term(3);
    let mut truncated = entry_6.encode();
    truncated.pop();

    let invalid_batches: [(&str, Batch); 11] = [
        ("gap after the log", entry(GROUP_1, 7).term(3).into()),
        ("gap in the batch", entry_6.and(entry(GROUP_1, 8).term(3))),
        ("new group without index 1", entry(GROUP_2, 2).into()),
        ("index 0", entry(GROUP_1, 0).term(3).into()),
        ("entry of an older term", entry_6.term(2).into()),
        ("truncated entry", batch_of_encoded_entries(truncated)),
        (
            "entry over half a segment",
            entry_6.payload_bytes(SEGMENT_BYTES as usize / 2 + 1).into(),
        ),
        ("older term", current_hard_state.term(2).into()),
        (
            "second vote in a term",
            current_hard_state.vote_for(1).into(),
        ),
        (
            "commit index beyond the log",
            entry_6.and(current_hard_state.commit(7)),
        ),
        (
            "configuration that, with its headers, exceeds an eighth of a segment",
            configuration(GROUP_1, &[0; SEGMENT_BYTES as usize / 8]).into(),
        ),
    ];
    for (case, batch) in invalid_batches {
        let outcome = wal.try_submit(batch);
        assert!(
            matches!(outcome, Err(WalError::InvalidBatch { .. })),
            "{case}: {outcome:?}"
        );
    }

    wal.assert_idle();
    // Neither a rejected nor an empty batch uses up a sequence number. An empty batch returns the
    // number of the previous submission.
    assert_eq!(wal.submit(Batch::default()), wal.durable_seq());
    assert_eq!(
        wal.submit(entry_6.and(current_hard_state.commit(6))),
        seq + 1
    );
}

#[test]
fn invalid_options_are_rejected_without_accessing_the_disk() {
    let disk = MemoryFileSystem::new();
    let empty_frames = WalOptions {
        frame_bytes_max: 0,
        ..default_options()
    };
    for (case, options) in [
        ("empty segments", options_with_segment_bytes(0)),
        ("not a multiple of 4 KiB", options_with_segment_bytes(5000)),
        ("segments over 1 GiB", options_with_segment_bytes(2 << 30)),
        ("empty frames", empty_frames),
    ] {
        let outcome = TestWal::open(&disk, options);
        assert!(
            matches!(outcome, Err(WalError::InvalidOptions { .. })),
            "{case}"
        );
    }
    assert_eq!(disk.operation_count(), 0);
}

#[test]
fn the_segment_size_can_change_between_restarts() {
    let disk = MemoryFileSystem::new();
    let mut expected = WalModel::default();
    for segment_bytes in [8192, 4096, 16384, 8192] {
        let wal = TestWal::open(&disk, options_with_segment_bytes(segment_bytes)).unwrap();
        wal.compare_recovered_state_with(&expected).unwrap();
        let first = expected.last_index(GROUP_1) + 1;
        let new_entries = entries(GROUP_1, first..=first + 90);
        expected.apply(new_entries);
        wal.submit_and_run_until_idle(new_entries);
    }
    let wal = TestWal::open(&disk, default_options()).unwrap();
    wal.compare_recovered_state_with(&expected).unwrap();
}

#[test]
fn entries_of_the_maximum_size_are_written_and_recovered() {
    // An entry may exceed the frame limit, but not half a segment. 21 MiB is enough for any entry.
    let wal = TestWal::with_options(WalOptions {
        frame_bytes_max: 1 << 20,
        ..options_with_segment_bytes(21 << 20)
    });
    let largest = entries(GROUP_1, 1..=5)
        .payload_bytes(RECORD_PAYLOAD_BYTES_MAX)
        .encode();

    wal.write_durably(batch_of_encoded_entries(largest.clone()));

    // `assert_eq!` would print megabytes on a failure.
    assert!(wal.kill_and_reopen().read_entries(GROUP_1, 1..=5) == Ok(largest));
}

#[test]
fn an_idle_wal_stops_syncing_and_reports_nothing_pending() {
    let wal = TestWal::new();
    wal.submit_and_run_until_idle(entry(GROUP_1, 1));
    let syncs = wal.status().sync_count;

    // `assert_idle` lets the WAL look for work. The second call shows that looking created none.
    for _ in 0..2 {
        wal.assert_idle();
    }

    let status = wal.status();
    assert_eq!(status.sync_count, syncs);
    let sync_latency_histogram = status.sync_buckets;
    assert_eq!(sync_latency_histogram.iter().sum::<u64>(), syncs);
    let age_of_running_sync = wal.progress().sync_pending_micros;
    assert_eq!((age_of_running_sync, wal.progress().queued_bytes), (0, 0));
}

#[test]
fn a_wal_can_be_shared_between_threads() {
    fn assert_send_and_sync<T: Send + Sync>() {}
    assert_send_and_sync::<Wal>();
}
