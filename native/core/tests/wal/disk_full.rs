//! On a full disk the WAL does not fail: writes wait, reads continue, and writing resumes when
//! space is free.
//!
//! The WAL is driven by hand: `step` does one unit of its background work, and returns false if
//! there is none. A *record* is an encoded log entry; those from `entries` have 160 bytes each.

use std::path::Path;
use std::sync::Arc;

use eraft_core::sys::{Fault, MemoryFileSystem};
use eraft_core::wal::*;

use crate::support::deferred_free_fs::DeferredFreeFs;
use crate::support::wal_driver::{Action, WalDriver};
use crate::support::wals::*;

#[test]
fn writes_wait_until_space_returns() {
    let fs = MemoryFileSystem::new();
    // Each open takes a new salt, which tells its writes from stale ones in a reused file.
    let (wal, _) = open(&fs, /* salt */ 1).unwrap();
    run_until_idle(&wal);
    // The disk is now full. Only the space inside the existing segment files is left.
    fs.set_capacity(Some(fs.used_bytes()));
    // A reference copy of what the WAL should contain.
    let mut model = Model::default();
    let mut seq = 0;
    for index in 1..=200 {
        let batch = entries(/* group */ 1, index..=index, /* term */ 1);
        model.apply(&batch);
        seq = wal.submit(batch).unwrap();
        run_until_idle(&wal);
    }
    // The segments that were already allocated had room for some of the records, but not for all.
    let status = wal.status();
    assert!(
        status.disk_full && wal.durable_seq() > 30 && wal.durable_seq() < seq,
        "{status:?}"
    );
    assert_eq!(wal.failure(), None);
    assert!(!wal.step(), "a blocked WAL is idle and does not spin");
    assert_eq!(
        wal.read(
            /* group */ 1,
            /* from */ 1,
            /* to */ 200,
            usize::MAX
        )
        .unwrap()
        .len(),
        160 * 200,
        "queued records are readable too"
    );
    // `read_tail` reads only from memory.
    let mut out = Vec::new();
    assert!(matches!(
        wal.read_tail(
            /* group */ 1, /* from */ 200, /* to */ 200, /* bytes_max */ 1,
            &mut out
        ),
        TailRead::Read { .. }
    ));
    fs.set_capacity(None);
    step_until_durable(&wal, seq);
    assert!(!wal.status().disk_full);
    drop(wal);
    // `crash` returns the disk as a power loss would leave it.
    let (wal, groups) = open(&fs.crash(/* seed */ 1), 2).unwrap();
    model.matches(&wal, &groups).unwrap();
}

/// The WAL itself fills the disk. `compact` truncates the start of the log, and must free the old
/// segments without creating a new file.
#[test]
fn truncation_frees_space_on_a_full_disk() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    run_until_idle(&wal);
    fs.set_capacity(Some(5 * SEGMENT_BYTES));
    let mut index = 0;
    for _ in 0..20 {
        while !wal.status().disk_full || wal.status().queued_bytes == 0 {
            index += 1;
            // A checkpoint (the state of all groups) must be written before old segments can be
            // deleted, so the WAL reserves space for one. Without the reserve, these small records
            // would fill the disk until no checkpoint fits.
            let records = entry(
                /* group */ 1, index, /* term */ 1, /* payload_bytes */ 8,
            );
            wal.submit(Batch {
                records,
                ..Batch::default()
            })
            .unwrap();
            run_until_idle(&wal);
        }
        // Each submission is one entry, so a WAL sequence number is also a log index here.
        assert!(wal.durable_seq() < index);
        wal.compact(1, wal.durable_seq());
        run_until_idle(&wal);
        assert_eq!(wal.durable_seq(), index, "all queued records are written");
    }
    drop(wal);
    let (_, groups) = open(&fs.crash(1), 2).unwrap();
    assert_eq!(groups[0].last_index, index);
}

