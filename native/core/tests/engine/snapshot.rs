//! Snapshots are created in the background. Each holds the complete state at one log index, and the
//! engine offers the newest one.
//!
//! `name` selects an in-memory disk. Except in the last test, the engine has no threads and works
//! only in `step` and `run_until_idle`. A background request carries a *tag*, an arbitrary number
//! that identifies its response.

use std::path::Path;

use eraft_core::engine::{EngineHandle, ErrorCode, Options, memory_files};
use eraft_core::snapshot::{Header, snapshot_name, verify};
use eraft_core::sys::{self, Fault, FileSystem, MemoryFileSystem, OpenMode};

use crate::support::batches::{Batch, GROUP, LogBuilder};
use crate::support::engines::*;
use crate::support::snapshots::*;

/// The multiplier of a linear congruential generator, whose output does not compress.
const LCG_MULTIPLIER: u64 = 6_364_136_223_846_793_005;

const SNAPSHOT_DIR: &str = "/data/snapshots";
const STATUS_OK: u32 = 0;
/// The id that `memory_options` gives the cluster.
const BOOTSTRAP_ID: [u8; 16] = [7; 16];

/// Returns options with WAL segments and frames that are big enough for large values.
fn large_segment_options(name: &str) -> Options {
    Options {
        segment_bytes: MIB as u64,
        frame_bytes_max: MIB,
        ..memory_options(name)
    }
}

/// Submits and applies the next entry. It has two puts, and so uses two revisions: a small value,
/// and an incompressible one of `bytes` bytes.
fn write_entry(handle: &EngineHandle, log: &mut LogBuilder, bytes: usize) {
    let n = log.index + 1;
    let mut state = n;
    let noise: Vec<u8> = (0..bytes)
        .map(|_| {
            state = state.wrapping_mul(LCG_MULTIPLIER).wrapping_add(1);
            (state >> 56) as u8
        })
        .collect();
    let batch = put(n, n).put(format!("large-{:03}", n % 40).as_bytes(), &noise);
    submit(handle, log, &[batch]).unwrap();
    run_until_idle(handle);
    handle.apply(GROUP, n, /* want_results */ false).unwrap();
    run_until_idle(handle);
}

fn snapshot_files(name: &str) -> Vec<String> {
    memory_files(name)
        .unwrap()
        .list(Path::new(SNAPSHOT_DIR))
        .unwrap_or_default()
}

/// Verifies the single snapshot on the disk, and returns its header and its concatenated rows.
fn verify_single_snapshot(fs: &MemoryFileSystem) -> (Header, Vec<u8>) {
    let names = fs.list(Path::new(SNAPSHOT_DIR)).unwrap();
    assert_eq!(names.len(), 1, "{names:?}");
    let mut rows = Vec::new();
    let found = verify(fs, &Path::new(SNAPSHOT_DIR).join(&names[0]), &mut |(
        key,
        value,
    )| {
        // Collects each RocksDB row, and accepts it as valid.
        rows.extend_from_slice(key);
        rows.extend_from_slice(value);
        true
    });
    let (header, _summary) = found.unwrap();
    (header, rows)
}

#[test]
fn a_snapshot_records_its_position_and_configuration() {
    let name = disk_name("facts");
    let handle = open(large_segment_options(&name)).unwrap();
    let mut log = LogBuilder::default();
    for _ in 0..3 {
        write_entry(&handle, &mut log, 10);
    }
    // Persists Raft configurations for log indexes 2 and 9. The snapshot at index 3 must contain
    // the first.
    handle.save_conf(GROUP, 2, b"two members").unwrap();
    handle.save_conf(GROUP, 9, b"not yet").unwrap();
    let info = create_snapshot(&handle);
    assert_eq!((info.index, info.term, info.next_revision), (3, 1, 7));
    assert_eq!((info.conf_index, &info.conf[..]), (2, &b"two members"[..]));
    assert_eq!(
        snapshot_files(&name),
        [snapshot_name((
            GROUP, /* index */ 3, /* term */ 1
        ))]
    );
    let (header, _) = verify_single_snapshot(&memory_files(&name).unwrap());
    assert_eq!(
        (header.bootstrap_id, header.group, header.revision),
        (BOOTSTRAP_ID, GROUP, 6)
    );
    // A snapshot file is read in *parts*: its header, its chunks of rows, and its trailer.
    assert_eq!(read_parts(&handle, &info).concat().len() as u64, info.bytes);
    // The snapshot is up to date, so no new one is created.
    assert_eq!(create_snapshot(&handle), info);
}

