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

/// Tells `options` not to use an in-memory disk.
const REAL_DISK: Option<&str> = None;

/// Recovery advances the revision by this much, so that it does not reuse revisions that the old
/// cluster may have issued.
const SKIPPED_REVISIONS: u64 = 1 << 32;

/// Returns a node with one applied and flushed entry, followed by two entries that are not known to
/// be committed. The last entry is a compare-and-swap. `put(n, n)` sets `key-000n` to `value-n`.
fn surviving_node(dir: &Path) -> EngineHandle {
    let handle = open(options(dir, REAL_DISK)).unwrap();
    let mut log = LogBuilder {
        term: 3,
        ..LogBuilder::default()
    };
    // A node is *uninitialized* until it first votes or acknowledges an entry.
    handle.mark_initialized().unwrap();
    handle
        // Persists only the hard state, without entries.
        .submit(&[], hard_state(/* term */ 3, /* vote */ 1, /* commit */ 0))
        .unwrap();
    submit(&handle, &mut log, &[put(1, 1)]).unwrap();
    run_until_idle(&handle);
    handle
        .apply(
            GROUP, /* up to index */ 1, /* want_results */ false,
        )
        .unwrap();
    handle.flush().unwrap();
    run_until_idle(&handle);
    let key = b"key-0002";
    // A transaction of two commands: if the key was last written at revision 2, overwrite it.
    let swap = Batch::new()
        .transact(/* commands */ 2)
        .revision_is(key, /* revision */ 2)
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
        ..options(dir, REAL_DISK)
    };
    recover_data_dir(handle.engine(), snapshots, b"alone".to_vec(), options).unwrap()
}

/// Reads a value from memory or from disk.
fn read_value(handle: &EngineHandle, key: u64) -> Option<Vec<u8>> {
    const REQUEST_ID: u32 = 9;
    let mut buffer = vec![0; MIB];
    let batch = encode_read_batch(
        &[format!("key-{key:04}").as_bytes()],
        /* omit_values */ false,
    );
    // `frame` prefixes the request with its length and its id.
    handle
        .read(GROUP, &frame(REQUEST_ID, &batch), &mut buffer)
        .unwrap();
    // An immediate response follows an 8-byte header that starts with its length.
    let length = u32::from_le_bytes(buffer[..4].try_into().unwrap()) as usize;
    let response = match length {
        // The key must be read from disk, so the response arrives later.
        0 => snapshots::expect_ok(handle, REQUEST_ID),
        _ => buffer[8..8 + length].to_vec(),
    };
    let (_revision, mut entries) = decode_read_result(&response);
    entries.remove(0).and_then(|entry| entry.value)
}

#[test]
fn recovery_applies_the_whole_log_and_preserves_the_old_data() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("data");
    let handle = surviving_node(&dir);
    let old_digest = digest(&handle); // A checksum of the applied state.
    let old_identity = handle.identity().unwrap();
    let old_data_dir = recover(&handle, &dir, &[]);
    close(handle);

    let handle = open(options(&dir, REAL_DISK)).unwrap();
    assert_eq!(read_value(&handle, 1), Some(b"value-1".to_vec()));
    // The compare-and-swap succeeded: it was applied before `SKIPPED_REVISIONS` was added, while
    // its key still had revision 2.
    assert_eq!(
        read_value(&handle, 2),
        Some(b"swapped".to_vec()),
        "conditions are checked against the original revisions"
    );
    // The node has not voted in the new cluster yet.
    let identity = handle.identity().unwrap();
    assert_eq!((identity.node_id, identity.uninitialized), (1, true));
    // Only nodes with the same bootstrap id (like etcd's initial cluster token) form a cluster, so
    // a new one keeps the old nodes out.
    assert_ne!(identity.bootstrap_id, old_identity.bootstrap_id);
    // Peers use this random id to notice that a node's data directory was replaced.
    assert_ne!(identity.directory_id, old_identity.directory_id);
    // `recovered` is unrelated to unsafe recovery: it is each group's state as `open` found it.
    let group = handle.recovered()[0].clone();
    assert_eq!((group.log.compacted_index, group.log.last_index), (3, 3));
    assert_eq!(group.log.conf, Some((3, b"alone".to_vec())));
    // The cluster id is a random id in the replicated state. The old cluster's is cleared.
    assert_eq!(group.applied.cluster_id, [0; 16]);
    assert_eq!(
        (group.applied.revision, group.log.next_revision),
        (SKIPPED_REVISIONS + 3, SKIPPED_REVISIONS + 4)
    );
    // Until the recovered node takes part in its new cluster, a repeated recovery succeeds and
    // does nothing. A real second recovery would fail, because `old_data_dir` already exists.
    assert_eq!(recover(&handle, &dir, &[]), old_data_dir);
    close(handle);

    let handle = open(options(&old_data_dir, REAL_DISK)).unwrap();
    assert_eq!(digest(&handle), old_digest);
    assert_eq!(handle.identity().unwrap(), old_identity);
    assert_eq!(handle.recovered()[0].log.last_index, 3);
}

#[test]
fn recovery_uses_a_received_snapshot() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("data");
    let name = disk_name("leader");
    let (leader, _) = install_fixtures::leader(&name);
    let handle = surviving_node(&dir);
    // The survivor receives a snapshot of the leader's state, but does not install it.
    let info = install_fixtures::transfer_snapshot(&leader, &handle);
    recover(&handle, &dir, &[info.id]);
    close(handle);
    let handle = open(options(&dir, REAL_DISK)).unwrap();
    // Key 16 exists only in the leader's snapshot.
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
        // Runs the directory swap that `open` would run, but interrupts it.
        if complete_dir_swap(&CrashingFs(AtomicU32::new(changes_before_crash)), &dir).is_ok() {
            break;
        }
        let must_exist = Options {
            must_exist: true,
            ..options(&dir, REAL_DISK)
        };
        let handle = open(must_exist).unwrap();
        assert_eq!(
            read_value(&handle, 2),
            Some(b"swapped".to_vec()),
            "{changes_before_crash}"
        );
        assert!(handle.identity().unwrap().uninitialized);
        close(handle);
        let old = open(options(&old_data_dir, REAL_DISK)).unwrap();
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
        ..options(&dir, REAL_DISK)
    };
    let outcome = recover_data_dir(handle.engine(), &[], /* conf */ Vec::new(), invalid);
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
    let outcome = recover_data_dir(
        handle.engine(),
        /* snapshots */ &[],
        /* conf */ Vec::new(),
        options(&dir, REAL_DISK),
    );
    assert_eq!(error_code(outcome), ErrorCode::Config);
}
