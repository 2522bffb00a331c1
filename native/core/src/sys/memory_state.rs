//! The state of a `MemoryFileSystem`, the simulated disk of tests: the contents that reads see
//! (like a page cache), the durable contents, and the unsynced changes between them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use super::prng::Prng;

/// A fault to inject into one operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The device fails with `EIO`. A write stores only its first half, and a sync loses some of
    /// the unsynced changes.
    Error,
    /// The operation fails with `ENOSPC`.
    Full,
    /// A write stores its first half and returns that length. Other operations succeed.
    Short,
    /// Power is lost. This operation may or may not take effect, and all later ones fail. Call
    /// `crash` to get the resulting disk.
    PowerLoss,
}

/// The unit of atomic writes.
const SECTOR_BYTES: usize = 512;

/// A directory change that is not durable yet.
#[derive(Clone)]
pub(super) enum NameChange {
    Create {
        path: PathBuf,
        inode: usize,
    },
    Rename {
        from: PathBuf,
        to: PathBuf,
        inode: usize,
    },
    Remove {
        path: PathBuf,
    },
}

/// A file: the contents that reads see, the durable contents, and the unsynced changes in order.
#[derive(Clone, Default)]
pub(super) struct Inode {
    pub(super) content: Vec<u8>,
    durable: Vec<u8>,
    pending: Vec<Change>,
}

#[derive(Clone)]
enum Change {
    /// A write within one sector.
    Write { offset: usize, bytes: Vec<u8> },
    /// The file's new length.
    Length(usize),
}

#[derive(Default)]
pub(super) struct Disk {
    pub(super) inodes: Vec<Inode>,
    pub(super) dirs: BTreeSet<PathBuf>,
    /// The index into `inodes` of each file, by path.
    pub(super) names: BTreeMap<PathBuf, usize>,
    /// Paths of the lock files that are held.
    pub(super) locked: BTreeSet<PathBuf>,
    /// The faults to inject, by operation number.
    pub(super) faults: BTreeMap<u64, Fault>,
    pub(super) operation_count: u64,
    /// The limit on `used_bytes`, if any.
    pub(super) capacity: Option<u64>,
    durable_names: BTreeMap<PathBuf, usize>,
    pending_names: Vec<NameChange>,
    power_lost: bool,
}

impl Disk {
    pub(super) fn device_error() -> io::Error {
        io::Error::from_raw_os_error(libc::EIO)
    }

    pub(super) fn error_of(fault: Fault) -> io::Error {
        match fault {
            Fault::Full => io::ErrorKind::StorageFull.into(),
            _ => Self::device_error(),
        }
    }

    /// Counts an operation and returns the fault to inject into it, if any. Fails if power was lost
    /// earlier.
    pub(super) fn next_fault(&mut self) -> io::Result<Option<Fault>> {
        if self.power_lost {
            return Err(Self::device_error());
        }
        self.operation_count += 1;
        let fault = self.faults.remove(&self.operation_count);
        self.power_lost = fault == Some(Fault::PowerLoss);
        Ok(fault)
    }

    /// Starts an operation that has no effect if it fails, even if the cause is a power loss.
    /// Compare `begin_mutating_op`. `Fault::Short`, a short write, affects only writes and is
    /// ignored here.
    pub(super) fn begin_op(&mut self) -> io::Result<()> {
        match self.next_fault()? {
            None | Some(Fault::Short) => Ok(()),
            Some(fault) => Err(Self::error_of(fault)),
        }
    }

    /// Starts an operation that may take effect despite a power loss. Returns:
    /// - `Err` if the operation must fail without effect;
    /// - `Ok(Ok(()))` if the caller must perform it and succeed;
    /// - `Ok(Err(_))` if power was lost: the caller must perform it, and then return that error.
    pub(super) fn begin_mutating_op(&mut self) -> io::Result<io::Result<()>> {
        match self.next_fault()? {
            None | Some(Fault::Short) => Ok(Ok(())),
            Some(Fault::PowerLoss) => Ok(Err(Self::device_error())),
            Some(fault) => Err(Self::error_of(fault)),
        }
    }