#[test]
fn writes_applied_during_creation_are_not_in_the_snapshot() {
    let (name, idle_name) = (disk_name("busy"), disk_name("still"));
    let handle = open(large_segment_options(&name)).unwrap();
    let other = open(large_segment_options(&idle_name)).unwrap();
    let (mut log, mut other_log) = (LogBuilder::default(), LogBuilder::default());
    for _ in 0..60 {
        write_entry(&handle, &mut log, 100_000);
        write_entry(&other, &mut other_log, 100_000);
    }
    handle.create_snapshot(GROUP, /* tag */ 5).unwrap();
    let mut concurrent_writes = 0;
    // Runs until the response to `create_snapshot` is queued.
    while handle.poll().responses_bytes == 0 {
        concurrent_writes += 1;
        assert!(concurrent_writes < 500, "the snapshot never completed");
        // Changes keys of the snapshot while it is being created.
        let change = Batch::new().put(b"large-007", b"new").delete(b"large-039");
        submit(&handle, &mut log, &[change]).unwrap();
        for _ in 0..3 {
            handle.step().unwrap();
        }
        handle
            .apply(
                GROUP,
                // Each submission is one entry, so this WAL sequence number is also a log index.
                handle.poll().durable_seq,
                /* want_results */ false,
            )
            .unwrap();
    }
    assert!(
        concurrent_writes >= 3,
        "only {concurrent_writes} writes overlapped the creation"
    );
    run_until_idle(&handle);
    assert!(handle.applied(GROUP).unwrap() > 60);
    // `expect_ok` returns the response's payload, which is empty for a snapshot creation.
    assert!(expect_ok(&handle, /* tag */ 5).is_empty());
    create_snapshot(&other);
    let (header, rows) = verify_single_snapshot(&memory_files(&name).unwrap());
    let (other_header, other_rows) = verify_single_snapshot(&memory_files(&idle_name).unwrap());
    assert_eq!(header.index, 60);
    assert_eq!(
        Header {
            id: header.id,
            ..other_header
        },
        header
    );
    assert!(rows == other_rows, "the same records produce the same rows");
}

#[test]
fn time_and_term_are_those_of_the_last_applied_record() {
    let name = disk_name("time");
    let handle = open(large_segment_options(&name)).unwrap();
    let mut log = LogBuilder::default();
    write_entry(&handle, &mut log, 10);
    log.term = 5;
    write_entry(&handle, &mut log, 10);
    // This entry is in the log, but is not applied.
    log.term = 6;
    submit(&handle, &mut log, &[put(8, 8)]).unwrap();
    run_until_idle(&handle);
    let info = create_snapshot(&handle);
    assert_eq!((info.index, info.term), (2, 5));
    close(handle);
    // Deletes the snapshot, so that it is created again after the restart. No entry is applied in
    // between, so its term and time (the replicated clock that decides expiry) must come from
    // persisted state.
    memory_files(&name)
        .unwrap()
        .remove(&Path::new(SNAPSHOT_DIR).join(snapshot_name((
            GROUP, /* index */ 2, /* term */ 5,
        ))))
        .unwrap();
    let reopened = open(Options {
        // New random bytes, so that the next snapshot gets a different id.
        entropy: [4; 32],
        ..large_segment_options(&name)
    })
    .unwrap();
    assert_eq!(reopened.latest_snapshot(GROUP).unwrap(), None);
    let other = create_snapshot(&reopened);
    assert_eq!((other.index, other.term, other.time), (2, 5, info.time));
    assert_ne!(other.id, info.id);
}

