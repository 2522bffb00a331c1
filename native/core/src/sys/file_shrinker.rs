//! Frees the disk space of unlinked files gradually, by truncating them one chunk at a time.

use std::collections::VecDeque;
use std::io;

/// The number of bytes to free in one step. `wal/prealloc.rs` also fills files with zeros in steps
/// of this size. Freeing 64 MiB at once takes 20 ms on ext4 and blocks writes to all files. That
/// stalls the WALs of all nodes on the machine, and those nodes tend to compact their logs at the
/// same time.
pub(crate) const IO_CHUNK_BYTES: u64 = 1 << 20;

/// A queue of open, unlinked files with their remaining sizes, oldest first. A file must stay open
/// until it is empty, because closing it frees all its remaining space at once.
pub(crate) struct FileShrinker<F> {
    files: VecDeque<(F, u64)>,
    /// Truncates a file to the given length.
    set_len: fn(&F, u64) -> io::Result<()>,
}

impl<F> FileShrinker<F> {
    pub fn new(set_len: fn(&F, u64) -> io::Result<()>) -> FileShrinker<F> {
        FileShrinker {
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
        let excess = self.files.len().saturating_sub(count);
        self.files.drain(..excess);
    }

    /// Truncates the oldest file by one chunk. Returns false if the queue is empty.
    pub fn shrink_next_chunk(&mut self) -> bool {
        let Some((file, bytes)) = self.files.front_mut() else {
            return false;
        };
        *bytes = bytes.saturating_sub(IO_CHUNK_BYTES);
        // If truncation fails, closing the file frees its space.
        if *bytes == 0 || (self.set_len)(file, *bytes).is_err() {
            self.files.pop_front();
        }
        true
    }
}