    /// Creates an empty file, and returns its inode.
    pub(super) fn create_file(&mut self, path: &Path) -> usize {
        let path = path.to_path_buf();
        let inode = self.inodes.len();
        self.inodes.push(Inode::default());
        self.change_name(NameChange::Create { path, inode });
        inode
    }

    /// Returns the total size of the files that still have a name.
    pub(super) fn used_bytes(&self) -> u64 {
        let linked: BTreeSet<usize> = self.names.values().copied().collect();
        linked
            .iter()
            .map(|&inode| self.inodes[inode].content.len() as u64)
            .sum()
    }

    fn free_bytes(&self) -> u64 {
        self.capacity.map_or(u64::MAX, |capacity| {
            capacity.saturating_sub(self.used_bytes())
        })
    }

    /// Writes as many bytes as fit. Fails with `StorageFull` if none fit.
    pub(super) fn write(&mut self, inode: usize, offset: u64, bytes: &[u8]) -> io::Result<usize> {
        let length = self.inodes[inode].content.len() as u64;
        let end_max = length.saturating_add(self.free_bytes());
        let writable_bytes = (end_max.saturating_sub(offset)).min(bytes.len() as u64) as usize;
        if writable_bytes == 0 && !bytes.is_empty() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let offset = offset as usize;
        let file = &mut self.inodes[inode];
        if offset + writable_bytes > file.content.len() {
            file.content.resize(offset + writable_bytes, 0);
            file.pending.push(Change::Length(offset + writable_bytes));
        }
        let mut written_bytes = 0;
        while written_bytes < writable_bytes {
            let start = offset + written_bytes;
            let count = (SECTOR_BYTES - start % SECTOR_BYTES).min(writable_bytes - written_bytes);
            file.write_sector(start, &bytes[written_bytes..written_bytes + count]);
            written_bytes += count;
        }
        Ok(writable_bytes)
    }

    pub(super) fn set_len(&mut self, inode: usize, bytes: u64) -> io::Result<()> {
        let growth = bytes.saturating_sub(self.inodes[inode].content.len() as u64);
        if growth > self.free_bytes() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = &mut self.inodes[inode];
        file.content.resize(bytes as usize, 0);
        file.pending.push(Change::Length(bytes as usize));
        Ok(())
    }

    pub(super) fn sync(&mut self, inode: usize) {
        let file = &mut self.inodes[inode];
        for change in std::mem::take(&mut file.pending) {
            change.apply(&mut file.durable);
        }
    }

    /// Simulates a failed sync: some pending changes become durable, and the others never will.
    pub(super) fn fail_sync(&mut self, inode: usize) {
        let mut prng = Prng::new(self.operation_count);
        let file = &mut self.inodes[inode];
        file.durable = file.surviving_content(&mut prng);
        file.pending.clear();
    }

    pub(super) fn change_name(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.pending_names.push(change);
    }

    /// Makes the pending changes of directory `dir` durable.
    pub(super) fn sync_names(&mut self, dir: &Path) {
        for change in std::mem::take(&mut self.pending_names) {
            if change.dir() == Some(dir) {
                change.apply(&mut self.durable_names);
            } else {
                self.pending_names.push(change);
            }
        }
    }

    /// Returns a copy of the disk after a power loss: all synced data, and a subset of the unsynced
    /// changes that `seed` chooses.
    pub(super) fn after_crash(&self, seed: u64) -> Self {
        let mut prng = Prng::new(seed);
        let mut names = self.durable_names.clone();
        let survivors = choose_survivors(&mut prng, self.pending_names.len());
        for (change, survives) in self.pending_names.iter().zip(survivors) {
            if survives {
                change.apply(&mut names);
            }
        }
        let contents = self
            .inodes
            .iter()
            .map(|file| file.surviving_content(&mut prng));
        let inodes = contents.map(Inode::from_durable).collect();
        self.restarted_with(inodes, names)
    }

    /// Returns a copy of the disk in which all changes are durable, as after a clean shutdown.
    pub(super) fn clean_copy(&self) -> Self {
        let contents = self.inodes.iter().map(|file| file.content.clone());
        self.restarted_with(
            contents.map(Inode::from_durable).collect(),
            self.names.clone(),
        )
    }

