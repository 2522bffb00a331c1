//! A file without meaning, whose space is there when the disk is full: to open the folder, and to write what is in memory.
//!
//! To open a folder takes some space: RocksDB writes down which files it has, and the log begins a segment. Without it a cluster
//! whose disks are full would have no leader after a restart, and nobody could read. So the file goes first at each opening, and
//! is made anew at its end, as large as is possible then.
//!
//! SAFETY: reads while the disks of a cluster are full.
//! Claim:   what is committed is applied, so that linearizable reads are answered.
//! Why:     applying needs memory alone, until RocksDB has to write a whole memtable. If that fails, it takes nothing any more. So as
//!          long as the store takes writes, as much space is kept here as it has in memory; and when the disk runs out
//!          (`is_low`), that is used for one last flush, and no new writes are accepted before the space is kept again. What
//!          still comes then has an empty memtable.
//! Not:     whoever fills the disk in the moment between, or the second in which the store has taken more than was kept.
//! Checked: tests/engine/disks.rs, what_is_in_memory_is_written_when_the_disk_runs_out.

use std::io::{self, IoSlice};
use std::path::Path;

use crate::sys::{self, FileSystem, Open};

pub(super) const RESERVE_FILE: &str = "reserve";
/// To open the folder.
pub(super) const RESERVE_BYTES: u64 = 1024 * 1024;
const RESERVE_BYTES_LEAST: u64 = 64 * 1024;
/// It grows by so much at once.
const STEP_BYTES: u64 = 4 * 1024 * 1024;

/// How much to keep while the store has so much in memory.
pub(super) fn wanted_bytes(in_memory: u64) -> u64 {
    match in_memory {
        0..RESERVE_BYTES => RESERVE_BYTES,
        _ => in_memory.next_multiple_of(STEP_BYTES) + STEP_BYTES,
    }
}

/// Does the space that is left, besides the reserve, no longer suffice for what is in memory?
pub(super) fn is_low(dir: &Path, in_memory: u64) -> bool {
    in_memory >= RESERVE_BYTES && sys::free_bytes(dir).is_some_and(|free| free < in_memory)
}

/// Gives the space back, for what is to be written now.
pub(super) fn release(fs: &dyn FileSystem, dir: &Path) {
    let _ = fs.remove(&dir.join(RESERVE_FILE)); // there is none, or opening says what is wrong
}

/// Takes so much space again, or as much as there is. Returns how much that is. Never an error: it is a help, no more.
pub(crate) fn keep(fs: &dyn FileSystem, dir: &Path, wanted: u64) -> u64 {
    let mut bytes = wanted;
    while bytes >= RESERVE_BYTES_LEAST {
        release(fs, dir);
        if take(fs, dir, bytes).is_ok() {
            return bytes;
        }
        bytes /= 2;
    }
    release(fs, dir);
    0
}

fn take(fs: &dyn FileSystem, dir: &Path, bytes: u64) -> io::Result<()> {
    let file = fs.open(&dir.join(RESERVE_FILE), Open::Create)?;
    file.allocate(bytes)?;
    let mut at = file.len()?;
    if at < bytes {
        // This file system cannot reserve.
        let zeros = vec![0; RESERVE_BYTES as usize];
        while at < bytes {
            let piece = RESERVE_BYTES.min(bytes - at);
            sys::write_all_at(&*file, at, &mut [IoSlice::new(&zeros[..piece as usize])])?;
            at += piece;
        }
    }
    Ok(())
}
