//! Unsafe recovery: after a quorum is lost for good, a surviving node's data becomes a new cluster.
//! The new data directory is swapped with the old one at the next open.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use eraft_core::engine::{
    EngineHandle, ErrorCode, Options, complete_dir_swap, delete_memory_disk, recover_data_dir,
};
use eraft_core::snapshot::SnapshotId;
use eraft_core::sys::{File, FileSystem, Lock, OpenMode, RealFileSystem};

use crate::support::batches::{Batch, GROUP, LogBuilder, decode_read_result, encode_read_batch};
use crate::support::engines::*;
use crate::support::install_fixtures;
use crate::support::snapshots::{self, digest};

/// Recovery advances the revision by this much, so that it does not reuse revisions that the old
/// cluster may have issued.
const SKIPPED_REVISIONS: u64 = 1 << 32;

/// Returns a node with one applied and flushed entry, followed by two entries that are not known to
/// be committed. `put(1, 2)` sets `key-0001` to `value-2`, and the last entry is a compare-and-swap
/// of key 2.
fn surviving_node(dir: &Path) -> EngineHandle {
    let handle = open(options(dir, None)).unwrap();
    let mut log = LogBuilder {
        term: 3,
        ..LogBuilder::default()
    };
    // A node is *uninitialized* until it first votes or acknowledges an entry.
    handle.mark_initialized().unwrap();
    handle
        .submit(&[], hard_state(/* term */ 3, /* vote */ 1, /* commit */ 0))
        .unwrap();
    submit(&handle, &mut log, &[put(1, 1)]).unwrap();
    run_until_idle(&handle);
    handle
        .apply(GROUP, /* to */ 1, /* want_results */ false)
        .unwrap();
    handle.flush().unwrap();
    run_until_idle(&handle);
    let key = b"key-0002";
    let swap = Batch::new()
        .transact(2)
        .revision_is(key, 2)
        .put(key, b"swapped");
    submit(&handle, &mut log, &[put(2, 2)]).unwrap();
    submit(&handle, &mut log, &[swap]).unwrap();
    run_until_idle(&handle);
    handle
}

/// Runs the recovery with a placeholder Raft configuration, `alone`. Returns the path at which the
/// old data will be kept. `snapshots` lists received snapshots that are ahead of the log.
fn recover(handle: &EngineHandle, dir: &Path, snapshots: &[SnapshotId]) -> PathBuf {
    let options = Options {
        // Other random bytes than the old directory had, so that the new one gets different ids.
        entropy: [9; 32],
        ..options(dir, None)
    };
    recover_data_dir(handle.engine(), snapshots, b"alone".to_vec(), options).unwrap()
}

/// Reads a value. If it is in memory, `buffer` receives it after an 8-byte header that starts with
/// the length. Otherwise the length is 0, and the response arrives later under the request's
/// arbitrary tag, 9.
fn read_value(handle: &EngineHandle, key: u64) -> Option<Vec<u8>> {
    let mut buffer = vec![0; MIB];
    let batch = encode_read_batch(
        &[format!("key-{key:04}").as_bytes()],
        /* omit_values */ false,
    );
    handle.read(GROUP, &frame(9, &batch), &mut buffer).unwrap();
    let length = u32::from_le_bytes(buffer[..4].try_into().unwrap()) as usize;
    let response = match length {
        0 => snapshots::expect_ok(handle, 9),
        _ => buffer[8..8 + length].to_vec(),
    };
    decode_read_result(&response)
        .1
        .remove(0)
        .and_then(|entry| entry.value)
}

#[test]
fn recovery_applies_the_whole_log_and_preserves_the_old_data() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("data");
    let handle = surviving_node(&dir);
    let old = (digest(&handle), handle.identity().unwrap());
    let old_data_dir = recover(&handle, &dir, &[]);
    close(handle);

    let handle = open(options(&dir, None)).unwrap();
    assert_eq!(read_value(&handle, 1), Some(b"value-1".to_vec()));
    assert_eq!(
        read_value(&handle, 2),
        Some(b"swapped".to_vec()),
        "conditions are checked against the original revisions"
    );
    // The node has not voted in the new cluster yet. Its new bootstrap id keeps it from forming a
    // cluster with the old nodes. Its new directory id tells peers that this is another directory.
    let identity = handle.identity().unwrap();
    assert_eq!((identity.node_id, identity.uninitialized), (1, true));
    assert_ne!(identity.bootstrap_id, old.1.bootstrap_id);
    assert_ne!(identity.directory_id, old.1.directory_id);
    let group = handle.recovered()[0].clone();
    assert_eq!((group.log.compacted_index, group.log.last_index), (3, 3));
    assert_eq!(group.log.conf, Some((3, b"alone".to_vec())));
    // The old cluster's random id is cleared.
    assert_eq!(group.applied.cluster_id, [0; 16]);
    assert_eq!(
        (group.applied.revision, group.log.next_revision),
        (SKIPPED_REVISIONS + 3, SKIPPED_REVISIONS + 4)
    );
    // A second recovery does nothing while the recovered node is still uninitialized.
    assert_eq!(recover(&handle, &dir, &[]), old_data_dir);
    close(handle);

    let handle = open(options(&old_data_dir, None)).unwrap();
    assert_eq!((digest(&handle), handle.identity().unwrap()), old);
    assert_eq!(handle.recovered()[0].log.last_index, 3);
}

