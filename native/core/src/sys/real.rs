//! The operating system's file system. `O_DIRECT` and `fallocate` are used only on Linux.

use std::ffi::{CString, c_int};
use std::fs;
use std::io::{self, IoSlice, Write};
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use super::file_system::{File, FileSystem, Lock, OpenMode, is_open_limit_error};

/// The number of attempts to open a file while file descriptors are exhausted. Short-lived
/// connections also use descriptors, so some are often free again soon.
const OPEN_ATTEMPTS_MAX: u32 = 100;
const OPEN_RETRY_DELAY: Duration = Duration::from_millis(20);
/// The number of attempts to open a directory in order to sync it. It is higher than
/// `OPEN_ATTEMPTS_MAX` because the sync follows a rename that cannot be undone, so giving up would
/// stop the node.
const DIR_SYNC_OPEN_ATTEMPTS_MAX: u32 = 3_000;

fn open_with_retry<T>(attempts: u32, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
    for _ in 1..attempts {
        match open() {
            Err(error) if is_open_limit_error(&error) => thread::sleep(OPEN_RETRY_DELAY),
            opened => return opened,
        }
    }
    open()
}

/// Opens a file with `openat`. On musl, the standard library would call `open`, whose errors the
/// addon changes for RocksDB (errno_shim.rs), so a lack of descriptors would look like a full disk.
fn open_file(path: &Path, flags: c_int) -> io::Result<fs::File> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let flags = flags | libc::O_CLOEXEC;
    loop {
        // SAFETY: `path` ends with a zero byte, and outlives the call.
        let fd = unsafe { libc::openat(libc::AT_FDCWD, path.as_ptr(), flags, 0o600) };
        if fd >= 0 {
            // SAFETY: the descriptor is new, so it has no other owner.
            return Ok(unsafe { fs::File::from_raw_fd(fd) });
        }
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }
}

/// Creates files with mode 0600 and directories with mode 0700. Refuses to open a file that is a
/// symbolic link.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealFileSystem;

