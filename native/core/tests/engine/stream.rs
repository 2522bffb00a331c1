//! A backup stream yields a complete snapshot of the state at the time it was opened, independently
//! of any snapshot file being created.

use std::io::IoSlice;
use std::path::Path;

use eraft_core::engine::{Attachment, ErrorCode, Options, memory_files};
use eraft_core::snapshot::verify;
use eraft_core::sys::{self, FileSystem, MemoryFileSystem, Open};

use crate::support::batches::{GROUP, Log};
use crate::support::engines::*;
use crate::support::snapshots::*;

fn roomy(name: &str) -> Options {
    Options {
        segment_bytes: MIB as u64,
        frame_bytes_max: MIB,
        ..memory(name)
    }
}

fn open_stream(held: &Attachment) -> u32 {
    held.open_stream(GROUP, 0, 50).unwrap();
    number(&good(held, 50))
}

fn read_stream(held: &Attachment, stream: u32) -> Vec<u8> {
    held.read_stream(stream, 51).unwrap();
    good(held, 51)
}

fn rest(held: &Attachment, stream: u32) -> Vec<u8> {
    let mut all = Vec::new();
    loop {
        let bytes = read_stream(held, stream);
        if bytes.is_empty() {
            return all;
        }
        all.extend(bytes);
    }
}

/// Verifies the snapshot in `bytes`, and returns its log index.
fn index_of(bytes: &[u8]) -> u64 {
    let fs = MemoryFileSystem::new();
    fs.create_dir(Path::new("/s")).unwrap();
    let path = Path::new("/s/backup.snap");
    let file = fs.open(path, Open::Create).unwrap();
    sys::write_all_at(&*file, 0, &mut [IoSlice::new(bytes)]).unwrap();
    verify(&fs, path, &mut |_| true).unwrap().0.index
}

#[test]
fn a_stream_holds_what_was_applied_when_it_was_asked_for() {
    let name = disk_name("stream");
    let held = open(roomy(&name)).unwrap();
    let mut log = Log::default();
    fill(&held, &mut log, 1, 20, 50_000);
    held.create_snapshot(GROUP, 5).unwrap();
    // A snapshot at index 20 is now in progress.
    assert!(held.step().unwrap() && held.poll().answers_bytes == 0);
    fill(&held, &mut log, 21, 1, 10);
    let early = open_stream(&held);
    let mut bytes = read_stream(&held, early);
    fill(&held, &mut log, 22, 20, 50_000);
    let late = open_stream(&held);
    bytes.extend(rest(&held, early));
    assert_eq!(index_of(&bytes), 21);
    assert_eq!(index_of(&rest(&held, late)), 41);
    // Streams write no files. The only file is the snapshot at index 20.
    let files = memory_files(&name).unwrap();
    let names = files.list(Path::new("/data/snapshots")).unwrap();
    assert_eq!(names, ["00000001-0000000000000014-0000000000000001.snap"]);
}

#[test]
fn streams_are_few_and_end() {
    let held = open(roomy(&disk_name("streams"))).unwrap();
    held.open_stream(GROUP, 0, 50).unwrap();
    assert_eq!(refused(&held, 50), ErrorCode::BadRequest); // Nothing has been applied.
    fill(&held, &mut Log::default(), 1, 3, 10);
    let streams: Vec<u32> = (0..8).map(|_| open_stream(&held)).collect();
    held.open_stream(GROUP, 0, 50).unwrap();
    assert_eq!(refused(&held, 50), ErrorCode::Overloaded);
    held.close_stream(streams[3]).unwrap();
    open_stream(&held);
    held.read_stream(streams[3], 51).unwrap();
    assert_eq!(refused(&held, 51), ErrorCode::SnapshotLost);
    // Dropping a handle closes its streams.
    let other = Attachment::new(held.engine().clone(), None).unwrap();
    held.close_stream(streams[0]).unwrap();
    let lost = open_stream(&other);
    held.open_stream(GROUP, 0, 50).unwrap();
    assert_eq!(refused(&held, 50), ErrorCode::Overloaded);
    drop(other);
    assert_ne!(open_stream(&held), lost);
    held.engine().close(false); // Open streams do not block the shutdown.
}

/// A follower may be waiting for the snapshot, and a backup can take hours.
#[test]
fn whoever_reads_backups_does_not_hold_up_a_snapshot() {
    let name = disk_name("fair");
    let held = open(roomy(&name)).unwrap();
    fill(&held, &mut Log::default(), 1, 20, 50_000);
    let stream = open_stream(&held);
    held.create_snapshot(GROUP, 5).unwrap();
    for tag in 100..130 {
        held.read_stream(stream, tag).unwrap(); // Keeps a stream request pending at every step.
        held.step().unwrap();
    }
    assert!(held.latest_snapshot(GROUP).unwrap().is_some());
}
