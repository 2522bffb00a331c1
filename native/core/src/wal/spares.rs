//! Preallocates *spare* files that become the next segments, and recycles or deletes obsolete
//! segments.
//!
//! A new file is filled with zeros and synced before it holds frames. A frame's fsync then has no
//! metadata to commit, and an append cannot run out of disk space. A recycled file keeps its old
//! bytes. They are never mistaken for valid frames, because each frame carries the segment's number
//! and the current salt.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::WalError;
use super::shared::{Shared, spare_path, temporary_path};
use super::state::{Segment, Spare};
use crate::sys::{self, File, Open, PIECE_BYTES, Shrinking};

/// Creates, recycles and deletes segment files in small steps.
pub struct Spares {
    /// Number of the last spare file. Numbers are not reused while the WAL is open, so a new file
    /// never takes the name of a deleted one.
    number: u64,
    shrinking: Shrinking<Arc<dyn File>>,
    preparing: Option<Preparing>,
    /// How many times the size of the next spare was halved because the disk had no space for it.
    halved: u32,
}

/// One spare is ready for the next rotation, and one more slot receives a recycled segment. A WAL
/// that is compacted as fast as it grows then reuses the same files, and never zeroes or deletes
/// one.
pub const SPARES_KEPT: usize = 2;

/// Size of the fallback segment for a disk that has no space for a normal one. It holds votes and a
/// few records.
const SHORT_BYTES: u64 = 128 * 1024;

/// If a full-size segment does not fit on the disk, its size is halved repeatedly, down to this
/// limit.
const HALVED_BYTES_MIN: u64 = 8 * 1024 * 1024;

/// A spare file that is still being filled with zeros. Its name has the number
/// `Preallocator::last_number`.
struct Preparing {
    path: PathBuf,
    file: Arc<dyn File>,
    /// The target size.
    bytes: u64,
    /// Number of bytes that are already zeroed and synced.
    zeros: u64,
}

impl Spares {
    /// New files are numbered starting at `highest_number + 1`.
    pub fn after(number: u64) -> Spares {
        Spares {
            number,
            shrinking: Shrinking::new(|file, bytes| file.set_len(bytes)),
            preparing: None,
            halved: 0,
        }
    }

    /// Returns true while a file is being zeroed or shrunk chunk by chunk. The thread sleeps
    /// between chunks to throttle the I/O.
    pub fn is_amid(&self) -> bool {
        self.preparing.is_some() || !self.shrinking.is_empty()
    }

    /// Performs the first of these steps that applies: recycle or delete a retired segment; zero
    /// one chunk of a new spare; shrink a deleted file by one chunk. Returns false if there is no
    /// work or no disk space.
    pub fn turn(&mut self, shared: &Shared) -> Result<bool, WalError> {
        let (retired, spares, full) = {
            let mut state = shared.state.lock();
            if state.failure.is_some() {
                return Ok(false);
            }
            if state.yields {
                drop(state);
                return self.yield_space(shared);
            }
            let full = state.disk_full;
            (state.retired.pop_front(), state.spares.len(), full)
        };
        match retired {
            Some(segment) => match self.recycle(shared, &segment, spares < SPARES_KEPT) {
                Err(error) if error.is_full() => {
                    shared.state.lock().retired.push_front(segment);
                    Ok(self.meet_full_disk(shared))
                }
                recycled => recycled.map(|()| true),
            },
            // After a full disk, the existing spare may be a small one, so prepare a normal one
            // too.
            None if spares == 0 || full => self.prepare(shared),
            None => Ok(self.shrinking.give_back()),
        }
    }

