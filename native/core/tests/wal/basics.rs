//! The WAL without faults: ordering, reads from memory and disk, segment rotation, truncation,
//! multiple groups and status.
//!
//! A *record* is an encoded log entry; those from `entries` have 160 bytes each. The WAL writes
//! records in *frames* of up to 1024 bytes, and caches the latest 2048 bytes in its *tail*.

use std::sync::Arc;

use eraft_core::record::{self, records, records_without_checksum_check};
use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::*;

use crate::support::wals::*;

fn indexes(bytes: &[u8]) -> Vec<u64> {
    records(bytes)
        .map(|record| record.unwrap().header().index)
        .collect()
}

#[test]
fn a_new_wal_is_empty_and_a_closed_one_is_recovered() {
    let fs = MemoryFileSystem::new();
    // Each open takes a new salt, which tells its frames from stale ones in a reused file.
    let (wal, groups) = open(&fs, /* salt */ 1).unwrap();
    assert_eq!(groups, []);
    let mut batch = entries(/* group */ 1, 1..=3, /* term */ 2);
    // The hard state of group 1.
    batch.hard_states = vec![(
        1,
        HardState {
            term: 2,
            vote: 3,
            commit: 2,
        },
    )];
    batch.confs = vec![(
        /* group */ 1,
        /* log index of the Raft configuration */ 1,
        b"three members".to_vec(),
    )];
    let seq = wal.submit(batch).unwrap();
    assert_eq!(wal.durable_seq(), seq - 1);
    run_until_idle(&wal);
    // `durable_votes_seq` covers only terms and votes, which can be written ahead of records.
    assert_eq!((wal.durable_seq(), wal.durable_votes_seq()), (seq, seq));
    wal.close().unwrap();
    assert_eq!(wal.submit(entries(1, 4..=4, 2)), Err(WalError::Closed));
    drop(wal);
    let (wal, groups) = open(&fs, 2).unwrap();
    let expected = GroupState {
        group: 1,
        hard_state: HardState {
            term: 2,
            vote: 3,
            commit: 2,
        },
        last_index: 3,
        // The first index and the term of each run of entries with the same term.
        term_runs: vec![(1, 2)],
        sizes: vec![160; 3],
        // `entries` gives each entry the timestamp `term * 1000 + index`, and two commands with the
        // revisions (sequential numbers) `index * 2` and `index * 2 + 1`.
        last_time: 2003,
        next_revision: 8,
        conf: Some((1, b"three members".to_vec())),
        ..GroupState::default()
    };
    assert_eq!(groups, [expected]);
    assert_eq!(
        indexes(
            &wal.read(
                /* group */ 1,
                /* from */ 1,
                /* to */ 3,
                usize::MAX
            )
            .unwrap()
        ),
        [1, 2, 3]
    );
}

#[test]
fn a_read_can_span_durable_and_queued_records() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    wal.submit(entries(1, 1..=30, 1)).unwrap();
    run_until_idle(&wal);
    wal.submit(entries(1, 31..=33, 1)).unwrap();
    let mut out = Vec::new();
    // `read_tail` reads only from memory, whereas `read` also reads from disk. The argument after
    // the index range is the maximum number of bytes to return.
    let first = wal.read_tail(
        /* group */ 1,
        /* from */ 20,
        /* to */ 33,
        usize::MAX,
        &mut out,
    );
    assert_eq!(first, TailRead::Missing, "entry 20 was evicted from memory");
    let expected: Vec<u64> = (20..=33).collect();
    assert_eq!(indexes(&wal.read(1, 20, 33, usize::MAX).unwrap()), expected);
    assert_eq!(indexes(&wal.read(1, 29, 33, 500).unwrap()), [29, 30, 31]);
}

