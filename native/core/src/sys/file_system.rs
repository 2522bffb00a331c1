//! The `File` and `FileSystem` traits, and the operations and error tests built on them.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The mode for `FileSystem::open`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// An existing file, for reading.
    Read,
    /// An existing file, for reading and writing.
    Write,
    /// A new file, for reading and writing, with mode 0600. Fails if the file exists.
    Create,
    /// Like `Write`, but bypasses the page cache (`O_DIRECT`). Offsets, lengths and addresses must
    /// be multiples of `DIRECT_ALIGN`. Fails with `InvalidInput` if the file system does not
    /// support it.
    Direct,
}

/// The alignment that `OpenMode::Direct` requires.
pub const DIRECT_ALIGN: usize = 4096;

/// An open file. All reads and writes take an offset, so threads can share one handle.
pub trait File: Send + Sync {
    /// Returns the file's size in bytes.
    fn len(&self) -> io::Result<u64>;

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Reads up to `buffer.len()` bytes and returns their number, which is zero at the end of the
    /// file.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;

    /// Writes `slices` consecutively and returns the number of bytes written. The write may be
    /// short, but writes at least one byte of a non-empty input.
    fn write_at(&self, offset: u64, slices: &[IoSlice<'_>]) -> io::Result<usize>;

    /// Truncates or extends the file. New bytes read as zeros.
    fn set_len(&self, bytes: u64) -> io::Result<()>;

    /// Reserves disk space for the first `bytes` bytes and extends the file to that size. Does
    /// nothing if the file system does not support it. Fails with `StorageFull` if there is not
    /// enough space.
    fn allocate(&self, bytes: u64) -> io::Result<()>;

    /// Makes all previous writes durable (`fdatasync`). After an error, any write since the last
    /// successful sync may be lost. Syncing again does not make those writes durable, because the
    /// kernel has marked their pages clean.
    fn sync(&self) -> io::Result<()>;
}

/// Operations on files and directories. Creating, renaming or removing a file is durable only after
/// `sync_dir` on its directory.
pub trait FileSystem: Send + Sync {
    /// Creates a directory and its parents with mode 0700. Succeeds if the directory exists.
    fn create_dir(&self, path: &Path) -> io::Result<()>;

    /// Returns the sorted names of the files in a directory.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// Opens a file, or creates it.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>>;

    /// Renames a file atomically, replacing any existing file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Unlinks a file. Open handles remain usable.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Returns the device and inode number. Comparing them with an earlier result reveals whether
    /// the file at `path` has been replaced. Fails with `NotFound` if the path does not exist.
    fn id(&self, path: &Path) -> io::Result<(u64, u64)>;

    /// Makes the entries of a directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Locks the file at `path` and writes the human-readable `text` into it. The lock is held
    /// until the result is dropped or the process exits for any reason.
    ///
    /// Fails with `WouldBlock` if the file is already locked. `read_file` then returns the holder's
    /// text.
    fn lock(&self, path: &Path, text: &str) -> io::Result<Box<dyn Lock>>;
}

/// A held lock; released on drop.
pub trait Lock: Send + Sync {
    /// Returns true if the previous holder is known to have ended without releasing the lock.
    fn was_abandoned(&self) -> bool {
        false
    }
}

/// Reads exactly `buffer.len()` bytes. Fails with `UnexpectedEof` if the file is too short.
pub fn read_exact_at(file: &dyn File, mut offset: u64, mut buffer: &mut [u8]) -> io::Result<()> {
    while !buffer.is_empty() {
        match file.read_at(offset, buffer) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(read) => {
                offset += read as u64;
                buffer = &mut buffer[read..];
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Writes all of `slices`, continuing after short writes. Each system call takes at most
/// `SLICES_MAX` slices.
pub fn write_all_at(
    file: &dyn File,
    mut offset: u64,
    mut slices: &mut [IoSlice<'_>],
) -> io::Result<()> {
    IoSlice::advance_slices(&mut slices, 0); // drops leading empty slices
    while !slices.is_empty() {
        match file.write_at(offset, &slices[..slices.len().min(SLICES_MAX)]) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                offset += written as u64;
                IoSlice::advance_slices(&mut slices, written);
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// IOV_MAX of Linux and macOS.
const SLICES_MAX: usize = 1024;

/// Reads a whole file into memory.
pub fn read_file(fs: &dyn FileSystem, path: &Path) -> io::Result<Vec<u8>> {
    let file = fs.open(path, OpenMode::Read)?;
    let mut bytes = vec![0; file.len()? as usize];
    read_exact_at(&*file, 0, &mut bytes)?;
    Ok(bytes)
}

/// Atomically and durably replaces the file at `path` with `bytes`, using `<path>.tmp`. A crash
/// during the call leaves either the old or the new contents.
pub fn write_file_durably(fs: &dyn FileSystem, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = PathBuf::from(format!("{}.tmp", path.display()));
    unless_missing(fs.remove(&temporary))?;
    let file = fs.open(&temporary, OpenMode::Create)?;
    write_all_at(&*file, 0, &mut [IoSlice::new(bytes)])?;
    file.sync()?;
    fs.rename(&temporary, path)?;
    fs.sync_dir(
        path.parent()
            .expect("a file path must have a parent directory"),
    )
}

/// Returns `None` if the operation failed because its file or directory does not exist.
pub(crate) fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Returns true if the error means that disk space, quota, file descriptors or memory ran out. The
/// disk itself is healthy, so the operation may be retried, unless it was an fsync.
pub fn is_resource_exhaustion(error: &io::Error) -> bool {
    let kinds = [
        io::ErrorKind::StorageFull,
        io::ErrorKind::QuotaExceeded,
        io::ErrorKind::OutOfMemory,
    ];
    kinds.contains(&error.kind()) || is_open_limit_error(error)
}

/// Returns true if the process or the system has run out of file descriptors or kernel memory.
pub(super) fn is_open_limit_error(error: &io::Error) -> bool {
    let codes = [libc::EMFILE, libc::ENFILE, libc::ENOMEM];
    error
        .raw_os_error()
        .is_some_and(|code| codes.contains(&code))
}
