//! Unsafe recovery: a surviving node's data becomes a new cluster, whose directory replaces the old
//! one.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use eraft_core::engine::{
    Attachment, ErrorCode, Options, forget_memory, recover_folder, take_place,
};
use eraft_core::snapshot::SnapshotId;
use eraft_core::sys::{File, FileSystem, Lock, Open, RealFileSystem};

use crate::support::batches::{Batch, GROUP, Log, read_batch, read_result};
use crate::support::engines::*;
use crate::support::installs;
use crate::support::snapshots::{self, digest};

const SKIPPED: u64 = 1 << 32;

/// Returns a node with one applied and flushed entry, followed by two entries that are not known to
/// be committed.
fn survivor(dir: &Path) -> Attachment {
    let held = open(options(dir, None)).unwrap();
    let mut log = Log {
        term: 3,
        ..Log::default()
    };
    held.set_member_known().unwrap();
    held.submit(&[], hard_state(3, 1, 0)).unwrap();
    submit(&held, &mut log, &[put(1, 1)]).unwrap();
    settle(&held);
    held.apply(GROUP, 1, false).unwrap();
    held.flush().unwrap();
    settle(&held);
    let key = b"key-0002";
    let swap = Batch::new()
        .transact(2)
        .revision_is(key, 2)
        .put(key, b"swapped");
    submit(&held, &mut log, &[put(2, 2)]).unwrap();
    submit(&held, &mut log, &[swap]).unwrap();
    settle(&held);
    held
}

fn recover(held: &Attachment, dir: &Path, snapshots: &[SnapshotId]) -> PathBuf {
    let options = Options {
        entropy: [9; 32],
        ..options(dir, None)
    };
    recover_folder(held.engine(), snapshots, b"alone".to_vec(), options).unwrap()
}

/// Reads a value from memory or from disk.
fn stored(held: &Attachment, key: u64) -> Option<Vec<u8>> {
    let mut room = vec![0; MIB];
    let batch = read_batch(&[format!("key-{key:04}").as_bytes()], false);
    held.read(GROUP, &frame(9, &batch), &mut room).unwrap();
    let length = u32::from_le_bytes(room[..4].try_into().unwrap()) as usize;
    let answer = match length {
        0 => snapshots::good(held, 9),
        _ => room[8..8 + length].to_vec(),
    };
    read_result(&answer)
        .1
        .remove(0)
        .and_then(|entry| entry.value)
}

#[test]
fn all_of_the_log_counts_and_the_old_folder_stays_as_it_was() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("data");
    let held = survivor(&dir);
    let old = (digest(&held), held.identity().unwrap());
    let kept = recover(&held, &dir, &[]);
    close(held);

    let held = open(options(&dir, None)).unwrap();
    assert_eq!(stored(&held, 1), Some(b"value-1".to_vec()));
    assert_eq!(
        stored(&held, 2),
        Some(b"swapped".to_vec()),
        "conditions are checked against the original revisions"
    );
    let identity = held.identity().unwrap();
    assert_eq!((identity.replica, identity.blank), (1, true));
    assert_ne!(identity.founders, old.1.founders);
    assert_ne!(identity.uid, old.1.uid);
    let group = held.recovered()[0].clone();
    assert_eq!((group.log.compacted_index, group.log.last_index), (3, 3));
    assert_eq!(group.log.conf, Some((3, b"alone".to_vec())));
    assert_eq!(group.applied.cluster, [0; 16]);
    assert_eq!(
        (group.applied.revision, group.log.next_revision),
        (SKIPPED + 3, SKIPPED + 4)
    );
    // Repeating the call, as after an interruption, gives the same result.
    assert_eq!(recover(&held, &dir, &[]), kept);
    close(held);

    let held = open(options(&kept, None)).unwrap();
    assert_eq!((digest(&held), held.identity().unwrap()), old);
    assert_eq!(held.recovered()[0].log.last_index, 3);
}

#[test]
fn a_snapshot_that_has_arrived_counts() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("data");
    let name = disk_name("leader");
    let (leader, _) = installs::leader(&name);
    let held = survivor(&dir);
    let info = installs::transfer(&leader, &held);
    recover(&held, &dir, &[info.id]);
    close(held);
    let held = open(options(&dir, None)).unwrap();
    assert_eq!(stored(&held, 16), Some(b"value-16".to_vec()));
    let log = &held.recovered()[0].log;
    assert_eq!(
        (log.last_index, log.hard_state.term),
        (info.index, info.term)
    );
    drop(leader);
    forget_memory(&name);
}

/// A file system that allows the given number of changes and fails all later ones, as if the
/// process had died.
struct Ending(AtomicU32);

impl Ending {
    fn change(&self) -> io::Result<()> {
        let left = self.0.load(Ordering::Relaxed);
        self.0.store(left.saturating_sub(1), Ordering::Relaxed);
        match left {
            0 => Err(io::Error::other("simulated crash")),
            _ => Ok(()),
        }
    }
}

impl FileSystem for Ending {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.change().and_then(|()| RealFileSystem.create_dir(path))
    }
    fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        RealFileSystem.list(folder)
    }
    fn open(&self, path: &Path, mode: Open) -> io::Result<Arc<dyn File>> {
        RealFileSystem.open(path, mode)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.change().and_then(|()| RealFileSystem.rename(from, to))
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.change().and_then(|()| RealFileSystem.remove(path))
    }
    fn id(&self, path: &Path) -> io::Result<(u64, u64)> {
        RealFileSystem.id(path)
    }
    fn sync_dir(&self, folder: &Path) -> io::Result<()> {
        self.change().and_then(|()| RealFileSystem.sync_dir(folder))
    }
    fn lock(&self, path: &Path, text: &str) -> io::Result<Box<dyn Lock>> {
        RealFileSystem.lock(path, text)
    }
}

#[test]
fn whoever_opens_the_folder_completes_the_exchange() {
    let mut interrupted = 0;
    loop {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().join("data");
        let held = survivor(&dir);
        let kept = recover(&held, &dir, &[]);
        close(held);
        if take_place(&Ending(AtomicU32::new(interrupted)), &dir).is_ok() {
            break;
        }
        let must_exist = Options {
            must_exist: true,
            ..options(&dir, None)
        };
        let held = open(must_exist).unwrap();
        assert_eq!(stored(&held, 2), Some(b"swapped".to_vec()), "{interrupted}");
        assert!(held.identity().unwrap().blank);
        close(held);
        let old = open(options(&kept, None)).unwrap();
        assert_eq!(old.recovered()[0].log.last_index, 3, "{interrupted}");
        interrupted += 1;
    }
    assert!(interrupted > 10, "{interrupted} changes");
}

#[test]
fn an_attempt_that_failed_leaves_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("data");
    let held = survivor(&dir);
    let before = std::fs::read_dir(&dir).unwrap().count();
    let impossible = Options {
        read_threads: 0,
        stepped: false,
        ..options(&dir, None)
    };
    let refused = recover_folder(held.engine(), &[], Vec::new(), impossible);
    assert_eq!(refusal(refused), ErrorCode::Config);
    assert_eq!(std::fs::read_dir(&dir).unwrap().count(), before);
}

#[test]
fn old_data_that_are_still_kept_are_not_overwritten() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("data");
    let held = survivor(&dir);
    std::fs::create_dir(dir.join("before-recovery")).unwrap();
    let refused = recover_folder(held.engine(), &[], Vec::new(), options(&dir, None));
    assert_eq!(refusal(refused), ErrorCode::Config);
}