    /// Deletes all files that hold no records, except one small spare, so that votes can still be
    /// persisted. Returns false if there was nothing to delete.
    ///
    /// The store has priority for disk space, because the log can only be compacted up to the index
    /// that the store has flushed.
    fn yield_space(&mut self, shared: &Shared) -> Result<bool, WalError> {
        let (retired, mut given) = {
            let mut state = shared.state.lock();
            let long = |spare: &mut Spare| spare.bytes > SHORT_BYTES;
            (
                std::mem::take(&mut state.retired),
                state.spares.extract_if(.., long).collect::<Vec<_>>(),
            )
        };
        let amid = !retired.is_empty() || !given.is_empty() || self.is_amid();
        for segment in &retired {
            self.recycle(shared, segment, false)?;
        }
        for spare in given.drain(..) {
            remove_if_there(shared, &spare.path)?;
        }
        self.abandon(shared)?;
        self.shrinking.keep_newest(0);
        if shared.state.lock().spares.is_empty() {
            self.prepare_short(shared)?;
        }
        if !std::mem::replace(&mut shared.state.lock().disk_full, true) {
            (shared.notify)();
        }
        Ok(amid)
    }

    fn recycle(
        &mut self,
        shared: &Shared,
        segment: &Arc<Segment>,
        wanted: bool,
    ) -> Result<(), WalError> {
        let bytes = segment.bytes.load(Ordering::Relaxed);
        let next = shared.state.lock().next_segment_bytes(&shared.options);
        let fits = (next..=shared.options.segment_bytes).contains(&bytes);
        // A file must not be reused while a reader still holds it. No new reader can appear,
        // because the segment is no longer in `State::segments`.
        let free = Arc::strong_count(segment) == 1;
        if !(wanted && fits && free) {
            shared
                .fs
                .remove(&segment.path)
                .map_err(WalError::io("remove", &segment.path))?;
            if free && bytes > PIECE_BYTES {
                self.shrinking.push(segment.file.clone(), bytes);
            }
            return Ok(());
        }
        self.number += 1;
        let path = spare_path(&shared.dir, self.number);
        shared
            .fs
            .rename(&segment.path, &path)
            .map_err(WalError::io("rename", &segment.path))?;
        // Sync the rename before the file is overwritten. Otherwise a crash could leave the new
        // contents under the old segment's name.
        shared
            .fs
            .sync_dir(&shared.dir)
            .map_err(WalError::sync(&shared.dir))?;
        let file = segment.file.clone();
        self.offer(shared, Spare { path, file, bytes });
        Ok(())
    }

    /// Zeroes one chunk of the next spare, creating the file first if necessary. Returns false if
    /// the disk is full; `disk_full` then stays set until a spare is ready.
    fn prepare(&mut self, shared: &Shared) -> Result<bool, WalError> {
        let prepared = match self.preparing.take() {
            None => {
                let bytes = self.next_bytes(shared);
                self.begin(shared, bytes)
            }
            Some(preparing) => preparing.go_on(),
        };
        let done = prepared.and_then(|preparing| match preparing.zeros < preparing.bytes {
            true => {
                self.preparing = Some(preparing);
                Ok(())
            }
            false => self.finish(shared, preparing),
        });
        match done {
            Err(error) if error.is_full() => {
                self.clear_away(shared)?;
                let before = self.next_bytes(shared);
                self.halved += 1;
                if self.next_bytes(shared) < before {
                    return Ok(true);
                }
                self.halved = 0;
                Ok(self.meet_full_disk(shared))
            }
            done => {
                self.halved = 0;
                done.map(|()| true)
            }
        }
    }

    /// Returns the size of the next spare: the preferred size divided by two for each of
    /// `halvings`, but large enough for the next queued write.
    fn next_bytes(&self, shared: &Shared) -> u64 {
        let state = shared.state.lock();
        let wanted = state.next_segment_bytes(&shared.options);
        let least = HALVED_BYTES_MIN.max(2 * state.needed_bytes());
        (wanted >> self.halved.min(16)).max(least).min(wanted)
    }

