//! A data folder made of a backup: a new replica of a new cluster that begins with the backup's state.
//!
//! SAFETY: a folder is not taken for a replica before all of the backup is in it.
//! Claim:   after a crash the folder is empty, or is refused, or opens as the restored replica.
//! Why:     the file is verified before the folder exists. Then a mark is made durable, then the store with the backup's state, and
//!          the identity last: a folder with a mark and without identity is refused, and can be restored into again. One with
//!          both is complete, and opening it removes the mark before anything is served.
//! Rests:   `Store::count_as`, whose note has the log begin behind the backup; the folder was empty, which is checked under its lock.
//! Checked: tests/engine/restore.rs, where the power fails at every file operation.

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

/// There while a backup is being restored.
pub const RESTORING_FILE: &str = "restoring";

/// A restored cluster counts on from far behind its backup. The old cluster has gone on meanwhile, and a revision that somebody
/// remembers of it, as an ETag or in a condition, must not name another value here.
const REVISIONS_SKIPPED: u64 = 1 << 32;
/// JavaScript holds integers up to twice this exactly.
const NEXT_REVISION_MAX: u64 = 1 << 52;

/// Makes the folder of `options`, which must be absent or empty, out of the backup `file`: with the given replica and founders,
/// and `conf` as its membership. Revisions go on far behind those of the backup. Blocks.
///
/// @throws ERAFT_DATA_DAMAGED, ERAFT_DATA_VERSION (nothing was touched then), ERAFT_CONFIG, ERAFT_IO, ERAFT_DISK_FULL
pub fn restore_folder(file: &Path, conf: Vec<u8>, options: Options) -> Result<(), EngineError> {
    if options.founders.is_none() {
        return Err(EngineError::new(
            ErrorCode::Config,
            "a restored folder needs the founders of its cluster",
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
    let id = shards[0].header().id; // no other backup begins with this snapshot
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

/// A backup of some of the keys is no store.
fn check_whole(shards: &[Reader], of: &Path) -> Result<(), EngineError> {
    let Some(missing) = missing(shards) else {
        return Ok(());
    };
    Err(EngineError::told(
        ErrorCode::DataDamaged,
        &format!("cannot make a store of {}", of.display()),
        &format!("the backup is incomplete: {missing}"),
        "use another backup",
        "nothing was changed",
    )
    .with_cause(Cause::InvalidBackup(missing)))
}

/// Can another cluster begin with this state, and with `conf` as its membership?
pub(super) fn check_next(applied: Applied, conf: &[u8], of: &Path) -> Result<(), EngineError> {
    let refuse = |why: String| Err(EngineError::new(ErrorCode::Config, why));
    if conf.len() > CONF_BYTES_MAX {
        return refuse("the membership is too large".to_owned());
    }
    if applied.revision >= NEXT_REVISION_MAX {
        let of = of.display();
        return refuse(format!(
            "{of} has used up its revisions, and cannot be restored"
        ));
    }
    Ok(())
}

/// Makes the folder of `options`, which must be absent or empty, that of a replica of a new cluster. `fill` puts the state
/// into its store, and returns the membership. `origin`, a random id, tells this cluster from others of the same founders.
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

/// All of a snapshot, as the state of this group.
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

/// The state is the beginning of another cluster, which gets an id of its own, and a log that begins behind it.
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

/// The folder is a replica's from here on.
pub(super) fn complete(fs: &dyn FileSystem, dir: &Path) -> Result<(), EngineError> {
    let path = dir.join(RESTORING_FILE);
    fs.remove(&path)
        .and_then(|()| fs.sync_dir(dir))
        .map_err(|e| io_error(&path, &e))
}

/// What may be in the folder, and where.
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

/// Removes what a restore has left that did not come to its end, for want of space, say. Nobody has used any of it: opening a
/// complete folder removes the mark first.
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
    // Without it the folder is refused, whatever else is there, and can be restored into again.
    remove(&dir.join(IDENTITY_FILE))?;
    fs.sync_dir(dir).map_err(|e| io_error(dir, &e))?;
    for path in files.iter().filter(|path| **path != mark) {
        remove(path)?;
    }
    complete(fs, dir)
}

fn check_empty(fs: &dyn FileSystem, dir: &Path) -> Result<(), EngineError> {
    let unwritten = dir.join(format!("{RESTORING_FILE}.tmp")); // of a mark for which there was no space
    match files(fs, dir)?.iter().find(|path| **path != unwritten) {
        None => Ok(()),
        Some(path) => Err(EngineError::told(
            ErrorCode::Config,
            &format!("cannot restore into {}: it is not empty", dir.display()),
            &format!("it holds {}", path.display()),
            "use an empty folder, or one that does not exist yet",
            "nothing was changed",
        )),
    }
}