#[test]
fn a_new_snapshot_replaces_the_old_one_unless_that_is_held() {
    let name = disk_name("held");
    let handle = open(large_segment_options(&name)).unwrap();
    let mut log = LogBuilder::default();
    write_entry(&handle, &mut log, 10);
    let first = create_snapshot(&handle);
    // A hold protects the snapshot from deletion until it is released.
    assert!(handle.hold_snapshot(&first.id).unwrap());
    write_entry(&handle, &mut log, 10);
    let second = create_snapshot(&handle);
    assert_eq!(snapshot_files(&name).len(), 2);
    // The replaced snapshot is still readable: this call panics otherwise.
    read_part(&handle, &first, /* part */ 1);
    handle.release_snapshot(&first.id).unwrap();
    run_until_idle(&handle);
    assert_eq!(
        snapshot_files(&name),
        [snapshot_name((
            GROUP, /* index */ 2, /* term */ 1
        ))]
    );
    handle
        .read_snapshot_part(&first.id, /* part */ 1, /* tag */ 9)
        .unwrap();
    assert_eq!(expect_error(&handle, /* tag */ 9), ErrorCode::SnapshotLost);
    // `hold_snapshot` returns false for a snapshot that no longer exists.
    assert!(!handle.hold_snapshot(&first.id).unwrap());
    write_entry(&handle, &mut log, 10);
    create_snapshot(&handle);
    assert_eq!(
        snapshot_files(&name),
        [snapshot_name((
            GROUP, /* index */ 3, /* term */ 1
        ))]
    );
    handle
        .read_snapshot_part(&second.id, /* part */ 1, /* tag */ 9)
        .unwrap();
    assert_eq!(expect_error(&handle, /* tag */ 9), ErrorCode::SnapshotLost);
}

#[test]
fn a_rejected_or_failed_creation_leaves_no_file() {
    let name = disk_name("refused");
    let handle = open(large_segment_options(&name)).unwrap();
    handle.create_snapshot(GROUP, /* tag */ 1).unwrap();
    assert_eq!(
        expect_error(&handle, /* tag */ 1),
        ErrorCode::BadRequest,
        "nothing has been applied"
    );
    let mut log = LogBuilder::default();
    for _ in 0..20 {
        write_entry(&handle, &mut log, 100_000);
    }
    handle.create_snapshot(GROUP, /* tag */ 2).unwrap();
    handle.step().unwrap();
    handle.create_snapshot(GROUP, /* tag */ 3).unwrap();
    handle.step().unwrap();
    // The second request is rejected, because the first is still running.
    let (tag, status, _) = take_responses(&handle)
        .pop()
        .expect("an immediate rejection");
    assert_eq!(
        (tag, status),
        (3, u32::from(ErrorCode::Overloaded.wire_code()))
    );
    run_until_idle(&handle);
    assert!(expect_ok(&handle, /* tag */ 2).is_empty());

    write_entry(&handle, &mut log, 10);
    let fs = memory_files(&name).unwrap();
    fs.set_capacity(Some(fs.used_bytes() + 100_000));
    handle.create_snapshot(GROUP, /* tag */ 4).unwrap();
    assert_eq!(expect_error(&handle, /* tag */ 4), ErrorCode::DiskFull);
    fs.set_capacity(None);
    assert_eq!(
        snapshot_files(&name),
        [snapshot_name((
            GROUP, /* index */ 20, /* term */ 1
        ))],
        "only the older snapshot remains"
    );
    // Fail each disk operation of the creation in turn, until it succeeds.
    for operation in 1..12 {
        handle.create_snapshot(GROUP, /* tag */ 5).unwrap();
        fs.fail_at(fs.operation_count() + operation, Fault::Error);
        run_until_idle(&handle);
        let (_, status, _) = take_responses(&handle).pop().unwrap();
        assert!(
            handle.failure().is_none(),
            "a failed snapshot creation must not fail the engine"
        );
        if status == STATUS_OK {
            assert!(operation > 5, "{operation}");
            break;
        }
        assert_eq!(
            snapshot_files(&name),
            [snapshot_name((
                GROUP, /* index */ 20, /* term */ 1
            ))],
            "{operation}"
        );
    }
}