#[test]
fn records_are_readable_before_they_are_durable_and_after_eviction() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    let mut out = Vec::new();
    for index in 1..=60 {
        wal.submit(entries(1, index..=index, 1)).unwrap();
        out.clear();
        let read = wal.read_tail(1, index, u64::MAX, usize::MAX, &mut out);
        assert_eq!(read, TailRead::Read { last: index });
        assert_eq!(indexes(&wal.read(1, 1, u64::MAX, 1).unwrap()), [1]);
        run_until_idle(&wal);
        assert!(wal.status().tail_bytes <= 2048);
    }
    assert_eq!(
        wal.read_tail(1, 1, 60, usize::MAX, &mut out),
        TailRead::Missing
    );
    assert_eq!(
        wal.read_tail(1, 61, 61, usize::MAX, &mut out),
        TailRead::Missing
    );
    assert_eq!(
        wal.read_tail(2, 1, 1, usize::MAX, &mut out),
        TailRead::Missing
    );
    let all: Vec<u64> = (1..=60).collect();
    assert_eq!(indexes(&wal.read(1, 1, 60, usize::MAX).unwrap()), all);
    assert_eq!(indexes(&wal.read(1, 7, 60, 500).unwrap()), [7, 8, 9]);
    assert_eq!(indexes(&wal.read(1, 7, 8, 500).unwrap()), [7, 8]);
    assert!(matches!(
        wal.read(1, 61, 61, 1),
        Err(WalError::OutOfRange { last_index: 60, .. })
    ));
    assert!(matches!(
        wal.read(9, 1, 1, 1),
        Err(WalError::OutOfRange { last_index: 0, .. })
    ));
    // `tail_chunks` reads from the tail without copying, and also returns the last index read. Only
    // two records fit into 400 bytes.
    let (chunks, last) = wal
        .tail_chunks(
            /* group */ 1, /* from */ 58, /* to */ 60, /* bytes_max */ 400,
        )
        .unwrap();
    assert_eq!(last, 59);
    let found: Vec<u64> = chunks
        .iter()
        .flat_map(|c| records_without_checksum_check(c).map(|r| r.unwrap().header().index))
        .collect();
    assert_eq!(found, [58, 59]);
}

#[test]
fn a_large_batch_takes_several_frames_but_one_sequence_number() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    run_until_idle(&wal);
    let before = wal.status().sync_count;
    let seq = wal.submit(entries(1, 1..=100, 1)).unwrap();
    step_until_durable(&wal, seq);
    let syncs = wal.status().sync_count - before;
    assert!(
        syncs >= 16,
        "100 records of 160 bytes need at least 16 frames of 1024 bytes: {syncs}"
    );
    assert_eq!(
        wal.read(1, 1, 100, usize::MAX).unwrap(),
        entries(1, 1..=100, 1).records
    );
    // Several small submissions share one frame.
    let before = wal.status().sync_count;
    let seqs: Vec<u64> = (101..=106)
        .map(|index| wal.submit(entries(1, index..=index, 1)).unwrap())
        .collect();
    step_until_durable(&wal, seqs[5]);
    assert_eq!(wal.status().sync_count - before, 1);
}

#[test]
fn later_records_replace_a_suffix() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    // A reference copy of what the WAL should contain.
    let mut model = Model::default();
    for batch in [
        entries(1, 1..=30, 1),
        entries(1, 20..=22, 2),
        entries(1, 22..=40, 3),
    ] {
        model.apply(&batch);
        wal.submit(batch).unwrap(); // The second batch replaces records that are still queued.
    }
    run_until_idle(&wal);
    let batch = entries(1, 10..=12, 4); // This batch replaces records that are on disk.
    model.apply(&batch);
    wal.submit(batch).unwrap();
    assert!(matches!(
        wal.read(1, 13, 13, 1),
        Err(WalError::OutOfRange { last_index: 12, .. })
    ));
    run_until_idle(&wal);
    drop(wal);
    let (wal, groups) = open(&fs, 2).unwrap();
    model.matches(&wal, &groups).unwrap();
    assert_eq!(groups[0].term_runs, [(1, 1), (10, 4)]);
}

