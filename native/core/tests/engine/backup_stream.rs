//! A backup stream yields a complete snapshot of the state at the time it was opened, independently
//! of any snapshot file being created.
//!
//! The engine has no threads here: `step` runs one unit of its work, and `expect_ok` and
//! `expect_error` run it until it is idle.

use std::io::IoSlice;
use std::path::Path;

use eraft_core::engine::{EngineHandle, ErrorCode, Options, memory_files};
use eraft_core::snapshot::verify;
use eraft_core::sys::{self, FileSystem, MemoryFileSystem, OpenMode};

use crate::support::batches::{GROUP, LogBuilder};
use crate::support::engines::*;
use crate::support::snapshots::*;

// An asynchronous request carries an arbitrary tag, which identifies its response.
const SNAPSHOT_TAG: u32 = 5;
const OPEN_TAG: u32 = 50;
const READ_TAG: u32 = 51;

/// The second argument of `open_stream` lets a backup of several groups read all of them at the
/// same point in time. These tests back up one group, and pass 0 to read its current state.
const CURRENT_STATE: u64 = 0;

fn large_segment_options(name: &str) -> Options {
    Options {
        segment_bytes: MIB as u64,
        frame_bytes_max: MIB,
        ..memory_options(name)
    }
}

/// Opens a stream of the group's current state, and returns its id.
fn open_stream(handle: &EngineHandle) -> u32 {
    handle.open_stream(GROUP, CURRENT_STATE, OPEN_TAG).unwrap();
    decode_u32(&expect_ok(handle, OPEN_TAG))
}

/// Returns the stream's next bytes, or an empty vector at its end.
fn read_stream(handle: &EngineHandle, stream: u32) -> Vec<u8> {
    handle.read_stream(stream, READ_TAG).unwrap();
    expect_ok(handle, READ_TAG)
}

fn read_to_end(handle: &EngineHandle, stream: u32) -> Vec<u8> {
    let mut all = Vec::new();
    loop {
        let bytes = read_stream(handle, stream);
        if bytes.is_empty() {
            return all;
        }
        all.extend(bytes);
    }
}

/// Verifies the snapshot in `bytes`, and returns its log index.
fn verified_snapshot_index(bytes: &[u8]) -> u64 {
    let fs = MemoryFileSystem::new();
    fs.create_dir(Path::new("/s")).unwrap();
    let path = Path::new("/s/backup.snap");
    let file = fs.open(path, OpenMode::Create).unwrap();
    sys::write_all_at(&*file, 0, &mut [IoSlice::new(bytes)]).unwrap();
    // `verify` passes each key-value row to the callback, which returns true if the row is valid.
    // This one accepts all rows, because only the file format and the checksums matter here.
    let (header, _) = verify(&fs, path, /* is_valid_row */ &mut |_| true).unwrap();
    header.index
}

#[test]
fn a_stream_contains_the_state_at_the_time_it_was_opened() {
    let name = disk_name("stream");
    let handle = open(large_segment_options(&name)).unwrap();
    let mut log = LogBuilder::default();
    // `fill` submits and applies log entries, each of which writes a value of the given size.
    fill(
        &handle, &mut log, /* first key */ 1, /* entries */ 20,
        /* bytes each */ 50_000,
    );
    handle.create_snapshot(GROUP, SNAPSHOT_TAG).unwrap();
    // One unit of background work starts a snapshot at index 20, but does not complete it.
    assert!(handle.step().unwrap() && handle.poll().responses_bytes == 0);
    fill(
        &handle, &mut log, /* first key */ 21, /* entries */ 1, /* bytes each */ 10,
    );
    let early = open_stream(&handle);
    let mut bytes = read_stream(&handle, early);
    fill(
        &handle, &mut log, /* first key */ 22, /* entries */ 20,
        /* bytes each */ 50_000,
    );
    let late = open_stream(&handle);
    bytes.extend(read_to_end(&handle, early));
    assert_eq!(verified_snapshot_index(&bytes), 21);
    assert_eq!(verified_snapshot_index(&read_to_end(&handle, late)), 41);
    // Streams write no files. The only file is the snapshot at index 20, which is named
    // `<group>-<index>-<term>` in hex.
    let files = memory_files(&name).unwrap();
    let names = files.list(Path::new("/data/snapshots")).unwrap();
    assert_eq!(names, ["00000001-0000000000000014-0000000000000001.snap"]);
}

#[test]
fn streams_are_limited_in_number_and_released_when_closed() {
    let handle = open(large_segment_options(&disk_name("streams"))).unwrap();
    handle.open_stream(GROUP, CURRENT_STATE, OPEN_TAG).unwrap();
    assert_eq!(expect_error(&handle, OPEN_TAG), ErrorCode::BadRequest); // Nothing has been applied.
    fill(
        &handle,
        &mut LogBuilder::default(),
        /* first key */ 1,
        /* entries */ 3,
        /* bytes each */ 10,
    );
    // Eight streams are the limit.
    let streams: Vec<u32> = (0..8).map(|_| open_stream(&handle)).collect();
    handle.open_stream(GROUP, CURRENT_STATE, OPEN_TAG).unwrap();
    assert_eq!(expect_error(&handle, OPEN_TAG), ErrorCode::Overloaded);
    handle.close_stream(streams[3]).unwrap();
    open_stream(&handle);
    // Reads the stream that was closed above. Its RocksDB snapshot is gone, hence `SnapshotLost`.
    handle.read_stream(streams[3], READ_TAG).unwrap();
    assert_eq!(expect_error(&handle, READ_TAG), ErrorCode::SnapshotLost);
    // Dropping a handle closes its streams.
    let other = EngineHandle::new(handle.engine().clone(), /* no notification */ None).unwrap();
    handle.close_stream(streams[0]).unwrap();
    let abandoned = open_stream(&other);
    handle.open_stream(GROUP, CURRENT_STATE, OPEN_TAG).unwrap();
    assert_eq!(expect_error(&handle, OPEN_TAG), ErrorCode::Overloaded);
    drop(other);
    assert_ne!(open_stream(&handle), abandoned);
    handle.engine().close(/* flush */ false); // Open streams do not block the shutdown.
}

/// A follower may be waiting for the snapshot, and a backup can take hours.
#[test]
fn a_busy_backup_stream_does_not_starve_snapshot_creation() {
    let name = disk_name("fair");
    let handle = open(large_segment_options(&name)).unwrap();
    fill(
        &handle,
        &mut LogBuilder::default(),
        /* first key */ 1,
        /* entries */ 20,
        /* bytes each */ 50_000,
    );
    let stream = open_stream(&handle);
    handle.create_snapshot(GROUP, SNAPSHOT_TAG).unwrap();
    for tag in 100..130 {
        handle.read_stream(stream, tag).unwrap(); // Keeps a stream request pending at every step.
        handle.step().unwrap();
    }
    assert!(handle.latest_snapshot(GROUP).unwrap().is_some());
}