    /// Prepares a small spare in a single call, for a disk that has no space for a normal one.
    /// Returns false if no spare was created.
    pub fn prepare_short(&mut self, shared: &Shared) -> Result<bool, WalError> {
        let needed = shared.state.lock().needed_bytes();
        let bytes = SHORT_BYTES.max(2 * needed);
        if bytes >= shared.options.segment_bytes {
            return Ok(false);
        }
        let mut prepared = self.begin(shared, bytes);
        while let Ok(preparing) = &prepared
            && preparing.zeros < bytes
        {
            prepared = prepared.and_then(Preparing::go_on);
        }
        let done = prepared.and_then(|preparing| self.finish(shared, preparing));
        shared.state.lock().disk_full = true; // the disk still has no space for a normal segment
        match done {
            Err(error) if error.is_full() => self.clear_away(shared).map(|()| false),
            done => done.map(|()| true),
        }
    }

    /// Deletes the partial file after its preallocation failed.
    fn clear_away(&self, shared: &Shared) -> Result<(), WalError> {
        match remove_if_there(shared, &temporary_path(&shared.dir, self.number)) {
            Err(error) if error.is_full() => Ok(()), // the next `open` deletes it
            removed => removed,
        }
    }

    fn begin(&mut self, shared: &Shared, bytes: u64) -> Result<Preparing, WalError> {
        self.number += 1;
        let path = temporary_path(&shared.dir, self.number);
        let file = shared
            .fs
            .open(&path, Open::Create)
            .map_err(WalError::io("create", &path))?;
        file.allocate(bytes)
            .map_err(WalError::io("allocate", &path))?;
        Preparing {
            path,
            file,
            bytes,
            zeros: 0,
        }
        .go_on()
    }

    fn finish(&mut self, shared: &Shared, preparing: Preparing) -> Result<(), WalError> {
        let Preparing {
            path: temporary,
            file,
            bytes,
            ..
        } = preparing;
        let path = spare_path(&shared.dir, self.number);
        shared
            .fs
            .rename(&temporary, &path)
            .map_err(WalError::io("rename", &temporary))?;
        shared
            .fs
            .sync_dir(&shared.dir)
            .map_err(WalError::sync(&shared.dir))?;
        self.offer(shared, Spare { path, file, bytes });
        Ok(())
    }

    /// Frees all deleted files that are still being shrunk, and returns true so that the caller
    /// retries. If there are none, sets `disk_full` and returns false.
    fn meet_full_disk(&mut self, shared: &Shared) -> bool {
        if !self.shrinking.is_empty() {
            self.shrinking.keep_newest(0);
            return true;
        }
        let news = !std::mem::replace(&mut shared.state.lock().disk_full, true);
        if news {
            (shared.notify)();
        }
        false
    }

    /// Deletes the spare that is being prepared, if any.
    pub fn abandon(&mut self, shared: &Shared) -> Result<(), WalError> {
        match self.preparing.take() {
            Some(preparing) => remove_if_there(shared, &preparing.path),
            None => Ok(()),
        }
    }

    fn offer(&self, shared: &Shared, spare: Spare) {
        let news = {
            let mut state = shared.state.lock();
            state.spare_wanted = false;
            state.spares.push(spare);
            shared.wake_writer.notify_all();
            std::mem::replace(&mut state.disk_full, false)
        };
        if news {
            (shared.notify)();
        }
    }
}

fn remove_if_there(shared: &Shared, path: &Path) -> Result<(), WalError> {
    match shared.fs.remove(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(WalError::io("remove", path)(error))
        }
        _ => Ok(()),
    }
}

impl Preparing {
    /// Writes and syncs the next chunk of zeros.
    fn go_on(mut self) -> Result<Preparing, WalError> {
        debug_assert!(self.zeros < self.bytes);
        let zeros = vec![0; PIECE_BYTES.min(self.bytes - self.zeros) as usize];
        let mut parts = [IoSlice::new(&zeros)];
        sys::write_all_at(&*self.file, self.zeros, &mut parts)
            .map_err(WalError::io("write", &self.path))?;
        self.file.sync().map_err(WalError::io("sync", &self.path))?;
        self.zeros += zeros.len() as u64;
        Ok(self)
    }
}
