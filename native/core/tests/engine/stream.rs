//! A backup is read along: a whole snapshot of the moment in which it was asked for, whatever is being made beside it.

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

/// The index of a whole snapshot.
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
    assert!(held.step().unwrap() && held.poll().answers_bytes == 0); // it is being made, of entry 20
    fill(&held, &mut log, 21, 1, 10);
    let early = open_stream(&held);
    let mut bytes = read_stream(&held, early);
    fill(&held, &mut log, 22, 20, 50_000);
    let late = open_stream(&held);
    bytes.extend(rest(&held, early));
    assert_eq!(index_of(&bytes), 21);
    assert_eq!(index_of(&rest(&held, late)), 41);
    // Nothing of them is on the disk: one snapshot was made, of entry 20.
    let files = memory_files(&name).unwrap();
    let names = files.list(Path::new("/data/snapshots")).unwrap();
    assert_eq!(names, ["00000001-0000000000000014-0000000000000001.snap"]);
}

#[test]
fn streams_are_few_and_end() {
    let held = open(roomy(&disk_name("streams"))).unwrap();
    held.open_stream(GROUP, 0, 50).unwrap();
    assert_eq!(refused(&held, 50), ErrorCode::BadRequest); // nothing is applied
    fill(&held, &mut Log::default(), 1, 3, 10);
    let streams: Vec<u32> = (0..8).map(|_| open_stream(&held)).collect();
    held.open_stream(GROUP, 0, 50).unwrap();
    assert_eq!(refused(&held, 50), ErrorCode::Overloaded);
    held.close_stream(streams[3]).unwrap();
    open_stream(&held);
    held.read_stream(streams[3], 51).unwrap();
    assert_eq!(refused(&held, 51), ErrorCode::SnapshotLost);
    // A thread that has ended reads none of its own.
    let other = Attachment::new(held.engine().clone(), None).unwrap();
    held.close_stream(streams[0]).unwrap();
    let lost = open_stream(&other);
    held.open_stream(GROUP, 0, 50).unwrap();
    assert_eq!(refused(&held, 50), ErrorCode::Overloaded);
    drop(other);
    assert_ne!(open_stream(&held), lost);
    held.engine().close(false); // open streams do not hold it up
}

/// A follower may wait for the snapshot, and a backup may take hours.
#[test]
fn whoever_reads_backups_does_not_hold_up_a_snapshot() {
    let name = disk_name("fair");
    let held = open(roomy(&name)).unwrap();
    fill(&held, &mut Log::default(), 1, 20, 50_000);
    let stream = open_stream(&held);
    held.create_snapshot(GROUP, 5).unwrap();
    for tag in 100..130 {
        held.read_stream(stream, tag).unwrap(); // there is always another request
        held.step().unwrap();
    }
    assert!(held.latest_snapshot(GROUP).unwrap().is_some());
}
