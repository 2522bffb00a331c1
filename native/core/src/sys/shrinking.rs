//! Frees the disk space of unlinked files gradually, by truncating them one chunk at a time.

use std::collections::VecDeque;
use std::io;

/// The number of bytes to free, or to zero (`wal/spares.rs`), in one step. Freeing 64 MiB at once
/// takes 20 ms on ext4 and blocks writes to all files. That stalls the WALs of all nodes on the
/// machine, which tend to compact their logs at the same time.
pub(crate) const PIECE_BYTES: u64 = 1 << 20;

/// A queue of open, unlinked files with their remaining sizes, oldest first. Dropping a file frees
/// all its space at once.
pub(crate) struct Shrinking<F> {
    files: VecDeque<(F, u64)>,
    set_len: fn(&F, u64) -> io::Result<()>,
}

impl<F> Shrinking<F> {
    pub fn new(set_len: fn(&F, u64) -> io::Result<()>) -> Shrinking<F> {
        Shrinking {
            files: VecDeque::new(),
            set_len,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Adds an unlinked file of size `bytes`.
    pub fn push(&mut self, file: F, bytes: u64) {
        self.files.push_back((file, bytes));
    }

    /// Closes all but the `count` newest files, which frees their space immediately.
    pub fn keep_newest(&mut self, count: usize) {
        let old = self.files.len().saturating_sub(count);
        self.files.drain(..old);
    }

    /// Truncates the oldest file by one chunk. Returns false if the queue is empty.
    pub fn give_back(&mut self) -> bool {
        let Some((file, bytes)) = self.files.front_mut() else {
            return false;
        };
        *bytes = bytes.saturating_sub(PIECE_BYTES);
        // If truncation fails, closing the file frees its space.
        if *bytes == 0 || (self.set_len)(file, *bytes).is_err() {
            self.files.pop_front();
        }
        true
    }
}