impl FileSystem for RealFileSystem {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in open_with_retry(OPEN_ATTEMPTS_MAX, || fs::read_dir(dir))? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                // Skip names that are not UTF-8; eraft never creates them.
                names.extend(entry.file_name().into_string().ok());
            }
        }
        names.sort();
        Ok(names)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let flags = match mode {
            OpenMode::Read => libc::O_RDONLY,
            OpenMode::Write => libc::O_RDWR,
            OpenMode::Create => libc::O_RDWR | libc::O_CREAT | libc::O_EXCL,
            OpenMode::Direct => libc::O_RDWR | direct_flag()?,
        };
        let open = || open_file(path, flags | libc::O_NOFOLLOW);
        let file = open_with_retry(OPEN_ATTEMPTS_MAX, open)?;
        Ok(Arc::new(RealFile(file)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn id(&self, path: &Path) -> io::Result<(u64, u64)> {
        let metadata = fs::metadata(path)?;
        Ok((metadata.dev(), metadata.ino()))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let open = || open_file(dir, libc::O_RDONLY);
        open_with_retry(DIR_SYNC_OPEN_ATTEMPTS_MAX, open)?.sync_all()
    }

    fn lock(&self, path: &Path, text: &str) -> io::Result<Box<dyn Lock>> {
        let flock = Flock::acquire(open_file(path, LOCK_FILE_FLAGS)?)?;
        let mut file = &flock.0;
        // A holder that did not release the lock has left its text in the file.
        let was_abandoned = file
            .metadata()
            .is_ok_and(|metadata| metadata.len() > RELEASED_TEXT.len() as u64);
        // `text` only describes the lock's holder, so ignore errors: a full disk must not prevent
        // locking. Write first and truncate afterwards, so that the file keeps its allocated disk
        // block.
        if file.write_all(text.as_bytes()).is_ok() {
            let _ = file.set_len(text.len() as u64);
        }
        Ok(Box::new(RealLock {
            flock,
            was_abandoned,
        }))
    }
}

/// The contents of a released lock file. An empty file would lose its disk block.
const RELEASED_TEXT: &[u8] = b"\n";

const LOCK_FILE_FLAGS: c_int = libc::O_RDWR | libc::O_CREAT | libc::O_NOFOLLOW;

/// Takes the same lock as `FileSystem::lock`, but writes nothing into the file. It also works on a
/// file system that is mounted read-only.
pub(crate) fn lock_without_writing(path: &Path) -> io::Result<Box<dyn Lock>> {
    // NFS grants an exclusive lock only on a file that is open for writing.
    let file = open_file(path, LOCK_FILE_FLAGS)
        .or_else(|error| open_file(path, libc::O_RDONLY | libc::O_NOFOLLOW).or(Err(error)))?;
    Ok(Box::new(Flock::acquire(file)?))
}

/// An exclusive `flock` lock. It is released on drop or when the process exits.
struct Flock(fs::File);

impl Flock {
    fn acquire(file: fs::File) -> io::Result<Flock> {
        // SAFETY: `file` keeps the descriptor open during the call, and `flock` accesses no process
        // memory.
        match unsafe { libc::flock(file.as_raw_fd(), libc::LOCK_EX | libc::LOCK_NB) } {
            0 => Ok(Flock(file)),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

impl Lock for Flock {}

impl Drop for Flock {
    /// Unlocks explicitly. Closing the file is not enough, because a child forked by another thread
    /// shares the open file until it calls exec.
    fn drop(&mut self) {
        // SAFETY: `self.0` keeps the descriptor open during the call, and `flock` accesses no
        // process memory.
        unsafe { libc::flock(self.0.as_raw_fd(), libc::LOCK_UN) };
    }
}

/// A lock whose file names its holder until it is released.
struct RealLock {
    flock: Flock,
    was_abandoned: bool,
}

impl Lock for RealLock {
    fn was_abandoned(&self) -> bool {
        self.was_abandoned
    }
}

impl Drop for RealLock {
    fn drop(&mut self) {
        let _ = self.flock.0.write_all_at(RELEASED_TEXT, 0);
        let _ = self.flock.0.set_len(RELEASED_TEXT.len() as u64);
    }
}

struct RealFile(fs::File);

impl File for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(buffer, offset)
    }

    fn write_at(&self, offset: u64, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        if let [slice] = slices {
            return self.0.write_at(slice, offset);
        }
        let offset = libc::off_t::try_from(offset).map_err(|_| io::ErrorKind::FileTooLarge)?;
        let count = i32::try_from(slices.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
        // SAFETY: std guarantees that `IoSlice` has the layout of `iovec`. `slices` outlives the
        // call, and the kernel only reads its `count` elements and the bytes that they borrow.
        let written = unsafe {
            libc::pwritev(
                self.0.as_raw_fd(),
                slices.as_ptr().cast::<libc::iovec>(),
                count,
                offset,
            )
        };
        usize::try_from(written).map_err(|_| io::Error::last_os_error())
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.0.set_len(bytes)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        allocate(&self.0, bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}

#[cfg(target_os = "linux")]
fn direct_flag() -> io::Result<i32> {
    Ok(libc::O_DIRECT)
}

#[cfg(not(target_os = "linux"))]
fn direct_flag() -> io::Result<i32> {
    Err(io::ErrorKind::InvalidInput.into())
}

#[cfg(target_os = "linux")]
fn allocate(file: &fs::File, bytes: u64) -> io::Result<()> {
    let length = libc::off_t::try_from(bytes).map_err(|_| io::ErrorKind::FileTooLarge)?;
    // SAFETY: `file` keeps the descriptor open during the call, and `fallocate` accesses no process
    // memory.
    if unsafe { libc::fallocate(file.as_raw_fd(), 0, 0, length) } == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        // Preallocation is optional. A caller that needs the space must also write to the file.
        Some(libc::EOPNOTSUPP | libc::ENOSYS) => Ok(()),
        _ => Err(error),
    }
}

#[cfg(not(target_os = "linux"))]
fn allocate(_file: &fs::File, _bytes: u64) -> io::Result<()> {
    Ok(())
}