/// Deleted segments are normally freed in chunks. On a full disk, their remaining space is freed at
/// once.
#[test]
fn deleted_segments_are_freed_immediately_when_the_disk_is_full() {
    const SEGMENT: u64 = 2 << 20;
    const SEGMENTS: u64 = 6;
    // On this disk, a deleted file keeps its space while it is open.
    let fs = DeferredFreeFs::new(SEGMENTS * SEGMENT + 4096);
    let options = WalOptions {
        segment_bytes: SEGMENT,
        frame_bytes_max: 64 * 1024,
        ..options(1)
    };
    let (wal, _) = Wal::open(
        Arc::new(fs.clone()),
        Path::new(DIR),
        options,
        /* callback for durable writes and errors */ Arc::new(|| {}),
    )
    .unwrap();
    run_until_idle(&wal);
    let mut index = 0;
    let mut submit = |count: u64| {
        for _ in 0..count {
            index += 1;
            let records = entry(1, index, 1, 30_000);
            let batch = Batch {
                records,
                ..Batch::default()
            };
            wal.submit(batch).unwrap();
        }
        index
    };
    while !wal.status().disk_full {
        submit(10);
        run_until_idle(&wal);
    }
    // Makes all but the newest segment obsolete. Two are kept for reuse. The others are deleted,
    // but their space, `unlinked_bytes`, is not freed while the WAL has them open.
    wal.compact(1, wal.durable_seq());
    while fs.unlinked_bytes() < 2 * SEGMENT {
        assert!(wal.step());
    }
    // Writes more than the recycled segments and the free space can hold, before the deleted ones
    // are freed.
    let last = submit(4 * SEGMENT / 30_000);
    let seq = wal.submit(entries(1, last + 1..=last + 1, 1)).unwrap();
    step_until_durable(&wal, seq);
    assert_eq!((fs.unlinked_bytes(), wal.status().disk_full), (0, false));
}

#[test]
fn a_wal_opens_on_a_full_disk() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    wal.submit(entries(1, 1..=30, 1)).unwrap();
    run_until_idle(&wal);
    drop(wal);
    fs.set_capacity(Some(fs.used_bytes()));
    for salt in 2..6 {
        // The first open (salt 2) starts its segment in a preallocated file. Later opens find no
        // such file, and so report a full disk.
        let (wal, groups) = open(&fs, salt).unwrap();
        assert_eq!(groups[0].last_index, 30);
        run_until_idle(&wal);
        assert!(wal.status().disk_full || salt == 2, "{salt}");
        assert_eq!(
            wal.read(1, 1, 30, usize::MAX).unwrap(),
            entries(1, 1..=30, 1).records
        );
    }
    let (wal, _) = open(&fs, 9).unwrap();
    let seq = wal.submit(entries(1, 31..=31, 1)).unwrap();
    assert!(!wal.step());
    fs.set_capacity(None);
    step_until_durable(&wal, seq);
    drop(wal);
    let (_, groups) = open(&fs.crash(4), 10).unwrap();
    assert_eq!(groups[0].last_index, 31);
}

/// In a steady state the WAL recycles its segments.
#[test]
fn a_log_truncated_as_fast_as_it_grows_needs_no_new_file() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    let retained_entries = 2 * SEGMENT_BYTES / 160;
    for index in 1..=2000 {
        let seq = wal.submit(entries(1, index..=index, 1)).unwrap();
        run_until_idle(&wal);
        if index == 500 {
            fs.set_capacity(Some(fs.used_bytes()));
        }
        assert_eq!((wal.durable_seq(), wal.status().disk_full), (seq, false));
        wal.compact(1, index.saturating_sub(retained_entries));
    }
}

#[test]
fn closing_with_queued_writes_on_a_full_disk_returns_an_error() {
    let fs = MemoryFileSystem::new();
    for threads in [false, true] {
        let (wal, _) = open_with(
            &fs,
            WalOptions {
                threads,
                ..options(1)
            },
        )
        .unwrap();
        fs.set_capacity(Some(fs.used_bytes()));
        let first = wal
            .status()
            .groups
            .first()
            .map_or(0, |group| group.last_index)
            + 1;
        wal.submit(entries(1, first..=first + 400, 1)).unwrap();
        assert!(wal.close().unwrap_err().is_resource_exhausted());
        fs.set_capacity(None);
    }
}

