//! Preallocates *spare* files that become the WAL's next segments, and recycles or deletes
//! *retired* segments, those that are no longer needed.
//!
//! A new file is filled with zeros and synced before it holds frames. A frame's fsync then has no
//! metadata to commit, and an append cannot run out of disk space. A recycled file keeps its old
//! bytes. They are never mistaken for valid frames, because each frame carries the segment's number
//! and salt.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::WalError;
use super::layout::{spare_path, temporary_path};
use super::state::{Segment, SharedState, Spare, State};
use super::types::{DISK_FULL_RETRY, PAGE_BYTES, WalOptions};
use crate::debug_invariant;
use crate::sys::{self, File, FileShrinker, FileSystem, IO_CHUNK_BYTES, OpenMode};

/// Creates, recycles and deletes segment files in small steps.
pub struct Preallocator {
    fs: Arc<dyn FileSystem>,
    dir: PathBuf,
    options: WalOptions,
    /// Number of the last spare file. Numbers are not reused while the WAL is open, so a new file
    /// never takes the name of a deleted one.
    last_number: u64,
    /// Deleted files that are still open. They are truncated chunk by chunk, because freeing a
    /// large file at once would delay the writer's fsyncs.
    shrinker: FileShrinker<Arc<dyn File>>,
    partial: Option<PartialSpare>,
    /// How many times the size of the next spare was halved because the disk had no space for it.
    halvings: u32,
}

/// The number of spares to keep: one that is ready to become the next segment, and one that was
/// recycled from an obsolete segment. If the log is compacted as fast as it grows, the same files
/// are reused forever, and none has to be zeroed or deleted.
pub const SPARES_MAX: usize = 2;

/// Size of the fallback segment for a disk that has no space for a normal one. It holds votes and a
/// few records.
const SMALL_SEGMENT_BYTES: u64 = 128 * 1024;

/// If a full-size segment does not fit on the disk, its size is halved repeatedly, down to this
/// limit.
const HALVED_BYTES_MIN: u64 = 8 * 1024 * 1024;

/// The preallocator zeroes new spares and shrinks retired segments in chunks. This is the pause
/// between two chunks, unless the writer is waiting for a spare.
const THROTTLE_DELAY: Duration = Duration::from_millis(6);

/// A spare file that is still being filled with zeros.
struct PartialSpare {
    /// The number in its name. A segment that is recycled meanwhile gets a higher one.
    number: u64,
    path: PathBuf,
    file: Arc<dyn File>,
    /// The target size.
    bytes: u64,
    /// Number of bytes that are already zeroed and synced.
    zeroed_bytes: u64,
}

impl Preallocator {
    /// New files are numbered starting at `highest_number + 1`.
    pub fn new(
        fs: Arc<dyn FileSystem>,
        dir: PathBuf,
        options: WalOptions,
        highest_number: u64,
    ) -> Preallocator {
        Preallocator {
            fs,
            dir,
            options,
            last_number: highest_number,
            shrinker: FileShrinker::new(|file, bytes| file.set_len(bytes)),
            partial: None,
            halvings: 0,
        }
    }

    /// The main loop of the preallocator thread.
    pub fn run(&mut self, shared: &SharedState) -> Result<(), WalError> {
        loop {
            let was_spare_needed = shared.state.lock().writer_needs_spare;
            let made_progress = self.step(shared)?;
            let mut state = shared.state.lock();
            if state.failure.is_some() {
                return Ok(());
            }
            if state.writer_ended {
                drop(state);
                // Delete a spare that is only partly zeroed.
                return self.discard_partial();
            }
            if made_progress
                && self.has_incremental_work()
                && state.retired.is_empty()
                && !state.writer_needs_spare
            {
                shared
                    .wake_preallocator
                    .wait_for(&mut state, THROTTLE_DELAY);
            }
            if made_progress {
                continue;
            }
            if state.disk_full {
                state.needed_spare_failed = was_spare_needed && state.writer_needs_spare;
                shared
                    .wake_preallocator
                    .wait_for(&mut state, DISK_FULL_RETRY);
            } else if state.retired.is_empty() && !state.spares.is_empty() && !state.store_disk_full
            {
                shared.wake_preallocator.wait(&mut state);
            }
        }
    }

    /// Returns true while a file is being zeroed or shrunk chunk by chunk. The preallocator thread
    /// sleeps between chunks to throttle the I/O.
    fn has_incremental_work(&self) -> bool {
        self.partial.is_some() || !self.shrinker.is_empty()
    }

