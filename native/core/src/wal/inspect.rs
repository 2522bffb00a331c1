//! Reports the contents of a closed WAL without modifying it.

use std::path::Path;

use super::WalError;
use super::layout::segment_numbers;
use super::recovery::recover;
use super::repair_state::RepairState;
use super::types::GroupState;
use crate::sys::{FileSystem, OpenMode};

/// The state that opening the WAL would recover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSummary {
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
    let state = recover(fs, dir, &segment_ids, repair_state.as_ref(), OpenMode::Read)?.state;
    Ok(LogSummary {
        segments: state.segments.len(),
        bytes: state.bytes(),
        groups: state.recovered_groups(),
    })
}
