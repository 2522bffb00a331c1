//! Reports the contents of a closed WAL without modifying it.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use super::WalError;
use super::layout::segment_numbers;
use super::recovery::recover;
use super::repair_state::RepairState;
use super::types::GroupState;
use crate::sys::{File, FileSystem, Lock, OpenMode};

/// The state that opening the WAL would recover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSummary {
    /// Number of segments, the files of the WAL.
    pub segments: usize,
    /// Total size of the segments.
    pub bytes: u64,
    /// The log and Raft state of each Raft group.
    pub groups: Vec<GroupState>,
}

/// Runs recovery in read-only mode. Like `Wal::open`, it reads all segments in full. Errors:
/// `Corrupted`, `UnsupportedFormat`, `Io`.
pub fn inspect_log(fs: &dyn FileSystem, dir: &Path) -> Result<LogSummary, WalError> {
    let names = fs.list(dir).map_err(WalError::io("list", dir))?;
    let segment_ids = segment_numbers(&names);
    // Exists only while the repair of an earlier corruption is unfinished.
    let repair_state = RepairState::read(fs, dir)?;
    let recovered = recover(
        &ReadOnlyFileSystem(fs),
        dir,
        &segment_ids,
        repair_state.as_ref(),
    )?;
    let state = recovered.state;
    let sizes = state.segments.values();
    let sizes = sizes.map(|tracked_segment| {
        tracked_segment
            .segment
            .bytes
            .load(std::sync::atomic::Ordering::Relaxed)
    });
    Ok(LogSummary {
        segments: state.segments.len(),
        bytes: sizes.sum(),
        groups: state
            .groups
            .iter()
            .map(|(group_id, group)| group.recovered_state(*group_id))
            .collect(),
    })
}

/// A wrapper that rejects all modifications, with one exception. Recovery rewrites the most recent
/// write in the WAL, unchanged, to force it to disk. A write that changes no byte is therefore
/// skipped and reported as successful.
struct ReadOnlyFileSystem<'a>(&'a dyn FileSystem);

struct ReadOnlyFile(Arc<dyn File>);

fn read_only_error<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl FileSystem for ReadOnlyFileSystem<'_> {
    fn create_dir(&self, _path: &Path) -> io::Result<()> {
        read_only_error()
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.0.list(dir)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        match mode {
            // Recovery opens files for writing. Allow that, and check each write in `write_at`.
            OpenMode::Read | OpenMode::Write => {
                Ok(Arc::new(ReadOnlyFile(self.0.open(path, OpenMode::Read)?)))
            }
            // `Direct` is for writes that bypass the page cache.
            OpenMode::Create | OpenMode::Direct => read_only_error(),
        }
    }

    fn rename(&self, _from: &Path, _to: &Path) -> io::Result<()> {
        read_only_error()
    }

    fn remove(&self, _path: &Path) -> io::Result<()> {
        read_only_error()
    }

    fn id(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.0.id(path)
    }

    fn sync_dir(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self, _path: &Path, _text: &str) -> io::Result<Box<dyn Lock>> {
        read_only_error()
    }
}

impl File for ReadOnlyFile {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(offset, buffer)
    }

    fn write_at(&self, offset: u64, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut existing = Vec::new();
        let mut position = offset;
        for slice in slices {
            existing.resize(slice.len(), 0);
            crate::sys::read_exact_at(&*self.0, position, &mut existing)?;
            if existing != **slice {
                return read_only_error(); // the write would change the file
            }
            position += slice.len() as u64;
        }
        Ok((position - offset) as usize)
    }

    fn set_len(&self, _bytes: u64) -> io::Result<()> {
        read_only_error()
    }

    fn allocate(&self, _bytes: u64) -> io::Result<()> {
        read_only_error()
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
