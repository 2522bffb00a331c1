//! Opens a WAL: runs recovery, deletes obsolete files, and starts a new segment.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use super::WalError;
use super::layout::{file_number, segment_numbers, spare_path};
use super::prealloc::{Preallocator, SPARES_MAX};
use super::recovery::{Recovered, recover};
use super::salvage::recover_or_salvage;
use super::salvage_state::SalvageState;
use super::state::{SharedState, Spare, State};
use super::types::{PAGE_BYTES, WalOptions};
use super::writer::Writer;
use crate::sys::{FileSystem, OpenMode};

/// A WAL whose frames have been read and verified, and that has no new segment yet.
pub struct RecoveredWal {
    pub(super) log: Recovered,
    pub(super) salvage_state: Option<SalvageState>,
}

impl RecoveredWal {
    /// Recovers a WAL that has lost nothing but a torn tail. Changes the contents of no file.
    ///
    /// Errors: `Corrupted`, `Salvaged`, `UnsupportedFormat`, `Io`.
    pub fn intact(fs: &dyn FileSystem, dir: &Path) -> Result<Self, WalError> {
        fs.create_dir(dir).map_err(WalError::io("create", dir))?;
        if let Some(SalvageState { description, .. }) = SalvageState::read(fs, dir)? {
            return Err(WalError::Salvaged { description });
        }
        Ok(Self {
            log: recover(fs, dir, &list_segments(fs, dir)?, None, OpenMode::Write)?,
            salvage_state: None,
        })
    }

    /// Recovers a WAL, and salvages it if it is corrupted. `recover_or_salvage` has the details.
    pub fn salvaged(
        fs: &dyn FileSystem,
        dir: &Path,
        known_groups: &[u32],
        salvage_id: u64,
    ) -> Result<Self, WalError> {
        fs.create_dir(dir).map_err(WalError::io("create", dir))?;
        let (log, salvage_state) =
            recover_or_salvage(fs, dir, || list_segments(fs, dir), known_groups, salvage_id)?;
        Ok(Self { log, salvage_state })
    }
}

fn list_segments(fs: &dyn FileSystem, dir: &Path) -> Result<Vec<u64>, WalError> {
    let names = fs.list(dir).map_err(WalError::io("list", dir))?;
    Ok(segment_numbers(&names))
}

/// Starts a new segment, because a file that a crash may have affected is never appended to.
/// `notify` is called when writes become durable or fail; see `Wal::open`.
///
/// On a full disk the new segment is a small one, mainly for votes. If even that does not fit, the
/// WAL opens anyway: reads work, and writes wait for space.
pub fn start(
    fs: Arc<dyn FileSystem>,
    dir: &Path,
    options: WalOptions,
    notify: Arc<dyn Fn() + Send + Sync>,
    recovered: Recovered,
) -> Result<(SharedState, Writer, Preallocator), WalError> {
    let mut state = recovered.state;
    state.segment_bytes_max = options.initial_segment_limit;
    // Cache the space that all groups' Raft configurations take in a checkpoint.
    state.total_conf_item_bytes = state.sum_conf_item_bytes();
    let file_names = fs.list(dir).map_err(WalError::io("list", dir))?;
    remove_obsolete_files(&*fs, dir, &file_names, &state)?;
    // Do not reuse a spare that is much larger than the WAL currently needs.
    let (min_bytes, max_bytes) = state.reusable_sizes(&options).into_inner();
    let accepted_sizes = min_bytes..=max_bytes.min(2 * min_bytes);
    let (spares, last_spare_number) = adopt_spares(&*fs, dir, &file_names, &accepted_sizes)?;
    state.spares = spares;
    let shared = SharedState::new(state, notify, options.clock_micros.clone());
    let mut writer = Writer::new(
        fs.clone(),
        dir.into(),
        options.clone(),
        recovered.active,
        recovered.position,
    );
    let segment_bytes = options.segment_bytes;
    let mut preallocator = Preallocator::new(fs.clone(), dir.into(), options, last_spare_number);
    begin_segment(&shared, &mut writer, &mut preallocator, segment_bytes)?;
    Ok((shared, writer, preallocator))
}

/// Deletes unfinished spares (`.tmp`), and segments (`.log`) that are older than all recovered
/// ones.
fn remove_obsolete_files(
    fs: &dyn FileSystem,
    dir: &Path,
    file_names: &[String],
    state: &State,
) -> Result<(), WalError> {
    let oldest_segment = state.segments.keys().next().copied().unwrap_or(0);
    for name in file_names {
        let is_obsolete = file_number(name, ".log").is_some_and(|number| number < oldest_segment);
        if is_obsolete || file_number(name, ".tmp").is_some() {
            let path = dir.join(name);
            fs.remove(&path).map_err(WalError::io("remove", &path))?;
        }
    }
    Ok(())
}

/// Keeps up to `SPARES_MAX` spare files whose size is in `accepted_sizes`, and deletes the others.
/// Also returns the highest file number found.
fn adopt_spares(
    fs: &dyn FileSystem,
    dir: &Path,
    file_names: &[String],
    accepted_sizes: &RangeInclusive<u64>,
) -> Result<(Vec<Spare>, u64), WalError> {
    let mut adopted = Vec::new();
    let mut highest_number = 0;
    for number in file_names
        .iter()
        .filter_map(|name| file_number(name, ".spare"))
    {
        highest_number = highest_number.max(number);
        let path = spare_path(dir, number);
        let file = fs
            .open(&path, OpenMode::Write)
            .map_err(WalError::io("open", &path))?;
        let bytes = file.len().map_err(WalError::io("measure", &path))?;
        let fits = accepted_sizes.contains(&bytes) && bytes.is_multiple_of(PAGE_BYTES as u64);
        if fits && adopted.len() < SPARES_MAX {
            adopted.push(Spare { path, file, bytes });
        } else {
            fs.remove(&path).map_err(WalError::io("remove", &path))?;
        }
    }
    Ok((adopted, highest_number))
}

/// Prepares a spare if there is none, and starts a new segment in it. Succeeds without starting one
/// if the disk is full.
fn begin_segment(
    shared: &SharedState,
    writer: &mut Writer,
    preallocator: &mut Preallocator,
    segment_bytes: u64,
) -> Result<(), WalError> {
    while shared.state.lock().spares.is_empty() {
        // Each `step` does part of the preparation. It returns false if the disk has no space for a
        // spare of the normal size.
        if !preallocator.step(shared)? {
            preallocator.prepare_small(shared)?;
            break;
        }
    }
    let Some(spare) = shared.take_spare(segment_bytes) else {
        return Ok(());
    };
    // `rotate` writes a checkpoint to the spare and makes it the active segment.
    match writer.rotate(shared, spare) {
        // The disk is full or a similar limit was reached. The writer thread retries later.
        Err(error) if error.is_resource_exhausted() => Ok(()),
        result => result,
    }
}