    /// Performs the first of these steps that applies: recycle or delete a retired segment; zero
    /// one chunk of a new spare; shrink a deleted file by one chunk. Returns false if there is no
    /// work or no disk space.
    pub fn step(&mut self, shared: &SharedState) -> Result<bool, WalError> {
        let (retired, spare_count, is_disk_full) = {
            let mut state = shared.state.lock();
            if state.failure.is_some() {
                return Ok(false);
            }
            if state.store_disk_full {
                drop(state);
                return self.free_space_for_store(shared);
            }
            let is_disk_full = state.disk_full;
            (state.retired.pop_front(), state.spares.len(), is_disk_full)
        };
        match retired {
            Some(segment) => {
                match self.recycle_or_delete(shared, &segment, spare_count < SPARES_MAX) {
                    Err(error) if error.is_resource_exhausted() => {
                        shared.state.lock().retired.push_front(segment);
                        Ok(self.handle_disk_full(shared))
                    }
                    recycled => recycled.map(|()| true),
                }
            }
            // While `disk_full` is set, an existing spare may be only the small fallback, so keep
            // trying to prepare a normal one.
            None if spare_count == 0 || is_disk_full => self.prepare_step(shared),
            None => Ok(self.shrinker.shrink_next_chunk()),
        }
    }

    /// Called while the store is out of disk space. Deletes all files that hold no live records,
    /// but keeps one small spare so that votes can still be persisted. Returns false if there was
    /// nothing to delete.
    ///
    /// The store has priority for disk space, because the log can only be compacted up to the index
    /// that the store has flushed.
    fn free_space_for_store(&mut self, shared: &SharedState) -> Result<bool, WalError> {
        let (retired, large_spares) = {
            let mut state = shared.state.lock();
            let small_bytes = small_spare_bytes(&state);
            let is_large = |spare: &mut Spare| spare.bytes > small_bytes;
            (
                std::mem::take(&mut state.retired),
                state.spares.extract_if(.., is_large).collect::<Vec<_>>(),
            )
        };
        let had_work =
            !retired.is_empty() || !large_spares.is_empty() || self.has_incremental_work();
        for segment in &retired {
            self.recycle_or_delete(shared, segment, /* needs_spare */ false)?;
        }
        for spare in large_spares {
            remove_if_exists(&*self.fs, &spare.path)?;
        }
        self.discard_partial()?;
        self.shrinker.keep_newest(0); // closes all deleted files, which frees their space
        if shared.state.lock().spares.is_empty() {
            self.prepare_small(shared)?;
        }
        // The WAL now has no normal spare, so it reports a full disk too.
        shared.report_disk_full();
        Ok(had_work)
    }

    /// Turns a retired segment into a spare if `needs_spare` is set and the file is suitable.
    /// Otherwise deletes it.
    fn recycle_or_delete(
        &mut self,
        shared: &SharedState,
        segment: &Arc<Segment>,
        needs_spare: bool,
    ) -> Result<(), WalError> {
        let bytes = segment.bytes();
        let reusable_sizes = shared.state.lock().reusable_sizes(&self.options);
        let has_suitable_size = reusable_sizes.contains(&bytes);
        // A file must not be reused while a reader still holds it. No new reader can appear,
        // because the segment is no longer in `State::segments`.
        let has_no_readers = Arc::strong_count(segment) == 1;
        if !(needs_spare && has_suitable_size && has_no_readers) {
            self.fs
                .remove(&segment.path)
                .map_err(WalError::io("remove", &segment.path))?;
            if has_no_readers && bytes > IO_CHUNK_BYTES {
                self.shrinker.push(segment.file.clone(), bytes);
            }
            return Ok(());
        }
        let number = self.take_number();
        self.add_spare(shared, number, &segment.path, segment.file.clone(), bytes)
    }

