//! Frees the space of large deleted files gradually.
//!
//! RocksDB deletes 64 MiB files after each compaction. Freeing that much at once stalls the file
//! system (see `sys/file_shrinker.rs`). A background thread, the *reclaim thread*, therefore keeps
//! large files open, so that deleting one only unlinks it. The thread then truncates the file in
//! small steps.
//!
//! The scan for large files visits every file that RocksDB creates, so it also restricts the
//! permissions of each file to its owner.
//!
//! SAFETY: a file that is in use is never truncated.
//! Claim:   only files without any link are truncated.
//! Why:     an unlinked file can never be linked or opened again, and the engine unlinks a file
//!          only after its last reader has finished: RocksDB keeps a file while a version or an
//!          iterator references it.
//! Limits:  another process that still has the file open does see it truncated.
//! Assumes: WAL segments are not handled here (see `wal/prealloc.rs`).
//! Tested:  the test below.

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::data_dir::STORE_DIR;
use super::health::Health;
use super::job_queue::JobQueue;
use super::reserve::DiskSpace;
use crate::sys::{FileShrinker, IO_CHUNK_BYTES, restrict_to_owner};

/// How often to scan for new and unlinked files.
const SCAN_INTERVAL: Duration = Duration::from_millis(500);
/// The pause between two truncation steps.
const TRUNCATE_INTERVAL: Duration = Duration::from_millis(6);
/// Smaller files are cheap to delete, and are ignored.
const LARGE_FILE_BYTES: u64 = 8 * IO_CHUNK_BYTES;
/// Maximum number of file descriptors held open.
const OPEN_FILES_MAX: usize = 256;
/// Maximum number of files waiting to be truncated. Beyond that, the oldest are freed at once.
const QUEUED_FILES_MAX: usize = 32;

/// Body of the reclaim thread. Returns when the engine stops. The remaining files are then closed,
/// which frees their space at once. `signal` carries no jobs: it only wakes the thread to stop.
pub(crate) fn run(dir: &Path, disk_space: &DiskSpace, health: &Health, signal: &JobQueue<()>) {
    let mut reclaimer = FileReclaimer::new(dir.join(STORE_DIR));
    while !health.stopped() {
        if reclaimer.shrinker.is_empty() {
            reclaimer.scan();
        }
        let is_truncating = reclaimer.shrinker.shrink_next_chunk();
        // On a nearly full disk, close all files, which frees their space at once.
        if disk_space.is_store_full() || disk_space.is_nearly_full() {
            reclaimer.open_files.clear();
            reclaimer.shrinker.keep_newest(0);
        }
        let pause = match is_truncating {
            true => TRUNCATE_INTERVAL,
            false => SCAN_INTERVAL,
        };
        signal.wait(Some(pause), health);
    }
}

struct FileReclaimer {
    dir: PathBuf,
    /// The large files that are held open until they are unlinked.
    open_files: HashMap<PathBuf, File>,
    /// The queue of unlinked files that are being truncated.
    shrinker: FileShrinker<File>,
}

impl FileReclaimer {
    fn new(dir: PathBuf) -> FileReclaimer {
        FileReclaimer {
            dir,
            open_files: HashMap::new(),
            shrinker: FileShrinker::new(File::set_len),
        }
    }

    /// Queues unlinked files for truncation, and opens new large files. Skips files that cannot be
    /// accessed.
    fn scan(&mut self) {
        let unlinked: Vec<_> = self
            .open_files
            .extract_if(|_, file| file.metadata().is_ok_and(|metadata| metadata.nlink() == 0))
            .collect();
        for (_, file) in unlinked {
            let bytes = file.metadata().map_or(0, |metadata| metadata.len());
            self.shrinker.push(file, bytes);
        }
        self.shrinker.keep_newest(QUEUED_FILES_MAX);
        self.visit_files();
    }

    /// Restricts each file to its owner, and opens the large ones.
    fn visit_files(&mut self) {
        for entry in fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let path = entry.path();
            let Ok(metadata) = entry.metadata() else {
                continue;
            };
            restrict_to_owner(&path, &metadata);
            let is_large = metadata.is_file() && metadata.len() >= LARGE_FILE_BYTES;
            if !is_large
                || self.open_files.len() >= OPEN_FILES_MAX
                || self.open_files.contains_key(&path)
            {
                continue;
            }
            let file = OpenOptions::new()
                .write(true)
                .custom_flags(libc::O_NOFOLLOW)
                .open(&path);
            if let Ok(file) = file {
                self.open_files.insert(path, file);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create_file(path: &Path, bytes: u64) {
        File::create(path).unwrap().set_len(bytes).unwrap();
    }

    #[test]
    fn a_large_file_is_truncated_in_steps_after_its_last_link_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let [large_file, small, link] =
            ["000001.sst", "000002.sst", "link"].map(|n| dir.path().join(n));
        create_file(&large_file, LARGE_FILE_BYTES);
        create_file(&small, LARGE_FILE_BYTES - 1);
        let mut reclaimer = FileReclaimer::new(dir.path().into());
        reclaimer.scan();
        assert_eq!(
            reclaimer.open_files.keys().collect::<Vec<_>>(),
            [&large_file]
        );
        let observer = File::open(&large_file).unwrap();
        let bytes = || observer.metadata().unwrap().len();

        fs::hard_link(&large_file, &link).unwrap();
        fs::remove_file(&large_file).unwrap();
        reclaimer.scan();
        assert!(!reclaimer.shrinker.shrink_next_chunk());
        assert_eq!(bytes(), LARGE_FILE_BYTES, "the file still has another link");

        fs::remove_file(&link).unwrap();
        reclaimer.scan();
        assert!(reclaimer.shrinker.shrink_next_chunk());
        assert_eq!(bytes(), LARGE_FILE_BYTES - IO_CHUNK_BYTES);
        while reclaimer.shrinker.shrink_next_chunk() {}
        assert!(bytes() <= IO_CHUNK_BYTES && !link.exists());
        reclaimer.scan();
        assert!(reclaimer.open_files.is_empty() && reclaimer.shrinker.is_empty());
    }
}
