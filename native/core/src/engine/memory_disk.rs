//! Named in-memory disks for tests and the simulator. A disk outlives its storage engine, so a
//! simulated node can crash and restart. In this file, "disk" always means a whole `NamedDisk`,
//! whereas the type `MemoryDisk` is only its RocksDB part.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::data_dir::{IDENTITY_FILE, STORE_DIR};
use super::error::{EngineError, ErrorCode};
use super::incarnations::StoredIncarnations;
use super::os_error::io_error;
use crate::store::MemoryDisk;
use crate::sys::{self, FileSystem, MemoryFileSystem, RealFileSystem};

/// One disk, in two parts. `store` holds only RocksDB's files. `files` holds all others, including
/// the WAL.
#[derive(Clone)]
pub(crate) struct NamedDisk {
    pub files: Arc<MemoryFileSystem>,
    pub store: MemoryDisk,
}

static DISKS: Mutex<BTreeMap<String, NamedDisk>> = Mutex::new(BTreeMap::new());

/// Returns the named disk, creating an empty one if it does not exist.
pub(crate) fn disk(name: &str) -> Result<NamedDisk, EngineError> {
    let mut disks = DISKS.lock();
    if let Some(disk) = disks.get(name) {
        return Ok(disk.clone());
    }
    let store = MemoryDisk::new()?;
    let disk = NamedDisk {
        files: Arc::new(MemoryFileSystem::new()),
        store,
    };
    disks.insert(name.to_owned(), disk.clone());
    Ok(disk)
}

/// Like `disk`, for an `action` that requires that no engine has the disk open.
pub(super) fn closed_disk(name: &str, action: &str) -> Result<NamedDisk, EngineError> {
    let disk = disk(name)?;
    if disk.files.is_locked() {
        let message = format!("cannot {action} the disk '{name}' while it is open");
        return Err(EngineError::new(ErrorCode::DataLocked, message));
    }
    Ok(disk)
}

/// Returns the file system of the named disk, or the real one if there is no name.
pub(crate) fn file_system(name: Option<&str>) -> Result<Arc<dyn FileSystem>, EngineError> {
    Ok(match name {
        Some(name) => disk(name)?.files,
        None => Arc::new(RealFileSystem),
    })
}

/// Returns the disk's file system, so that tests can count operations and inject faults.
pub fn memory_files(name: &str) -> Result<Arc<MemoryFileSystem>, EngineError> {
    Ok(disk(name)?.files)
}

/// Returns the disk's RocksDB files, so that tests can inject faults.
pub fn memory_store(name: &str) -> Result<MemoryDisk, EngineError> {
    Ok(disk(name)?.store)
}

/// Limits each of the disk's two parts (see `NamedDisk`) to `bytes`. `None` removes the limit.
pub fn limit_memory_disk(name: &str, bytes: Option<u64>) -> Result<(), EngineError> {
    let disk = disk(name)?;
    disk.files.set_capacity(bytes);
    disk.store.set_capacity(bytes);
    Ok(())
}

/// Replaces the disk's files with what a power loss would leave. `seed` determines which unsynced
/// writes survive. An engine that has the disk open keeps the old files; see `Engine::crash`.
pub fn crash_memory_disk(name: &str, seed: u64) -> Result<(), EngineError> {
    let crashed = disk(name)?.files.crash(seed);
    if let Some(disk) = DISKS.lock().get_mut(name) {
        disk.files = Arc::new(crashed);
    }
    Ok(())
}

/// Copies a disk, as an operator might copy the data directory of a stopped node.
///
/// @throws ERAFT_DATA_LOCKED if the disk is open, ERAFT_DATA_MISSING if it has no data directory
pub fn copy_memory_disk(from: &str, to: &str) -> Result<(), EngineError> {
    let NamedDisk { files, store } = closed_disk(from, "copy")?;
    let store = store.copy(&find_data_dir(from, &files)?.join(STORE_DIR));
    let copy = NamedDisk {
        // `clean_copy` treats all writes as synced, as after a clean shutdown.
        files: Arc::new(files.clean_copy()),
        store: store?,
    };
    DISKS.lock().insert(to.to_owned(), copy);
    Ok(())
}

/// Returns the membership record in the disk's incarnations file.
///
/// @throws ERAFT_DATA_MISSING if the disk has no data directory
pub fn memory_membership_record(name: &str) -> Result<Vec<u8>, EngineError> {
    let files = disk(name)?.files.clean_copy(); // a copy has no injected faults
    let dir = find_data_dir(name, &files)?;
    let stored = StoredIncarnations::read(&files, &dir)?;
    Ok(stored.or_empty().membership_record)
}

/// Returns a checksum of each file outside RocksDB, by path. It is no CRC32C, which would be the same
/// for all files that end with their own CRC32C.
pub fn memory_file_checksums(name: &str) -> Result<BTreeMap<String, u32>, EngineError> {
    let files = disk(name)?.files.clean_copy(); // a copy has no injected faults
    let checksum_of = |path: PathBuf| {
        let bytes = sys::read_file(&files, &path).map_err(|e| io_error(&path, &e))?;
        let mut hasher = DefaultHasher::new();
        hasher.write(&bytes);
        Ok((path.display().to_string(), hasher.finish() as u32))
    };
    files.paths().into_iter().map(checksum_of).collect()
}

fn find_data_dir(name: &str, files: &MemoryFileSystem) -> Result<PathBuf, EngineError> {
    let paths = files.paths();
    let identity = paths.iter().find(|path| path.ends_with(IDENTITY_FILE));
    let dir = identity.and_then(|path| path.parent());
    let message = format!("the disk '{name}' has no data directory");
    dir.map(Path::to_path_buf)
        .ok_or_else(|| EngineError::new(ErrorCode::DataMissing, message))
}

/// Deletes the disk and its contents.
pub fn delete_memory_disk(name: &str) {
    DISKS.lock().remove(name);
}