    fn take_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Zeroes one chunk of the next spare, creating the file first if necessary. Returns false if
    /// the disk is full; `disk_full` then stays set until a spare is ready.
    fn prepare_step(&mut self, shared: &SharedState) -> Result<bool, WalError> {
        let (number, prepared) = match self.partial.take() {
            None => {
                let bytes = self.next_spare_bytes(shared);
                let number = self.take_number();
                (number, self.create_partial(number, bytes))
            }
            Some(partial) => (partial.number, partial.zero_next_chunk()),
        };
        let result = prepared.and_then(|partial| match partial.zeroed_bytes < partial.bytes {
            true => {
                self.partial = Some(partial);
                Ok(())
            }
            false => self.add_spare(shared, number, &partial.path, partial.file, partial.bytes),
        });
        match result {
            Err(error) if error.is_resource_exhausted() => {
                self.remove_temporary(number)?;
                let failed_bytes = self.next_spare_bytes(shared);
                // Try half the size in the next step, unless the size is already at its minimum.
                self.halvings += 1;
                if self.next_spare_bytes(shared) < failed_bytes {
                    return Ok(true);
                }
                self.halvings = 0;
                Ok(self.handle_disk_full(shared))
            }
            result => {
                // Keep the count until the spare is complete. If the file system cannot reserve
                // space, any later chunk may still fail, and the next attempt must be smaller.
                if self.partial.is_none() {
                    self.halvings = 0;
                }
                result.map(|()| true)
            }
        }
    }

    /// Returns the size of the next spare: the preferred size, halved `halvings` times, but large
    /// enough for the next queued write.
    fn next_spare_bytes(&self, shared: &SharedState) -> u64 {
        let state = shared.state.lock();
        let preferred_bytes = state.next_segment_bytes(&self.options);
        // `min_segment_bytes` is just enough for the next write. Double it to leave space for later
        // writes.
        let min_bytes = HALVED_BYTES_MIN.max(2 * state.min_segment_bytes());
        // Writes are padded to whole pages, and must never extend the file.
        preferred_bytes
            .unbounded_shr(self.halvings)
            .next_multiple_of(PAGE_BYTES as u64)
            .max(min_bytes)
            .min(preferred_bytes)
    }

    /// Prepares a small spare in a single call, for a disk that has no space for a normal one.
    /// Succeeds without a spare if the small one does not fit either.
    pub fn prepare_small(&mut self, shared: &SharedState) -> Result<(), WalError> {
        let bytes = small_spare_bytes(&shared.state.lock());
        if bytes >= self.options.segment_bytes {
            return Ok(());
        }
        let number = self.take_number();
        let mut prepared = self.create_partial(number, bytes);
        while let Ok(partial) = &prepared
            && partial.zeroed_bytes < bytes
        {
            prepared = prepared.and_then(PartialSpare::zero_next_chunk);
        }
        let result = prepared
            .and_then(|partial| self.add_spare(shared, number, &partial.path, partial.file, bytes));
        // A small spare does not end the disk-full state, but `add_spare` has cleared the flag.
        shared.report_disk_full();
        match result {
            Err(error) if error.is_resource_exhausted() => self.remove_temporary(number),
            result => result,
        }
    }

    /// Deletes the partial file after its preallocation failed.
    fn remove_temporary(&self, number: u64) -> Result<(), WalError> {
        match remove_if_exists(&*self.fs, &temporary_path(&self.dir, number)) {
            Err(error) if error.is_resource_exhausted() => Ok(()), // the next `open` deletes it
            removed => removed,
        }
    }

    fn create_partial(&self, number: u64, bytes: u64) -> Result<PartialSpare, WalError> {
        let path = temporary_path(&self.dir, number);
        let file = self
            .fs
            .open(&path, OpenMode::Create)
            .map_err(WalError::io("create", &path))?;
        file.allocate(bytes)
            .map_err(WalError::io("allocate", &path))?;
        PartialSpare {
            number,
            path,
            file,
            bytes,
            zeroed_bytes: 0,
        }
        .zero_next_chunk()
    }

    /// Closes the deleted files that are still being shrunk, which frees their space at once, and
    /// returns true so that the caller retries. If there are none, sets `disk_full` and returns
    /// false.
    fn handle_disk_full(&mut self, shared: &SharedState) -> bool {
        if !self.shrinker.is_empty() {
            self.shrinker.keep_newest(0);
            return true;
        }
        shared.report_disk_full();
        false
    }

    /// Deletes the spare that is being prepared, if any.
    fn discard_partial(&mut self) -> Result<(), WalError> {
        match self.partial.take() {
            Some(partial) => remove_if_exists(&*self.fs, &partial.path),
            None => Ok(()),
        }
    }

    /// Durably renames a zeroed or recycled file to a spare, and hands it to the writer.
    fn add_spare(
        &self,
        shared: &SharedState,
        number: u64,
        old_path: &Path,
        file: Arc<dyn File>,
        bytes: u64,
    ) -> Result<(), WalError> {
        let path = spare_path(&self.dir, number);
        self.fs
            .rename(old_path, &path)
            .map_err(WalError::io("rename", old_path))?;
        // Sync the rename before the file is overwritten. Otherwise a crash could leave the new
        // contents under the old segment's name.
        self.fs
            .sync_dir(&self.dir)
            .map_err(WalError::sync(&self.dir))?;
        let was_full = {
            let mut state = shared.state.lock();
            state.writer_needs_spare = false;
            state.needed_spare_failed = false;
            state.spares.push(Spare { path, file, bytes });
            shared.wake_writer.notify_all();
            std::mem::replace(&mut state.disk_full, false)
        };
        if was_full {
            (shared.notify)();
        }
        Ok(())
    }
}