    fn restarted_with(&self, inodes: Vec<Inode>, names: BTreeMap<PathBuf, usize>) -> Self {
        Self {
            inodes,
            dirs: self.dirs.clone(),
            durable_names: names.clone(),
            names,
            capacity: self.capacity,
            ..Self::default()
        }
    }
}

impl Inode {
    fn from_durable(content: Vec<u8>) -> Self {
        Self {
            durable: content.clone(),
            content,
            pending: Vec::new(),
        }
    }

    /// Flips the bits of `mask` in a durable byte.
    pub(super) fn flip_bits(&mut self, offset: usize, mask: u8) {
        self.durable[offset] ^= mask;
        self.content[offset] ^= mask;
    }

    /// Writes within one sector. Skips a write that changes neither `content` nor `durable`, such
    /// as zeros over zeros. Bytes past the end of `durable` count as zeros.
    fn write_sector(&mut self, offset: usize, bytes: &[u8]) {
        let range = offset..offset + bytes.len();
        let durable = self.durable.get(offset..).unwrap_or_default();
        let durable_len = durable.len().min(bytes.len());
        let is_unchanged = self.content[range.clone()] == *bytes
            && durable[..durable_len] == bytes[..durable_len]
            && bytes[durable_len..].iter().all(|&byte| byte == 0);
        if !is_unchanged {
            self.content[range].copy_from_slice(bytes);
            let bytes = bytes.to_vec();
            self.pending.push(Change::Write { offset, bytes });
        }
    }

    /// Returns the durable contents with a random subset of the pending changes applied.
    fn surviving_content(&self, prng: &mut Prng) -> Vec<u8> {
        let mut bytes = self.durable.clone();
        if self.pending.is_empty() {
            return bytes;
        }
        let survivors = choose_survivors(prng, self.pending.len());
        // Once a sector loses a change, it also loses all later changes.
        let mut frozen_sectors: BTreeSet<usize> = BTreeSet::new();
        for (change, survives) in self.pending.iter().zip(survivors) {
            let sector = match change {
                Change::Write { offset, .. } => offset / SECTOR_BYTES,
                // Length changes use an imaginary sector, so that losing one loses all later ones.
                Change::Length(_) => usize::MAX,
            };
            if !survives {
                frozen_sectors.insert(sector);
            }
            if !frozen_sectors.contains(&sector) {
                change.apply(&mut bytes);
            }
        }
        bytes
    }
}

/// Decides which of `count` unsynced changes survive a crash: all, none, a prefix, or each one with
/// probability 1/2.
fn choose_survivors(prng: &mut Prng, count: usize) -> impl Iterator<Item = bool> {
    let crash_mode = prng.below(4);
    let prefix_len = prng.below(count as u64 + 1) as usize;
    (0..count).map(move |position| match crash_mode {
        0 => true,
        1 => false,
        2 => position < prefix_len,
        _ => prng.below(2) == 0,
    })
}

impl Change {
    /// Applies the change. A write past the end is dropped, because the length change that it
    /// depends on was lost.
    fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            Change::Length(length) => bytes.resize(*length, 0),
            Change::Write {
                offset,
                bytes: written,
            } => {
                let end = (offset + written.len()).min(bytes.len());
                if *offset < end {
                    bytes[*offset..end].copy_from_slice(&written[..end - offset]);
                }
            }
        }
    }
}

impl NameChange {
    fn dir(&self) -> Option<&Path> {
        match self {
            NameChange::Create { path, .. } | NameChange::Remove { path } => path.parent(),
            NameChange::Rename { to, .. } => to.parent(),
        }
    }

    fn apply(&self, names: &mut BTreeMap<PathBuf, usize>) {
        match self {
            NameChange::Create { path, inode } => {
                names.insert(path.clone(), *inode);
            }
            NameChange::Rename { from, to, inode } => {
                if names.get(from) == Some(inode) {
                    names.remove(from);
                }
                names.insert(to.clone(), *inode);
            }
            NameChange::Remove { path } => {
                names.remove(path);
            }
        }
    }
}
