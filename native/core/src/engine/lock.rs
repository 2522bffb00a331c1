//! The exclusive lock on a data directory: flock between processes, plus a registry within this
//! process.
//!
//! On Linux, flock belongs to the open file and so also excludes a second open in the same process.
//! Where flock is emulated (network file systems) it belongs to the process, which is why the
//! registry is needed. The kernel releases the lock when the process dies, so locks never go stale.
//! The lock file is never deleted, because two processes could then lock different files with the
//! same name.

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use super::cause::Cause;
use super::error::{EngineError, ErrorCode};
use crate::sys::{self, FileSystem, Lock};

pub const LOCK_FILE: &str = "LOCK";

/// The registry: the directories that this process has locked.
static OPEN_IN_PROCESS: Mutex<Option<HashSet<PathBuf>>> = Mutex::new(None);

/// Held while a data directory is open. Released on drop.
pub struct DirLock {
    file: Option<Box<dyn Lock>>,
    /// This directory's entry in `OPEN_IN_PROCESS`.
    key: PathBuf,
}

impl DirLock {
    /// Locks the existing directory `dir`. `memory_disk_name` identifies the in-memory file system
    /// that tests use, or is `None` for the real file system.
    ///
    /// @throws ERAFT_DATA_LOCKED with the holder's pid; ERAFT_IO if the lock file cannot be created
    pub fn acquire(
        fs: &dyn FileSystem,
        dir: &Path,
        memory_disk_name: Option<&str>,
    ) -> Result<DirLock, EngineError> {
        let key = match memory_disk_name {
            // Do not use `join`: an absolute path would replace the disk's name.
            Some(name) => PathBuf::from(format!("memory:{name}:{}", dir.display())),
            None => dir.canonicalize().map_err(|e| io_error(dir, &e))?,
        };
        if !OPEN_IN_PROCESS
            .lock()
            .get_or_insert_default()
            .insert(key.clone())
        {
            return Err(locked_error(dir, &std::process::id().to_string()));
        }
        // Created before the flock, so that an early return drops it and removes the registry
        // entry.
        let mut lock = DirLock { file: None, key };
        let path = dir.join(LOCK_FILE);
        // Takes the flock, and writes this process's pid into the file for error messages.
        match fs.lock(&path, &format!("{}\n", std::process::id())) {
            Ok(file) => lock.file = Some(file),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let text = sys::read_file(fs, &path).unwrap_or_default(); // empty if unreadable
                return Err(locked_error(dir, String::from_utf8_lossy(&text).trim()));
            }
            Err(error) => return Err(io_error(&path, &error)),
        }
        Ok(lock)
    }
}

impl Drop for DirLock {
    fn drop(&mut self) {
        // release the flock first, so that it is free once the registry entry is gone
        self.file = None;
        OPEN_IN_PROCESS
            .lock()
            .get_or_insert_default()
            .remove(&self.key);
    }
}

/// `holder` is the pid of the lock's holder, or empty if it is unknown.
fn locked_error(dir: &Path, holder: &str) -> EngineError {
    let is_this_process = holder == std::process::id().to_string();
    let (problem, remedy) = match (holder, is_this_process) {
        ("", _) => (
            "another process is using it".to_owned(),
            "stop the other process, or use another data directory".to_owned(),
        ),
        (_, true) => (
            format!("this process (pid {holder}) has already opened it"),
            "close the first store, reuse it, or open both with `shared: true`".to_owned(),
        ),
        (pid, false) => (
            format!("another eraft process is using it (pid {pid})"),
            format!("stop pid {pid}, or use another data directory"),
        ),
    };
    EngineError::detailed(
        ErrorCode::DataLocked,
        &format!("cannot open {}: {problem}", dir.display()),
        "two processes writing to one log would corrupt it",
        &remedy,
        "nothing was changed",
    )
    .with_cause(Cause::Locked {
        pid: holder.parse().ok(),
    })
}

/// Converts an I/O error on `path` into ERAFT_IO, with advice.
pub fn io_error(path: &Path, error: &io::Error) -> EngineError {
    describe_io_error(ErrorCode::Io, path, error)
}

/// Like `io_error`, for a failed write while the node is running. Running out of space, quota, file
/// descriptors or memory may be temporary, and becomes ERAFT_DISK_FULL, on which the caller
/// retries.
pub fn write_error(path: &Path, error: &io::Error) -> EngineError {
    let is_transient = sys::is_resource_exhaustion(error);
    let code = if is_transient {
        ErrorCode::DiskFull
    } else {
        ErrorCode::Io
    };
    describe_io_error(code, path, error)
}

fn describe_io_error(code: ErrorCode, path: &Path, error: &io::Error) -> EngineError {
    let remedy = match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "give the user that runs eraft read and write permission, or use another data directory"
        }
        io::ErrorKind::NotFound => "check the path: it or its parent directory does not exist",
        io::ErrorKind::AlreadyExists | io::ErrorKind::NotADirectory => {
            "use another path: a file exists where a directory is expected"
        }
        io::ErrorKind::StorageFull => "free space on this file system",
        _ => "check the disk and the system log",
    };
    EngineError::detailed(
        code,
        &format!("cannot use {}", path.display()),
        &error.to_string(),
        remedy,
        "no acknowledged write was affected",
    )
    .with_cause(Cause::Io(error.kind()))
}
