//! An in-memory file system that simulates the faults which a real disk may have and which eraft
//! must survive:
//!
//! - After a crash, each 512-byte sector written since the file's last `sync` holds any one of its
//!   versions since that sync. Sector writes are atomic, and synced sectors never change.
//! - After a crash, a file has any length that it had since its last `sync`.
//! - After a crash, any subset of the creations, renames and removals since the directory's last
//!   `sync_dir` has taken effect.
//! - An operation fails, a write is short, or the disk is full.
//! - After a failed `sync`, the unsynced bytes are still readable but may be lost in a crash, even
//!   if a later `sync` succeeds. Linux behaves this way, because it marks the pages clean.
//!
//! Durable data changes only if a test calls `flip_bits`. That is corruption, which eraft must
//! detect.
//!
//! New directories are durable immediately. A real disk could lose one in a crash, but that is not
//! simulated: it amounts to losing all data, which a node cannot survive on its own.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::memory_state::{Disk, Fault, NameChange};
use super::{File, FileSystem, Lock, OpenMode};

/// An in-memory disk. Clones share the same disk.
#[derive(Clone, Default)]
pub struct MemoryFileSystem {
    disk: Arc<Mutex<Disk>>,
}

impl MemoryFileSystem {
    /// Creates an empty disk with unlimited capacity and no faults.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of operations so far, including reads.
    pub fn operation_count(&self) -> u64 {
        self.disk.lock().operation_count
    }

    /// Injects `fault` into the operation with the given number. Numbers start at 1.
    pub fn fail_at(&self, operation: u64, fault: Fault) {
        self.disk.lock().faults.insert(operation, fault);
    }

    /// Limits the total size of all files. `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.disk.lock().capacity = bytes;
    }

    /// Returns the total size of all files.
    pub fn used_bytes(&self) -> u64 {
        self.disk.lock().used_bytes()
    }

    /// Returns the paths of all files.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.disk.lock().names.keys().cloned().collect()
    }

    /// Returns true if any lock file is held.
    pub fn is_locked(&self) -> bool {
        !self.disk.lock().locked.is_empty()
    }

    /// Simulates bit rot: flips the bits of `mask` in one byte, in both the cached and the durable
    /// contents. Does not count as an operation.
    ///
    /// Panics if the file has no durable byte at `offset`.
    pub fn flip_bits(&self, path: &Path, offset: u64, mask: u8) {
        let mut disk = self.disk.lock();
        let inode = disk.names[path];
        disk.inodes[inode].flip_bits(offset as usize, mask);
    }

    /// Returns a copy of the disk as it would be after a power loss: all synced data, and a subset
    /// of the unsynced changes chosen by `seed`.
    pub fn crash(&self, seed: u64) -> Self {
        Self {
            disk: Arc::new(Mutex::new(self.disk.lock().after_crash(seed))),
        }
    }

    /// Returns a copy of the disk in which all changes are durable, as after a clean shutdown or a
    /// process crash without power loss.
    pub fn clean_copy(&self) -> Self {
        Self {
            disk: Arc::new(Mutex::new(self.disk.lock().clean_copy())),
        }
    }
}

