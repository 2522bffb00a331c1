//! Restores a backup into a new data directory, for a node of a new cluster.
//!
//! SAFETY: a partly restored directory is never opened as a node.
//! Claim:   after a crash the directory is empty, is rejected by `open`, or opens with the complete
//!          backup.
//! Why:     the backup is verified before the directory is created. Then three things become
//!          durable in order: the marker file, the store, and the identity file. A directory with
//!          the marker but no identity is rejected, and can be restored into again. A directory
//!          with both is complete, and `open` removes the marker before serving.
//! Assumes: the store saves the log base together with the restored state (`start_new_history`), so
//!          the log starts after the backup; the directory was empty, which is checked under its
//!          lock.
//! Tested:  tests/engine/restore.rs, with a power loss at every file operation.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Engine;
use super::cause::Cause;
use super::core::store_error;
use super::disk;
use super::error::{EngineError, ErrorCode};
use super::identity::{IDENTITY_FILE, Identity, restored_founders};
use super::lock::{FolderLock, LOCK_FILE, io_error};
use super::open::{DEFAULT_GROUP, LOG_FOLDER, STORE_FOLDER, open_store};
use super::options::Options;
use super::place::make_folder;
use super::snapshots::{SNAPSHOT_FOLDER, applied_of, missing, scope_of, snapshot_error};
use crate::snapshot::{CONF_BYTES_MAX, Reader};
use crate::store::{Applied, LogBase, Store, Successor};
use crate::sys::{self, FileSystem, RealFileSystem};

/// The marker file that exists while a restore is in progress.
pub const RESTORING_FILE: &str = "restoring";

/// A restored cluster's revisions start this far above the backup's. The old cluster kept running
/// after the backup, and a revision that a client remembers from it (as an ETag or in a condition)
/// must not match a different value here.
const REVISIONS_SKIPPED: u64 = 1 << 32;
/// Half of 2^53, the limit of JavaScript's exact integers.
const NEXT_REVISION_MAX: u64 = 1 << 52;

/// Restores the backup `file` into `options.dir`, which must be missing or empty. The node gets the
/// ids in `options` and the configuration `conf`. Blocks.
///
/// @throws ERAFT_DATA_DAMAGED or ERAFT_DATA_VERSION before anything is written; ERAFT_CONFIG,
///   ERAFT_IO, ERAFT_DISK_FULL
pub fn restore_folder(file: &Path, conf: Vec<u8>, options: Options) -> Result<(), EngineError> {
    if options.founders.is_none() {
        return Err(EngineError::new(
            ErrorCode::Config,
            "a restore requires the bootstrap id of the new cluster",
        ));
    }
    let fs = files_of(&options)?;
    let mut shards = Reader::open_all(&*fs, file).map_err(|e| snapshot_error(&e))?;
    for shard in &mut shards {
        shard
            .check_all(&mut |(key, value)| Store::is_row(key, value))
            .map_err(|e| snapshot_error(&e))?;
    }
    check_whole(&shards, file)?;
    let applied = shards.iter().map(|shard| applied_of(shard.header()));
    check_next(
        applied.reduce(Applied::with).unwrap_or_default(),
        &conf,
        file,
    )?;
    let id = shards[0].header().id; // unique to this backup
    begin_cluster(options, id, |store| {
        let whole = store.successor();
        for shard in &mut shards {
            let (group, scope) = (shard.header().group, scope_of(shard.header()));
            let own = store.successor_in(&whole, &scope, group == DEFAULT_GROUP);
            fill(store, group, &own.map_err(|e| store_error(&e))?, shard)?;
        }
        store
            .unite(DEFAULT_GROUP, &whole)
            .map_err(|e| store_error(&e))?;
        Ok(conf)
    })
}

fn files_of(options: &Options) -> Result<Arc<dyn FileSystem>, EngineError> {
    Ok(match options.memory.as_deref() {
        Some(name) => disk::disk(name)?.files,
        None => Arc::new(RealFileSystem),
    })
}

/// Checks that the snapshots cover every key exactly once.
fn check_whole(shards: &[Reader], of: &Path) -> Result<(), EngineError> {
    let Some(missing) = missing(shards) else {
        return Ok(());
    };
    Err(EngineError::told(
        ErrorCode::DataDamaged,
        &format!("cannot restore {}", of.display()),
        &format!("the backup is incomplete: {missing}"),
        "use another backup",
        "nothing was changed",
    )
    .with_cause(Cause::InvalidBackup(missing)))
}

/// Checks that a new cluster can start from this state with the configuration `conf`. `source` is
/// used in messages.
pub(super) fn check_next(applied: Applied, conf: &[u8], of: &Path) -> Result<(), EngineError> {
    let refuse = |why: String| Err(EngineError::new(ErrorCode::Config, why));
    if conf.len() > CONF_BYTES_MAX {
        return refuse("the membership configuration is too large".to_owned());
    }
    if applied.revision >= NEXT_REVISION_MAX {
        let of = of.display();
        return refuse(format!(
            "cannot restore {of}: its revision has reached the limit of 2^52"
        ));
    }
    Ok(())
}