#[test]
fn a_segment_is_deleted_only_when_no_group_needs_it() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    let mut model = Model::default();
    for index in 1..=200 {
        for batch in [entries(1, index..=index, 1), entries(2, index..=index, 1)] {
            model.apply(&batch);
            wal.submit(batch).unwrap();
        }
        run_until_idle(&wal);
    }
    let full = wal.status();
    assert!(full.segments > 8);
    wal.compact(/* group */ 1, /* up to index */ 150);
    run_until_idle(&wal);
    assert_eq!(
        wal.status().segments,
        full.segments,
        "group 2 still needs every segment"
    );
    wal.compact(2, 100);
    run_until_idle(&wal);
    let status = wal.status();
    assert!(status.segments < full.segments && status.bytes < full.bytes);
    let first = status.groups[1].first_index;
    assert!(first > 1 && first <= 101, "{first}");
    assert!(matches!(
        wal.read(2, 1, 1, 1),
        Err(WalError::Compacted { .. })
    ));
    assert_eq!(
        wal.read(2, first, 200, usize::MAX).unwrap(),
        entries(2, first..=200, 1).records
    );
    assert!(matches!(
        wal.submit(entries(1, first - 1..=first, 1)),
        Err(WalError::InvalidBatch { .. })
    ));
    drop(wal);
    let (wal, groups) = open(&fs, 2).unwrap();
    model.matches(&wal, &groups).unwrap();
    assert_eq!(groups[1].compacted_index + 1, first);
    assert_eq!(groups[1].compacted_term, 1);
    // All segments but the last can be deleted, and an idle group's vote survives that.
    wal.submit(hard_state(
        /* group */ 2, /* term */ 7, /* vote */ 3, /* commit */ 200,
    ))
    .unwrap();
    run_until_idle(&wal);
    for index in 201..=400 {
        wal.submit(entries(1, index..=index, 1)).unwrap();
        wal.compact(1, index - 1);
        wal.compact(2, 200);
        run_until_idle(&wal);
        assert!(wal.status().segments <= 3 && files(&fs).len() <= 4);
    }
    drop(wal);
    let (_, groups) = open(&fs, 3).unwrap();
    assert_eq!(
        groups[1].hard_state,
        HardState {
            term: 7,
            vote: 3,
            commit: 200
        }
    );
    assert_eq!(
        (groups[1].compacted_index, groups[1].compacted_term),
        (200, 1)
    );
    assert_eq!((groups[1].last_index, groups[1].next_revision), (200, 402));
}

#[test]
fn an_invalid_batch_is_rejected_entirely() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    wal.submit(entries(1, 1..=5, 3)).unwrap();
    wal.submit(hard_state(1, 3, 2, 4)).unwrap();
    run_until_idle(&wal);
    let gap = [
        entry(
            /* group */ 1, /* index */ 6, /* term */ 3, /* payload_bytes */ 8,
        ),
        entry(1, 8, 3, 8),
    ]
    .concat();
    let mut truncated = entry(1, 6, 3, 8);
    truncated.pop();
    let with_hard_states = |first: Batch, second: Batch| Batch {
        hard_states: second.hard_states,
        ..first
    };
    let invalid = [
        entries(1, 7..=7, 3), // A gap after the log.
        entries(2, 2..=2, 1), // A new group that skips index 1.
        entries(1, 0..=0, 3), // Index 0.
        entries(1, 6..=6, 2), // A decreasing term.
        Batch {
            records: gap,
            ..Batch::default()
        },
        Batch {
            records: truncated,
            ..Batch::default()
        },
        Batch {
            // Larger than half a segment.
            records: entry(1, 6, 3, 5000),
            ..Batch::default()
        },
        // A decreasing term, a changed vote, and a commit index beyond the log.
        hard_state(1, 2, 2, 4),
        hard_state(1, 3, 1, 4),
        with_hard_states(entries(1, 6..=6, 3), hard_state(1, 3, 2, 7)),
        Batch {
            // Too large: all groups' metadata together may take only an eighth of a segment.
            confs: vec![(1, 1, vec![0; 1024])],
            ..Batch::default()
        },
    ];
    for (case, batch) in invalid.into_iter().enumerate() {
        let outcome = wal.submit(batch);
        assert!(
            matches!(outcome, Err(WalError::InvalidBatch { .. })),
            "{case}: {outcome:?}"
        );
    }
    assert!(!wal.step(), "nothing was queued");
    let seq = wal.submit(Batch::default()).unwrap();
    assert_eq!(
        seq,
        wal.durable_seq(),
        "an empty batch returns the previous sequence number"
    );
    assert_eq!(
        wal.submit(with_hard_states(
            entries(1, 6..=6, 3),
            hard_state(1, 3, 2, 6)
        )),
        Ok(seq + 1)
    );
}