impl FileSystem for MemoryFileSystem {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.disk.lock();
        disk.begin_op()?;
        disk.dirs.extend(path.ancestors().map(Path::to_path_buf));
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut disk = self.disk.lock();
        disk.begin_op()?;
        if !disk.dirs.contains(dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let children = disk.names.keys().filter(|path| path.parent() == Some(dir));
        Ok(children
            .filter_map(|path| path.file_name()?.to_str().map(str::to_owned))
            .collect())
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let mut disk = self.disk.lock();
        let deferred_result = disk.begin_mutating_op()?;
        let inode = match (mode, disk.names.get(path)) {
            // Direct I/O is not supported.
            (OpenMode::Direct, _) => return Err(io::ErrorKind::InvalidInput.into()),
            (OpenMode::Create, Some(_)) => return Err(io::ErrorKind::AlreadyExists.into()),
            (OpenMode::Create, None) => {
                if !path.parent().is_some_and(|dir| disk.dirs.contains(dir)) {
                    return Err(io::ErrorKind::NotFound.into());
                }
                disk.create_file(path)
            }
            (_, Some(inode)) => *inode,
            (_, None) => return Err(io::ErrorKind::NotFound.into()),
        };
        deferred_result?;
        Ok(Arc::new(MemoryFile {
            disk: self.disk.clone(),
            inode,
            writable: mode != OpenMode::Read,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut disk = self.disk.lock();
        let deferred_result = disk.begin_mutating_op()?;
        let inode = *disk.names.get(from).ok_or(io::ErrorKind::NotFound)?;
        disk.change_name(NameChange::Rename {
            from: from.to_path_buf(),
            to: to.to_path_buf(),
            inode,
        });
        deferred_result
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.disk.lock();
        let deferred_result = disk.begin_mutating_op()?;
        if !disk.names.contains_key(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        disk.change_name(NameChange::Remove {
            path: path.to_path_buf(),
        });
        deferred_result
    }

    /// Returns a made-up (device, inode) pair. Does not count as an operation, because it does not
    /// access the device.
    fn id(&self, path: &Path) -> io::Result<(u64, u64)> {
        let disk = self.disk.lock();
        match disk.names.get(path) {
            Some(inode) => Ok((0, *inode as u64)),
            // Directories have no inodes here, so they all share one id.
            None if disk.dirs.contains(path) => Ok((1, 0)),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut disk = self.disk.lock();
        disk.begin_op()?;
        disk.sync_names(dir);
        Ok(())
    }

    /// Locks the file at `path`, and stores `text`, which describes the holder, in it.
    fn lock(&self, path: &Path, text: &str) -> io::Result<Box<dyn Lock>> {
        let mut disk = self.disk.lock();
        disk.begin_op()?;
        if disk.locked.contains(path) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let inode = match disk.names.get(path) {
            Some(inode) => *inode,
            None => disk.create_file(path),
        };
        disk.set_len(inode, 0)?;
        disk.write(inode, 0, text.as_bytes())?;
        disk.locked.insert(path.to_path_buf());
        Ok(Box::new(MemoryLock {
            disk: self.disk.clone(),
            path: path.to_path_buf(),
        }))
    }
}

struct MemoryLock {
    disk: Arc<Mutex<Disk>>,
    path: PathBuf,
}

impl Lock for MemoryLock {}

impl Drop for MemoryLock {
    fn drop(&mut self) {
        self.disk.lock().locked.remove(&self.path);
    }
}

struct MemoryFile {
    disk: Arc<Mutex<Disk>>,
    inode: usize,
    writable: bool,
}

impl MemoryFile {
    fn check_writable(&self) -> io::Result<()> {
        match self.writable {
            true => Ok(()),
            false => Err(io::ErrorKind::PermissionDenied.into()),
        }
    }
}

impl File for MemoryFile {
    fn len(&self) -> io::Result<u64> {
        let mut disk = self.disk.lock();
        disk.begin_op()?;
        Ok(disk.inodes[self.inode].content.len() as u64)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut disk = self.disk.lock();
        disk.begin_op()?;
        let content = &disk.inodes[self.inode].content;
        let remaining = content.get(offset as usize..).unwrap_or_default();
        let read = remaining.len().min(buffer.len());
        buffer[..read].copy_from_slice(&remaining[..read]);
        Ok(read)
    }

    fn write_at(&self, offset: u64, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.check_writable()?;
        let mut bytes = Vec::new();
        slices.iter().for_each(|s| bytes.extend_from_slice(s));
        let half = bytes.len().div_ceil(2);
        let mut disk = self.disk.lock();
        match disk.next_fault()? {
            None => {}
            Some(Fault::Short) => bytes.truncate(half),
            Some(Fault::Full) => return Err(io::ErrorKind::StorageFull.into()),
            Some(fault) => {
                // On power loss the whole write reaches the cache, and `crash` decides how much of
                // it survives.
                if fault != Fault::PowerLoss {
                    bytes.truncate(half);
                }
                disk.write(self.inode, offset, &bytes)?;
                return Err(Disk::device_error());
            }
        }
        disk.write(self.inode, offset, &bytes)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.check_writable()?;
        let mut disk = self.disk.lock();
        let deferred_result = disk.begin_mutating_op()?;
        disk.set_len(self.inode, bytes)?;
        deferred_result
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let length = self.len()?;
        if bytes > length {
            self.set_len(bytes)
        } else {
            Ok(())
        }
    }

    fn sync(&self) -> io::Result<()> {
        let mut disk = self.disk.lock();
        match disk.next_fault()? {
            None | Some(Fault::Short) => {
                disk.sync(self.inode);
                Ok(())
            }
            Some(Fault::PowerLoss) => Err(Disk::device_error()),
            Some(fault) => {
                disk.fail_sync(self.inode);
                Err(Disk::error_of(fault))
            }
        }
    }
}