/// Injects ENOSPC into each operation in turn. The WAL may fail only if that operation is a sync or
/// part of startup.
#[test]
fn enospc_at_any_operation_fails_the_wal_only_in_a_sync_or_at_startup() {
    let actions: Vec<Action> = (0..40)
        .flat_map(|_| {
            [
                Action::Append {
                    group: 1,
                    count: 3,
                    bytes: 200,
                },
                Action::RunUntilIdle,
            ]
        })
        .collect();
    let fault_free = MemoryFileSystem::new();
    // The driver performs actions on a WAL, and checks each recovery against a model. This first
    // run only counts the file system operations.
    let mut driver = WalDriver::new(fault_free.clone());
    driver.open().unwrap();
    actions
        .iter()
        .for_each(|action| driver.perform(action).unwrap());
    let mut disk_full_reports = 0;
    for operation in 1..=fault_free.operation_count() {
        let fs = MemoryFileSystem::new();
        fs.fail_at(operation, Fault::Full);
        let mut driver = WalDriver::new(fs.clone());
        let outcome = driver.open().and_then(|()| {
            actions.iter().try_for_each(|action| {
                driver.perform(action)?;
                disk_full_reports += usize::from(driver.wal.as_ref().unwrap().status().disk_full);
                Ok(())
            })
        });
        if let Err(error) = outcome {
            let sync_failed =
                matches!(error, WalError::Io { operation, .. } if operation == "sync");
            let opened = driver.wal.is_some();
            assert!(
                sync_failed || !opened && error.is_resource_exhausted(),
                "operation {operation}: {error}"
            );
        }
        driver.restart(fs.crash(operation)).unwrap();
    }
    assert!(
        disk_full_reports > 0,
        "some of the faults hit segment preallocation"
    );
}

/// Each chunk of 1 MiB is a separate step, so that writes can run between the chunks.
#[test]
fn large_segments_are_preallocated_and_freed_in_chunks() {
    const CHUNKS: usize = 4;
    let fs = MemoryFileSystem::new();
    let large_segment_options = |salt| WalOptions {
        segment_bytes: (CHUNKS as u64) << 20,
        frame_bytes_max: 1 << 20,
        ..options(salt)
    };
    let (wal, _) = open_with(&fs, large_segment_options(1)).unwrap();
    let mut index = 0;
    // Writes until the WAL creates another file. Returns the last index, and the number of
    // background steps that followed the last write.
    let mut rotate = |wal: &Wal| {
        let before = fs.paths().len();
        let mut steps = 0;
        while fs.paths().len() == before {
            index += 1;
            let records = entry(1, index, 1, 400_000);
            let seq = wal.submit(Batch {
                records,
                ..Batch::default()
            });
            step_until_durable(wal, seq.unwrap());
            steps = (0..).take_while(|_| wal.step()).count();
        }
        (index, steps)
    };
    run_until_idle(&wal);
    for _ in 0..4 {
        let (_, steps) = rotate(&wal);
        assert!(
            steps >= CHUNKS,
            "preallocating a segment took {steps} steps"
        );
    }
    let (last, _) = rotate(&wal);
    let files = fs.paths().len();
    wal.compact(1, last - 1);
    let steps = (0..).take_while(|_| wal.step()).count();
    let removed = files - fs.paths().len();
    assert!(removed >= 2, "{removed} removed");
    assert!(
        steps >= removed * CHUNKS,
        "{removed} files took {steps} steps"
    );
    drop(wal);
    let (wal, _) = open_with(&fs.crash(1), large_segment_options(2)).unwrap();
    assert_eq!(
        wal.read(1, last, last, usize::MAX).unwrap(),
        entry(1, last, 1, 400_000)
    );
}
