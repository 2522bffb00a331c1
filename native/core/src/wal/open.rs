//! Opens a WAL: runs recovery, deletes obsolete files, and starts a new segment.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::{Condvar, Mutex};

use super::WalError;
use super::recovery::Recovered;
use super::repair;
use super::shared::{Shared, number_in, segment_numbers, spare_path};
use super::spares::{SPARES_KEPT, Spares};
use super::state::{Spare, State};
use super::types::{PAGE_BYTES, WalOptions};
use super::writer::Turn;
use crate::sys::{FileSystem, Open};

/// Recovers the WAL and starts a new segment with a full checkpoint. A file that may have been
/// affected by a crash is never appended to.
///
/// On a full disk the new segment is a small one, mainly for votes. If even that does not fit, the
/// WAL opens anyway: reads work, and writes wait for space.
pub fn open(
    fs: Arc<dyn FileSystem>,
    dir: &Path,
    options: WalOptions,
    notify: Arc<dyn Fn() + Send + Sync>,
) -> Result<Shared, WalError> {
    options.check()?;
    fs.create_dir(dir).map_err(WalError::io("create", dir))?;
    let list = || fs.list(dir).map_err(WalError::io("list", dir));
    let numbers = || Ok(segment_numbers(&list()?));
    let repair = (&options.repair[..], options.salt);
    let (Recovered { mut state, writer }, note) = repair::open(&*fs, dir, numbers, repair)?;
    state.conf_items_bytes = state.count_conf_items();
    let names = list()?;
    remove_leftovers(&*fs, dir, &names, &state)?;
    // Do not reuse a spare that is much larger than the WAL currently needs.
    let next = state.next_segment_bytes(&options);
    let wanted = next..=(2 * next).min(options.segment_bytes);
    let (spares, number) = adopt_spares(&*fs, dir, &names, &wanted)?;
    state.spares = spares;
    let shared = Shared {
        fs,
        dir: dir.to_path_buf(),
        options,
        notify,
        state: Mutex::new(state),
        write_asked: AtomicBool::new(false),
        wake_writer: Condvar::new(),
        has_failed: AtomicBool::new(false),
        wake_spares: Condvar::new(),
        writer: Mutex::new(writer),
        spares: Mutex::new(Spares::after(number)),
        syncs: Default::default(),
        note: Mutex::new(note),
    };
    begin_segment(&shared)?;
    repair::forget_if_repaired(&shared)?;
    Ok(shared)
}

/// Deletes half-prepared files, and segments that the last checkpoint no longer needs.
fn remove_leftovers(
    fs: &dyn FileSystem,
    dir: &Path,
    names: &[String],
    state: &State,
) -> Result<(), WalError> {
    let oldest = state.segments.keys().next().copied().unwrap_or(0);
    for name in names {
        let old = number_in(name, ".log").is_some_and(|number| number < oldest);
        if old || number_in(name, ".tmp").is_some() {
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
    names: &[String],
    wanted: &RangeInclusive<u64>,
) -> Result<(Vec<Spare>, u64), WalError> {
    let mut adopted = Vec::new();
    let mut highest = 0;
    for number in names.iter().filter_map(|name| number_in(name, ".spare")) {
        highest = highest.max(number);
        let path = spare_path(dir, number);
        let file = fs
            .open(&path, Open::Write)
            .map_err(WalError::io("open", &path))?;
        let bytes = file.len().map_err(WalError::io("measure", &path))?;
        let fits = wanted.contains(&bytes) && bytes.is_multiple_of(PAGE_BYTES as u64);
        if fits && adopted.len() < SPARES_KEPT {
            adopted.push(Spare { path, file, bytes });
        } else {
            fs.remove(&path).map_err(WalError::io("remove", &path))?;
        }
    }
    Ok((adopted, highest))
}

fn begin_segment(shared: &Shared) -> Result<(), WalError> {
    while shared.state.lock().spares.is_empty() {
        if !shared.spares.lock().turn(shared)? {
            shared.spares.lock().prepare_short(shared)?;
            break;
        }
    }
    let Some(spare) = shared.take_spare() else {
        return Ok(());
    };
    match shared.writer.lock().rotate(shared, spare) {
        Err(error) if error.is_full() => Ok(()), // the writer retries in its first step
        turn => turn.map(|turn| debug_assert_eq!(turn, Turn::Done)),
    }
}
