//! Frees the space of large deleted files gradually.
//!
//! RocksDB deletes 64 MiB files after each compaction, and old snapshots are deleted too. Freeing
//! that much at once stalls the file system (see `sys/shrinking.rs`). This thread therefore keeps
//! large files open, so that deleting one only unlinks it. `FileReclaimer` then truncates the file
//! in small steps.
//!
//! SAFETY: a file that is in use is never truncated.
//! Claim:   only files without any link are truncated.
//! Why:     an unlinked file can never be linked or opened again, and the engine unlinks a file
//!          only after its last reader has finished. RocksDB keeps a file while a version or an
//!          iterator references it, and a snapshot is held while it is read
//!          (`snapshots/catalog.rs`). Another process that still has the file open does see it
//!          truncated.
//! Assumes: WAL segments are not handled here (see `wal/spares.rs`).
//! Tested:  the test below.

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::core::Core;
use super::snapshots;
use crate::sys::{PIECE_BYTES, Shrinking, restrict};

/// How often to scan for new and unlinked files.
const LOOK: Duration = Duration::from_millis(500);
/// The pause between two truncation steps.
const REST: Duration = Duration::from_millis(6);
/// Smaller files are cheap to delete, and are ignored.
const LARGE_BYTES: u64 = 8 * PIECE_BYTES;
/// Maximum number of file descriptors held open.
const HELD_MAX: usize = 256;
/// Maximum number of files waiting to be truncated. Beyond that, the oldest are freed at once.
const WAITING_MAX: usize = 32;

/// Wakes the reclaim thread when the engine stops.
#[derive(Default)]
pub(crate) struct Stopping {
    lock: Mutex<()>,
    wake: Condvar,
}

impl Stopping {
    pub fn interrupt(&self) {
        let _held = self.lock.lock();
        self.wake.notify_all();
    }
}

/// Body of the reclaim thread. Returns when the engine stops, which frees the remaining files at
/// once.
pub(crate) fn run(core: &Core) {
    let mut removed = Removed::new(vec![core.dir.join("store"), snapshots::folder(&core.dir)]);
    while !core.stopped() {
        if removed.shrinking.is_empty() {
            removed.look();
        }
        let amid = removed.shrinking.give_back();
        if core.store_full.load(Ordering::Relaxed) {
            removed.shrinking.keep_newest(0);
        }
        let mut held = core.removed.lock.lock();
        if !core.stopped() {
            core.removed
                .wake
                .wait_for(&mut held, if amid { REST } else { LOOK });
        }
    }
}

struct Removed {
    folders: Vec<PathBuf>,
    held: HashMap<PathBuf, File>,
    shrinking: Shrinking<File>,
}

impl Removed {
    fn new(folders: Vec<PathBuf>) -> Removed {
        Removed {
            folders,
            held: HashMap::new(),
            shrinking: Shrinking::new(File::set_len),
        }
    }

    /// Queues unlinked files for truncation, and opens new large files. Skips files that cannot be
    /// accessed.
    fn look(&mut self) {
        let gone: Vec<_> = self
            .held
            .extract_if(|_, file| file.metadata().is_ok_and(|of| of.nlink() == 0))
            .collect();
        for (_, file) in gone {
            let bytes = file.metadata().map_or(0, |of| of.len());
            self.shrinking.push(file, bytes);
        }
        self.shrinking.keep_newest(WAITING_MAX);
        for folder in self.folders.clone() {
            self.hold(&folder);
        }
    }

    fn hold(&mut self, folder: &Path) {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let path = entry.path();
            let Ok(of) = entry.metadata() else { continue };
            restrict(&path, &of);
            let large = of.is_file() && of.len() >= LARGE_BYTES;
            if !large || self.held.len() >= HELD_MAX || self.held.contains_key(&path) {
                continue;
            }
            let file = OpenOptions::new()
                .write(true)
                .custom_flags(libc::O_NOFOLLOW)
                .open(&path);
            if let Ok(file) = file {
                self.held.insert(path, file);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(path: &Path, bytes: u64) {
        File::create(path).unwrap().set_len(bytes).unwrap();
    }

    #[test]
    fn a_large_file_goes_in_pieces_once_its_last_name_is_gone() {
        let dir = tempfile::tempdir().unwrap();
        let [large, small, link] = ["000001.sst", "000002.sst", "link"].map(|n| dir.path().join(n));
        write(&large, LARGE_BYTES);
        write(&small, LARGE_BYTES - 1);
        let mut removed = Removed::new(vec![dir.path().into(), dir.path().join("missing")]);
        removed.look();
        assert_eq!(removed.held.keys().collect::<Vec<_>>(), [&large]);
        let witness = File::open(&large).unwrap();
        let bytes = || witness.metadata().unwrap().len();

        fs::hard_link(&large, &link).unwrap();
        fs::remove_file(&large).unwrap();
        fs::rename(&link, dir.path().join("x").with_extension("tiny")).unwrap();
        removed.look();
        assert!(!removed.shrinking.give_back());
        assert_eq!(bytes(), LARGE_BYTES, "the file still has another link");

        fs::remove_file(dir.path().join("x.tiny")).unwrap();
        removed.look();
        assert!(removed.shrinking.give_back());
        assert_eq!(bytes(), LARGE_BYTES - PIECE_BYTES);
        while removed.shrinking.give_back() {}
        assert!(bytes() <= PIECE_BYTES && !dir.path().join("x.tiny").exists());
        removed.look();
        assert!(removed.held.is_empty() && removed.shrinking.is_empty());
    }
}
