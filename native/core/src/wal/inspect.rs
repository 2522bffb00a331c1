//! Reports the contents of a closed WAL without modifying it.

use std::path::Path;

use super::WalError;
use super::layout::{
    SEGMENT_HEADER_BYTES, SegmentHeader, SegmentHeaderError, segment_numbers, segment_path,
};
use super::recovery::recover;
use super::salvage_state::SalvageState;
use super::types::GroupState;
use crate::sys::{self, FileSystem, OpenMode};

/// The state that opening the WAL would recover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSummary {
    pub segments: usize,
    /// Total size of the segments.
    pub bytes: u64,
    /// The log and Raft state of each Raft group.
    pub groups: Vec<GroupState>,
    /// The corruption after which the WAL was salvaged, if it was.
    pub salvaged: Option<String>,
}

/// Runs recovery in read-only mode. Like `Wal::open`, it reads all segments in full. Errors:
/// `Corrupted`, `UnsupportedFormat`, `Io`.
pub fn inspect_log(fs: &dyn FileSystem, dir: &Path) -> Result<LogSummary, WalError> {
    let names = fs.list(dir).map_err(WalError::io("list", dir))?;
    let segment_ids = segment_numbers(&names);
    let salvage_state = SalvageState::read(fs, dir)?;
    let state = recover(
        fs,
        dir,
        &segment_ids,
        salvage_state.as_ref(),
        OpenMode::Read,
    )?
    .state;
    Ok(LogSummary {
        segments: state.segments.len(),
        bytes: state.bytes(),
        groups: state.recovered_groups(),
        salvaged: salvage_state.map(|state| state.description),
    })
}

/// Fails if a file of the WAL has another format version. It reads only headers, and leaves every
/// other problem to recovery.
pub fn check_format(fs: &dyn FileSystem, dir: &Path) -> Result<(), WalError> {
    for number in segment_numbers(&fs.list(dir).unwrap_or_default()) {
        let (file, mut header) = (segment_path(dir, number), [0; SEGMENT_HEADER_BYTES]);
        if let Ok(segment) = fs.open(&file, OpenMode::Read)
            && sys::read_exact_at(&*segment, 0, &mut header).is_ok()
            && let Err(SegmentHeaderError::UnsupportedFormat(found)) =
                SegmentHeader::decode(&header)
        {
            return Err(WalError::UnsupportedFormat { file, found });
        }
    }
    match SalvageState::read(fs, dir) {
        Err(error @ WalError::UnsupportedFormat { .. }) => Err(error),
        _ => Ok(()),
    }
}