/// Formats `options.dir`, which must be missing or empty, for a node of a new cluster. `populate`
/// writes the initial state to the store and returns the configuration. The random id `origin`
/// distinguishes this cluster from others with the same name and initial members.
pub(super) fn begin_cluster(
    options: Options,
    origin: [u8; 16],
    fill: impl FnOnce(&Store) -> Result<Vec<u8>, EngineError>,
) -> Result<(), EngineError> {
    let fs = files_of(&options)?;
    let dir = options.dir.clone();
    make_folder(&*fs, &dir)?;
    let lock = FolderLock::take(&*fs, &dir, options.memory.as_deref())?;
    clear_unfinished(&*fs, &dir)?;
    check_empty(&*fs, &dir)?;
    sys::write_file_durably(&*fs, &dir.join(RESTORING_FILE), b"")
        .map_err(|e| io_error(&dir, &e))?;
    let identity = Identity {
        founders: restored_founders(options.founders.unwrap_or_default(), origin),
        replica: options.replica,
        uid: options.new_uid(),
        blank: true,
        backup: origin,
    };
    let memory = options.memory.as_deref().map(disk::disk).transpose()?;
    let store = open_store(&dir, &options, &identity, memory.map(|disk| disk.store))?;
    let conf = fill(&store)?;
    count_on(&store, conf)?;
    drop(store);
    identity.write(&*fs, &dir)?;
    complete(&*fs, &dir)?;
    drop(lock);
    Engine::open(options)?.close(true);
    Ok(())
}

/// Verifies and loads a whole snapshot, and makes it the state of `group`.
pub(super) fn fill(
    store: &Store,
    group: u32,
    successor: &Successor,
    reader: &mut Reader,
) -> Result<(), EngineError> {
    let mut last = false;
    while !last {
        let next = reader.check_next(&mut |(key, value)| Store::is_row(key, value));
        last = next.map_err(|e| snapshot_error(&e))?;
        store
            .add_rows(successor, &mut reader.rows().flatten())
            .map_err(|e| store_error(&e))?;
    }
    let header = reader.header();
    store
        .succeed(group, successor, scope_of(header), applied_of(header), &[])
        .map_err(|e| store_error(&e))
}

/// Turns the loaded state into the start of a new cluster: skips revisions, clears the cluster id,
/// and records that the log starts after the applied index.
fn count_on(store: &Store, conf: Vec<u8>) -> Result<(), EngineError> {
    let before = store.applied(DEFAULT_GROUP);
    let applied = Applied {
        revision: before.revision + REVISIONS_SKIPPED,
        cluster: [0; 16],
        ..before
    };
    let base = LogBase::behind(&applied, (applied.index, conf));
    store
        .count_as(DEFAULT_GROUP, applied, &base.encode())
        .map_err(|e| store_error(&e))
}

/// Durably removes the marker file, which completes the restore.
pub(super) fn complete(fs: &dyn FileSystem, dir: &Path) -> Result<(), EngineError> {
    let path = dir.join(RESTORING_FILE);
    fs.remove(&path)
        .and_then(|()| fs.sync_dir(dir))
        .map_err(|e| io_error(&path, &e))
}

/// Lists the files in the data directory and its known subdirectories, except for the lock file.
fn files(fs: &dyn FileSystem, dir: &Path) -> Result<Vec<PathBuf>, EngineError> {
    let mut found = Vec::new();
    for folder in [
        dir.to_path_buf(),
        dir.join(LOG_FOLDER),
        dir.join(STORE_FOLDER),
        dir.join(SNAPSHOT_FOLDER),
    ] {
        match fs.list(&folder) {
            Ok(names) => found.extend(names.iter().map(|name| folder.join(name))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(io_error(&folder, &error)),
        }
    }
    found.retain(|path| *path != dir.join(LOCK_FILE));
    Ok(found)
}

/// Deletes the remains of an interrupted restore, if the marker file exists. That data was never
/// served, because `open` removes the marker first.
fn clear_unfinished(fs: &dyn FileSystem, dir: &Path) -> Result<(), EngineError> {
    let files = files(fs, dir)?;
    let mark = dir.join(RESTORING_FILE);
    if !files.contains(&mark) {
        return Ok(());
    }
    let remove = |path: &Path| match fs.remove(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_error(path, &error)),
        _ => Ok(()),
    };
    // Delete the identity first. Without it, `open` rejects the directory and a restore can be
    // retried.
    remove(&dir.join(IDENTITY_FILE))?;
    fs.sync_dir(dir).map_err(|e| io_error(dir, &e))?;
    for path in files.iter().filter(|path| **path != mark) {
        remove(path)?;
    }
    complete(fs, dir)
}

fn check_empty(fs: &dyn FileSystem, dir: &Path) -> Result<(), EngineError> {
    let unwritten = dir.join(format!("{RESTORING_FILE}.tmp")); // left if writing the marker failed
    match files(fs, dir)?.iter().find(|path| **path != unwritten) {
        None => Ok(()),
        Some(path) => Err(EngineError::told(
            ErrorCode::Config,
            &format!("cannot restore into {}: the directory is not empty", dir.display()),
            &format!("it contains {}", path.display()),
            "use an empty directory, or one that does not exist yet",
            "nothing was changed",
        )),
    }
}