#[test]
fn startup_keeps_the_newest_snapshot_and_deletes_stale_files() {
    let name = disk_name("tidy");
    let handle = open(large_segment_options(&name)).unwrap();
    let mut log = LogBuilder::default();
    write_entry(&handle, &mut log, 10);
    let first = create_snapshot(&handle);
    handle.hold_snapshot(&first.id).unwrap();
    write_entry(&handle, &mut log, 10);
    let second = create_snapshot(&handle);
    close(handle);
    let fs = memory_files(&name).unwrap();
    // A `.tmp` file was being created, and is deleted. A `.part` file was being received, and is
    // kept so that the transfer can resume.
    for leftover in [
        format!(
            "{}.tmp",
            snapshot_name((GROUP, /* index */ 9, /* term */ 1))
        ),
        format!(
            "{}.part",
            snapshot_name((GROUP, /* index */ 8, /* term */ 1))
        ),
        "mine.txt".to_owned(), // Not a file of the engine, so it is left alone.
    ] {
        fs.open(&Path::new(SNAPSHOT_DIR).join(leftover), OpenMode::Create)
            .unwrap();
    }
    // An empty file with the name of a complete snapshot is deleted too.
    fs.open(
        &Path::new(SNAPSHOT_DIR).join(snapshot_name((
            GROUP, /* index */ 7, /* term */ 1,
        ))),
        OpenMode::Create,
    )
    .unwrap();
    let reopened = open(large_segment_options(&name)).unwrap();
    assert_eq!(
        reopened.latest_snapshot(GROUP).unwrap(),
        Some(second.clone())
    );
    assert_eq!(
        snapshot_files(&name),
        [
            snapshot_name((GROUP, /* index */ 2, /* term */ 1)),
            format!(
                "{}.part",
                snapshot_name((GROUP, /* index */ 8, /* term */ 1))
            ),
            "mine.txt".to_owned()
        ]
    );
    assert_eq!(
        read_parts(&reopened, &second).len() as u32,
        second.part_count
    );
}

#[test]
fn a_snapshot_older_than_the_compacted_log_is_deleted_once_released() {
    let name = disk_name("outrun");
    let handle = open(large_segment_options(&name)).unwrap();
    let mut log = LogBuilder::default();
    write_entry(&handle, &mut log, 10);
    let info = create_snapshot(&handle);
    handle.hold_snapshot(&info.id).unwrap();
    let compact_log = |log: &mut LogBuilder| {
        for _ in 0..40 {
            write_entry(&handle, log, 100_000); // Fills several 1 MiB segments.
        }
        handle.flush().unwrap();
        run_until_idle(&handle);
        // Lets the engine discard the flushed log entries up to this index.
        handle.allow_compaction(GROUP, log.index).unwrap();
        run_until_idle(&handle);
    };
    compact_log(&mut log);
    assert!(handle.compacted_index(GROUP).unwrap() > info.index);
    assert_eq!(handle.latest_snapshot(GROUP).unwrap(), Some(info.clone()));
    handle.release_snapshot(&info.id).unwrap();
    compact_log(&mut log);
    assert_eq!(handle.latest_snapshot(GROUP).unwrap(), None);
    assert_eq!(snapshot_files(&name), [""; 0]);
    // The log still has every entry after this snapshot, so the snapshot is kept.
    let next = create_snapshot(&handle);
    handle.allow_compaction(GROUP, log.index).unwrap();
    run_until_idle(&handle);
    assert_eq!(
        handle.latest_snapshot(GROUP).unwrap(),
        Some(next),
        "a snapshot that the log continues is kept"
    );
}

