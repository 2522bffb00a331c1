//! Reads records, either from the tail or, with checksum verification, from a segment.
//!
//! Each read of `from..=to` returns at least one record, and further ones up to `bytes_max`.

use std::sync::Arc;

use super::WalError;
use super::group::Location;
use super::state::{Segment, SharedState};
use super::types::Chunk;
use crate::{record, sys};

/// Consecutive records of one group that are close enough in a segment to be fetched with one read.
pub struct ReadRun {
    segment: Arc<Segment>,
    first_index: u64,
    locations: Vec<Location>,
}

/// The largest gap between two records of a run. It covers the headers and metadata that lie
/// between the records of two consecutive WAL writes.
const GAP_BYTES_MAX: u32 = 4096;

impl ReadRun {
    /// Returns the offset in the segment at which the run's last record ends.
    fn end(&self) -> u32 {
        let last = self.locations[self.locations.len() - 1];
        last.offset + last.length
    }
}

/// Returns records `from..=to`: the durable ones from disk, and the others from the tail.
pub fn read(
    shared: &SharedState,
    group: u32,
    from: u64,
    to: u64,
    bytes_max: usize,
) -> Result<Vec<u8>, WalError> {
    let (runs, tail) = locate(shared, group, from, to, bytes_max)?;
    let mut out = Vec::new();
    for run in &runs {
        read_run(group, run, &mut out)?;
    }
    tail.iter().for_each(|chunk| out.extend_from_slice(chunk));
    Ok(out)
}

/// Returns the runs to read for the durable records, and the in-memory chunks for the remaining
/// ones. Runs and chunks are looked up under one lock, because a record can be evicted from memory
/// as soon as it is durable. Each run holds a reference to its segment, so that the file is not
/// recycled during the read.
fn locate(
    shared: &SharedState,
    group_id: u32,
    from: u64,
    to: u64,
    bytes_max: usize,
) -> Result<(Vec<ReadRun>, Vec<Chunk>), WalError> {
    let state = shared.state.lock();
    let unknown_group = WalError::OutOfRange {
        group: group_id,
        last_index: 0,
    };
    let group = state.groups.get(&group_id).ok_or(unknown_group)?;
    if from < group.first_index() {
        return Err(WalError::Compacted {
            group: group_id,
            first_index: group.first_index(),
        });
    }
    if from > to || from > group.last_index() {
        return Err(WalError::OutOfRange {
            group: group_id,
            last_index: group.last_index(),
        });
    }
    let mut runs: Vec<ReadRun> = Vec::new();
    let mut total_bytes = 0;
    for index in from..=to.min(group.last_index()) {
        let slot = group.slot(index).expect("the index is within the log");
        if index > from && total_bytes + slot.length() as usize > bytes_max {
            break;
        }
        // If this record is not durable yet, neither are the later ones.
        let Some(location) = slot.location() else {
            let tail = group.chunks(index, to, bytes_max.saturating_sub(total_bytes));
            let (chunks, _) = tail.expect("a record that is not durable must be in memory");
            return Ok((runs, chunks));
        };
        total_bytes += location.length as usize;
        let segment = &state.segments[&location.segment()].segment;
        add_to_runs(&mut runs, segment, index, location);
    }
    Ok((runs, Vec::new()))
}

/// Adds a record to the last run if it is close enough, or else starts a new run.
pub fn add_to_runs(
    runs: &mut Vec<ReadRun>,
    segment: &Arc<Segment>,
    index: u64,
    location: Location,
) {
    match runs.last_mut() {
        Some(run)
            if run.segment.number == segment.number
                && run.first_index + run.locations.len() as u64 == index
                && location.offset >= run.end()
                && location.offset - run.end() <= GAP_BYTES_MAX =>
        {
            run.locations.push(location);
        }
        _ => runs.push(ReadRun {
            segment: segment.clone(),
            first_index: index,
            locations: vec![location],
        }),
    }
}

/// Reads and verifies the records of `run`, and appends them to `out`.
pub fn read_run(group: u32, run: &ReadRun, out: &mut Vec<u8>) -> Result<(), WalError> {
    let start = run.locations[0].offset;
    let mut bytes = vec![0; (run.end() - start) as usize];
    let path = &run.segment.path;
    sys::read_exact_at(&*run.segment.file, u64::from(start), &mut bytes)
        .map_err(WalError::io("read", path))?;
    for (index, location) in (run.first_index..).zip(&run.locations) {
        let position = (location.offset - start) as usize;
        let bytes = &bytes[position..position + location.length as usize];
        let is_valid = record::parse(bytes).is_ok_and(|view| {
            let header = view.header();
            view.bytes().len() == bytes.len() && (header.group, header.index) == (group, index)
        });
        if !is_valid {
            return Err(WalError::Corrupted {
                file: path.clone(),
                offset: u64::from(location.offset),
                group: Some(group),
                first_index: index,
                last_index: Some(index),
                reason: "a record failed verification",
            });
        }
        out.extend_from_slice(bytes);
    }
    Ok(())
}
