//! The exclusive lock on a data directory: flock between processes, plus a registry within this
//! process.
//!
//! On Linux, flock belongs to the open file and so also excludes a second open in the same process.
//! Where flock is emulated (network file systems) it belongs to the process, which is why the
//! registry is needed. The kernel releases the lock when the process dies, so locks never go stale.
//! The lock file is never deleted, because two processes could then lock different files with the
//! same name.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use super::cause::Cause;
use super::data_dir::{IDENTITY_FILE, LOCK_FILE};
use super::error::{EngineError, ErrorCode};
use super::os_error::io_error;
use crate::sys::{self, FileSystem, Lock};

/// The registry: the directories that this process has locked.
static OPEN_IN_PROCESS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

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
    /// @throws ERAFT_DATA_LOCKED with the holder's pid; ERAFT_IO if the lock file cannot be
    ///   created, or if this process runs as root and the directory belongs to another user
    pub fn acquire(
        fs: &dyn FileSystem,
        dir: &Path,
        memory_disk_name: Option<&str>,
    ) -> Result<DirLock, EngineError> {
        // The holder is written into the file for error messages.
        let lock_file = |path: &Path, holder: &str| fs.lock(path, &format!("{holder}\n"));
        DirLock::acquire_with(fs, dir, memory_disk_name, lock_file)
    }

    /// Like `acquire` on the real file system, but leaves the contents of the lock file as they are.
    /// They tell the next start whether the node has crashed.
    pub(super) fn acquire_without_writing(dir: &Path) -> Result<DirLock, EngineError> {
        let lock_file = |path: &Path, _: &str| sys::lock_without_writing(path);
        DirLock::acquire_with(&sys::RealFileSystem, dir, None, lock_file)
    }

    fn acquire_with(
        fs: &dyn FileSystem,
        dir: &Path,
        memory_disk_name: Option<&str>,
        lock_file: impl FnOnce(&Path, &str) -> io::Result<Box<dyn Lock>>,
    ) -> Result<DirLock, EngineError> {
        let mut holder_text = std::process::id().to_string();
        if memory_disk_name.is_none() {
            check_owner(dir)?;
            holder_text = format!("{holder_text} {}", pid_scope());
        }
        let key = match memory_disk_name {
            // Do not use `join`: an absolute path would replace the disk's name.
            Some(name) => PathBuf::from(format!("memory:{name}:{}", dir.display())),
            None => dir.canonicalize().map_err(|e| io_error(dir, &e))?,
        };
        if !OPEN_IN_PROCESS.lock().insert(key.clone()) {
            return Err(locked_error(dir, &holder_text));
        }
        // Created before the flock, so that an early return drops it and removes the registry
        // entry.
        let mut lock = DirLock { file: None, key };
        let path = dir.join(LOCK_FILE);
        match lock_file(&path, &holder_text) {
            Ok(file) => lock.file = Some(file),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let text = sys::read_file(fs, &path).unwrap_or_default(); // empty if unreadable
                return Err(locked_error(dir, String::from_utf8_lossy(&text).trim()));
            }
            Err(error) => return Err(io_error(&path, &error)),
        }
        Ok(lock)
    }

    /// Returns true if the last process that opened the directory did not close it.
    pub fn was_abandoned(&self) -> bool {
        self.file.as_ref().is_some_and(|file| file.was_abandoned())
    }
}

impl Drop for DirLock {
    fn drop(&mut self) {
        // Release the flock first, so that it is free once the registry entry is gone.
        self.file = None;
        OPEN_IN_PROCESS.lock().remove(&self.key);
    }
}

/// Refuses to use another user's directory as root. New files are private to the user who creates
/// them, so the directory's owner could never open it again.
fn check_owner(dir: &Path) -> Result<(), EngineError> {
    let Some(owner) = sys::owner_locked_out(dir, IDENTITY_FILE) else {
        return Ok(());
    };
    let dir = dir.display();
    Err(EngineError::detailed(
        ErrorCode::Io,
        &format!("cannot open {dir} as root: it belongs to uid {owner}"),
        "its owner could not read the files that root creates in it",
        &format!(
            "run this as the owner (sudo -u '#{owner}', or docker run --user {owner}). If only \
             root is to use it from now on: chown -R root {dir}"
        ),
        "nothing was changed",
    )
    .with_cause(Cause::Io(io::ErrorKind::PermissionDenied)))
}

/// Identifies the processes among which this process's pid is unique: the host name, followed by
/// the ids of the running kernel and of the pid namespace. Empty on systems without /proc.
fn pid_scope() -> String {
    let read = |name| std::fs::read_to_string(Path::new("/proc/sys/kernel").join(name));
    let host = read("hostname").unwrap_or_default();
    let boot = read("random/boot_id").unwrap_or_default();
    let namespace = std::fs::read_link("/proc/self/ns/pid").unwrap_or_default();
    let scope = format!("{} {} {}", host.trim(), boot.trim(), namespace.display());
    scope.trim().to_owned()
}

/// `holder` is the text of the lock file: the holder's pid and its `pid_scope`. Either may be
/// missing.
fn locked_error(dir: &Path, holder: &str) -> EngineError {
    let (pid, scope) = holder.split_once(' ').unwrap_or((holder, ""));
    let pid = pid.parse::<u32>().ok();
    let (host, ids) = scope.split_once(' ').unwrap_or_default();
    // The host name is not compared, because it can change while a process runs. Empty `ids`, from
    // a holder without /proc or on an in-memory disk, count as local.
    let is_local = pid_scope().ends_with(ids.trim());
    let (problem, remedy) = match pid {
        None => (
            "another process is using it".to_owned(),
            "stop the other process, or use another data directory".to_owned(),
        ),
        Some(pid) if !is_local => (
            format!(
                "an eraft process in another container or on another host is using it (host name \
                 {host}, pid {pid} there)"
            ),
            "stop eraft there, or give each container and host its own data directory".to_owned(),
        ),
        Some(pid) if pid == std::process::id() => (
            format!("this process (pid {pid}) has already opened it"),
            "close the first store, reuse it, or open both with `shared: true`".to_owned(),
        ),
        Some(pid) => (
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
        pid: pid.filter(|_| is_local),
    })
}