#[test]
fn a_corrupted_snapshot_is_detected_on_read_and_discarded() {
    let name = disk_name("rotten");
    let handle = open(large_segment_options(&name)).unwrap();
    let mut log = LogBuilder::default();
    write_entry(&handle, &mut log, 1000);
    let info = create_snapshot(&handle);
    let fs = memory_files(&name).unwrap();
    let path = Path::new(SNAPSHOT_DIR).join(&snapshot_files(&name)[0]);
    let mut bytes = sys::read_file(&*fs, &path).unwrap();
    bytes[500] ^= 1;
    let file = fs.open(&path, OpenMode::Write).unwrap();
    sys::write_all_at(&*file, 0, &mut [std::io::IoSlice::new(&bytes)]).unwrap();
    handle
        .read_snapshot_part(&info.id, /* part */ 1, /* tag */ 7)
        .unwrap();
    let (status, message) = await_response(&handle, /* tag */ 7);
    assert_eq!(status, u32::from(ErrorCode::DataDamaged.wire_code()));
    let message = String::from_utf8(message).unwrap();
    assert!(message.contains(path.to_str().unwrap()), "{message}");
    assert_eq!(handle.latest_snapshot(GROUP).unwrap(), None);
    assert_ne!(
        create_snapshot(&handle).id,
        info.id,
        "a new snapshot can be created"
    );
}

#[test]
fn apply_continues_while_a_background_thread_creates_a_snapshot() {
    let name = disk_name("threads");
    // The engine calls `notify` when it makes progress, which wakes `wait_notified`.
    let (notify, notifications) = notify_channel();
    let engine = eraft_core::engine::Engine::open(Options {
        memtable_bytes: 1 << 20,
        ..Options {
            stepped: false,
            ..large_segment_options(&name)
        }
    })
    .unwrap();
    let handle = EngineHandle::new(engine, Some(notify)).unwrap();
    let mut log = LogBuilder::default();
    let mut wal_seq = 0;
    let persist_and_apply = |handle: &EngineHandle, wal_seq: u64, index: u64| {
        // Wakes the WAL thread, and waits until the submission numbered `wal_seq` is durable.
        handle.start_wal_write().unwrap();
        wait_notified(handle, &notifications, || {
            handle.poll().durable_seq >= wal_seq
        });
        handle
            .apply(GROUP, index, /* want_results */ false)
            .unwrap();
        wait_notified(handle, &notifications, || {
            handle.applied(GROUP).unwrap() >= index
        });
    };
    for n in 0..300u64 {
        (wal_seq, _) = submit(
            &handle,
            &mut log,
            &[put(n, n).put(format!("large-{n}").as_bytes(), &[n as u8; 20_000])],
        )
        .unwrap();
        if n % 10 == 9 {
            persist_and_apply(&handle, wal_seq, log.index);
        }
    }
    persist_and_apply(&handle, wal_seq, log.index);
    handle.create_snapshot(GROUP, /* tag */ 3).unwrap();
    while handle.poll().responses_bytes == 0 {
        let n = log.index;
        (wal_seq, _) = submit(&handle, &mut log, &[put(1, n)]).unwrap();
        persist_and_apply(&handle, wal_seq, log.index);
    }
    let (tag, status, _) = take_responses(&handle).pop().unwrap();
    assert_eq!((tag, status), (3, STATUS_OK));
    let info = handle.latest_snapshot(GROUP).unwrap().unwrap();
    assert!(info.index >= 300 && info.part_count > 5);
    // Checks the file's structure and checksums. The callback accepts every row.
    verify(
        &*memory_files(&name).unwrap(),
        &Path::new(SNAPSHOT_DIR).join(&snapshot_files(&name)[0]),
        /* is_valid_row */ &mut |_| true,
    )
    .unwrap();
    handle.engine().close(/* flush */ true);
}