#[test]
fn recovery_uses_a_received_snapshot() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("data");
    let name = disk_name("leader");
    let (leader, _) = install_fixtures::leader(&name);
    let handle = surviving_node(&dir);
    let info = install_fixtures::transfer_snapshot(&leader, &handle);
    recover(&handle, &dir, &[info.id]);
    close(handle);
    let handle = open(options(&dir, None)).unwrap();
    assert_eq!(read_value(&handle, 16), Some(b"value-16".to_vec()));
    let log = &handle.recovered()[0].log;
    assert_eq!(
        (log.last_index, log.hard_state.term),
        (info.index, info.term)
    );
    drop(leader);
    delete_memory_disk(&name);
}

/// A file system that allows the given number of changes and fails all later ones, as if the
/// process had died.
struct CrashingFs(AtomicU32);

impl CrashingFs {
    fn count_change(&self) -> io::Result<()> {
        let remaining = self.0.load(Ordering::Relaxed);
        self.0.store(remaining.saturating_sub(1), Ordering::Relaxed);
        match remaining {
            0 => Err(io::Error::other("simulated crash")),
            _ => Ok(()),
        }
    }
}

impl FileSystem for CrashingFs {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.count_change()
            .and_then(|()| RealFileSystem.create_dir(path))
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        RealFileSystem.list(dir)
    }
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        RealFileSystem.open(path, mode)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.count_change()
            .and_then(|()| RealFileSystem.rename(from, to))
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.count_change()
            .and_then(|()| RealFileSystem.remove(path))
    }
    fn id(&self, path: &Path) -> io::Result<(u64, u64)> {
        RealFileSystem.id(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.count_change()
            .and_then(|()| RealFileSystem.sync_dir(dir))
    }
    fn lock(&self, path: &Path, text: &str) -> io::Result<Box<dyn Lock>> {
        RealFileSystem.lock(path, text)
    }
}

#[test]
fn opening_completes_an_interrupted_directory_swap() {
    let mut changes_before_crash = 0;
    loop {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("data");
        let handle = surviving_node(&dir);
        let old_data_dir = recover(&handle, &dir, &[]);
        close(handle);
        if complete_dir_swap(&CrashingFs(AtomicU32::new(changes_before_crash)), &dir).is_ok() {
            break;
        }
        let must_exist = Options {
            must_exist: true,
            ..options(&dir, None)
        };
        let handle = open(must_exist).unwrap();
        assert_eq!(
            read_value(&handle, 2),
            Some(b"swapped".to_vec()),
            "{changes_before_crash}"
        );
        assert!(handle.identity().unwrap().uninitialized);
        close(handle);
        let old = open(options(&old_data_dir, None)).unwrap();
        assert_eq!(
            old.recovered()[0].log.last_index,
            3,
            "{changes_before_crash}"
        );
        changes_before_crash += 1;
    }
    assert!(changes_before_crash > 10, "{changes_before_crash} changes");
}

#[test]
fn a_failed_recovery_leaves_no_files() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("data");
    let handle = surviving_node(&dir);
    let before = std::fs::read_dir(&dir).unwrap().count();
    // An engine that runs its own threads (`stepped: false`) needs at least one read thread.
    let invalid = Options {
        read_threads: 0,
        stepped: false,
        ..options(&dir, None)
    };
    let outcome = recover_data_dir(handle.engine(), &[], Vec::new(), invalid);
    assert_eq!(error_code(outcome), ErrorCode::Config);
    assert_eq!(std::fs::read_dir(&dir).unwrap().count(), before);
}

#[test]
fn recovery_does_not_overwrite_data_kept_by_an_earlier_recovery() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("data");
    let handle = surviving_node(&dir);
    // The directory in which a recovery keeps the old data.
    std::fs::create_dir(dir.join("before-recovery")).unwrap();
    let outcome = recover_data_dir(handle.engine(), &[], Vec::new(), options(&dir, None));
    assert_eq!(error_code(outcome), ErrorCode::Config);
}
