//! An in-memory file system on which a removed file occupies space until it is closed, as on a real
//! disk.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use eraft_core::sys::{File, FileSystem, Lock, MemoryFileSystem, OpenMode};

#[derive(Clone)]
pub struct DeferredFreeFs {
    inner: MemoryFileSystem,
    /// The size of the disk in bytes.
    capacity: u64,
    files: Arc<Mutex<TrackedFiles>>,
}

#[derive(Default)]
struct TrackedFiles {
    /// The most recently opened handle of each path. Dropping a handle closes the file, after which
    /// `Weak::upgrade` returns `None`.
    by_path: BTreeMap<PathBuf, Weak<dyn File>>,
    /// The handles of removed files. Only those that are still open occupy space.
    removed: Vec<Weak<dyn File>>,
}

impl DeferredFreeFs {
    pub fn new(capacity: u64) -> DeferredFreeFs {
        DeferredFreeFs {
            inner: MemoryFileSystem::new(),
            capacity,
            files: Arc::default(),
        }
    }

    /// Returns the total size of the files that are removed but still open.
    pub fn removed_but_open_bytes(&self) -> u64 {
        let files = self.files.lock().unwrap();
        let open = files.removed.iter().filter_map(Weak::upgrade);
        open.map(|file| file.len().unwrap()).sum()
    }

    /// `inner` frees a file's space as soon as it is removed. To compensate, this lowers the
    /// capacity of `inner` by the size of the files that are removed but still open.
    fn update_inner_capacity(&self) {
        let available = self.capacity.saturating_sub(self.removed_but_open_bytes());
        self.inner.set_capacity(Some(available));
    }
}

impl FileSystem for DeferredFreeFs {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.inner.list(dir)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let handle: Arc<dyn File> = Arc::new(Handle {
            file: self.inner.open(path, mode)?,
            disk: self.clone(),
        });
        let mut files = self.files.lock().unwrap();
        files
            .by_path
            .insert(path.to_owned(), Arc::downgrade(&handle));
        Ok(handle)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut files = self.files.lock().unwrap();
        if let Some(file) = files.by_path.remove(from) {
            files.by_path.insert(to.to_owned(), file);
        }
        self.inner.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut files = self.files.lock().unwrap();
        if let Some(file) = files.by_path.remove(path) {
            files.removed.push(file);
        }
        self.inner.remove(path)
    }

    /// Returns the file's identity, like a device and inode number.
    fn id(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.inner.id(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner.sync_dir(dir)
    }

    fn lock(&self, path: &Path, holder_name: &str) -> io::Result<Box<dyn Lock>> {
        self.inner.lock(path, holder_name)
    }
}

/// An open file that calls `update_inner_capacity` before each operation that can use more space.
struct Handle {
    file: Arc<dyn File>,
    disk: DeferredFreeFs,
}

impl File for Handle {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(offset, buffer)
    }

    fn write_at(&self, offset: u64, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.disk.update_inner_capacity();
        self.file.write_at(offset, slices)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.disk.update_inner_capacity();
        self.file.set_len(bytes)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.disk.update_inner_capacity();
        self.file.allocate(bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }
}