#[test]
fn invalid_options_are_rejected() {
    let fs = MemoryFileSystem::new();
    // Segments that are empty, not a multiple of 4 KiB or too large, and frames that are empty.
    for (segment_bytes, frame_bytes_max) in [(0, 1), (5000, 1), (2 << 30, 1), (8192, 0)] {
        let options = WalOptions {
            segment_bytes,
            frame_bytes_max,
            ..options(1)
        };
        assert!(matches!(
            open_with(&fs, options),
            Err(WalError::InvalidOptions { .. })
        ));
    }
    assert!(fs.operation_count() == 0, "the disk was not accessed");
}

#[test]
fn the_segment_size_can_change_between_restarts() {
    let fs = MemoryFileSystem::new();
    let mut model = Model::default();
    for (run, segment_bytes) in [8192, 4096, 16384, 8192].into_iter().enumerate() {
        let options = WalOptions {
            segment_bytes,
            ..options(run as u64)
        };
        let (wal, groups) = open_with(&fs, options).unwrap();
        model.matches(&wal, &groups).unwrap();
        let first = model.last(1) + 1;
        let batch = entries(1, first..=first + 90, 1);
        model.apply(&batch);
        wal.submit(batch).unwrap();
        run_until_idle(&wal);
    }
    let (wal, groups) = open(&fs, 9).unwrap();
    model.matches(&wal, &groups).unwrap();
}

#[test]
fn records_of_the_maximum_size_are_written_and_recovered() {
    let fs = MemoryFileSystem::new();
    let options = WalOptions {
        segment_bytes: 16 << 20,
        frame_bytes_max: 1 << 20,
        ..options(1)
    };
    let (wal, _) = open_with(&fs, options.clone()).unwrap();
    let mut records = Vec::new();
    for index in 1..=5 {
        records.extend(entry(1, index, 1, record::RECORD_PAYLOAD_BYTES_MAX));
    }
    let seq = wal
        .submit(Batch {
            records: records.clone(),
            ..Batch::default()
        })
        .unwrap();
    step_until_durable(&wal, seq);
    drop(wal);
    let (wal, _) = open_with(&fs, options).unwrap();
    assert!(wal.read(1, 1, 5, usize::MAX).unwrap() == records);
}

/// The sync mark is an empty frame that the WAL appends when it becomes idle. It proves to
/// recovery that the previous frame was synced.
#[test]
fn an_idle_wal_writes_its_sync_mark_only_once() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    wal.submit(entries(1, 1..=1, 1)).unwrap();
    run_until_idle(&wal);
    let syncs = wal.status().sync_count;
    assert!(!wal.step() && !wal.step());
    assert_eq!(wal.status().sync_count, syncs);
    // The histogram of sync durations counts every sync, and no sync is in progress.
    assert_eq!(wal.status().sync_buckets.iter().sum::<u64>(), syncs);
    assert_eq!(wal.status().sync_pending_micros, 0);
    assert_eq!(wal.status().queued_bytes, 0);
    let _: Arc<dyn Send> = Arc::new(wal); // Checks at compile time that `Wal` is thread-safe.
}