fn remove_if_exists(fs: &dyn FileSystem, path: &Path) -> Result<(), WalError> {
    sys::unless_missing(fs.remove(path)).map_err(WalError::io("remove", path))?;
    Ok(())
}

/// Returns the size of the spare kept on a full disk. Many groups or a large record raise it.
fn small_spare_bytes(state: &State) -> u64 {
    SMALL_SEGMENT_BYTES.max(2 * state.min_segment_bytes())
}

impl PartialSpare {
    /// Writes and syncs the next chunk of zeros.
    fn zero_next_chunk(mut self) -> Result<PartialSpare, WalError> {
        debug_invariant!(self.zeroed_bytes < self.bytes);
        let zeros = vec![0; IO_CHUNK_BYTES.min(self.bytes - self.zeroed_bytes) as usize];
        let mut slices = [IoSlice::new(&zeros)];
        sys::write_all_at(&*self.file, self.zeroed_bytes, &mut slices)
            .map_err(WalError::io("write", &self.path))?;
        // The file holds no frames and is deleted after an error, so this fsync may fail safely.
        self.file.sync().map_err(WalError::io("sync", &self.path))?;
        self.zeroed_bytes += zeros.len() as u64;
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::{Fault, MemoryFileSystem};
    use crate::wal::layout::segment_path;

    const DIR: &str = "/log";

    fn empty_wal(segment_bytes: u64) -> (Preallocator, SharedState, Arc<MemoryFileSystem>) {
        let options = WalOptions::stepped(segment_bytes);
        let clock = options.clock_micros.clone();
        let shared = SharedState::new(State::default(), Arc::new(|| ()), clock);
        let fs = Arc::new(MemoryFileSystem::new());
        fs.create_dir(Path::new(DIR)).unwrap();
        let preallocator = Preallocator::new(fs.clone(), DIR.into(), options, 0);
        (preallocator, shared, fs)
    }

    #[test]
    fn a_disk_that_fills_while_each_spare_is_zeroed_is_reported_as_full() {
        let (mut preallocator, shared, fs) = empty_wal(2 * HALVED_BYTES_MIN);
        for bytes in [2 * HALVED_BYTES_MIN, HALVED_BYTES_MIN] {
            preallocator.step(&shared).unwrap(); // creates the file, and zeroes its first chunk
            assert_eq!(fs.used_bytes(), bytes);
            fs.fail_at(fs.operation_count() + 1, Fault::Full);
            preallocator.step(&shared).unwrap();
        }
        assert!(shared.state.lock().disk_full);
    }

    #[test]
    fn a_halved_spare_consists_of_whole_pages() {
        let page_bytes = PAGE_BYTES as u64;
        let (mut preallocator, shared, fs) = empty_wal(2 * HALVED_BYTES_MIN + page_bytes);
        fs.set_capacity(Some(2 * HALVED_BYTES_MIN));
        preallocator.step(&shared).unwrap(); // the full size does not fit
        preallocator.step(&shared).unwrap();
        assert_eq!(fs.used_bytes(), HALVED_BYTES_MIN + page_bytes);
    }

    #[test]
    fn a_new_spare_does_not_replace_a_segment_that_was_recycled_while_it_was_zeroed() {
        let segment_bytes = 2 * IO_CHUNK_BYTES;
        let (mut preallocator, shared, fs) = empty_wal(segment_bytes);
        preallocator.step(&shared).unwrap(); // zeroes the first half of a new spare

        let path = segment_path(Path::new(DIR), 1);
        let file = fs.open(&path, OpenMode::Create).unwrap();
        let retired = Segment::new(1, path, &file, segment_bytes);
        shared.state.lock().retired.push_back(retired);
        preallocator.step(&shared).unwrap();
        // The writer takes the recycled file, and renames it only after its first sync.
        let recycled = shared.take_spare(segment_bytes).unwrap();

        preallocator.step(&shared).unwrap();
        let zeroed = shared.take_spare(segment_bytes).unwrap();
        assert_ne!(zeroed.path, recycled.path);
    }
}
