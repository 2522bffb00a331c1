//! The reserve file: a ballast file that is deleted to free space when the disk is full, so that
//! the node can still start and flush.
//!
//! Opening a data directory needs some space, for RocksDB's manifest and a new WAL segment. Without
//! it, a cluster with full disks could not elect a leader after a restart, or serve reads. The file
//! is therefore deleted at the start of `open`, and created again at the end, as large as space
//! allows.
//!
//! SAFETY: reads keep working while the disks of a cluster are full.
//! Claim:   committed entries are still applied, so linearizable reads complete.
//! Why:     applying needs only memory until RocksDB must flush a full memtable; if that flush
//!          fails, RocksDB rejects all writes. While the store accepts writes, the reserve is
//!          therefore kept as large as the unflushed data. When the disk runs low (`is_space_low`),
//!          the reserve is released for one last flush, and new writes are rejected until it is
//!          restored. Entries that are already in flight go into an empty memtable.
//! Limits: another process may take the released space before the flush, and the memtable may
//! briefly outgrow the reserve.
//! Tested:  tests/engine/disks.rs, what_is_in_memory_is_written_when_the_disk_runs_out.

use std::io::{self, IoSlice};
use std::path::Path;

use crate::sys::{self, FileSystem, Open};

pub(super) const RESERVE_FILE: &str = "reserve";
/// The space needed to open the data directory.
pub(super) const RESERVE_BYTES: u64 = 1024 * 1024;
const RESERVE_BYTES_LEAST: u64 = 64 * 1024;
const STEP_BYTES: u64 = 4 * 1024 * 1024;

/// Returns the target size of the reserve for a store with this much unflushed data.
pub(super) fn wanted_bytes(in_memory: u64) -> u64 {
    match in_memory {
        0..RESERVE_BYTES => RESERVE_BYTES,
        _ => in_memory.next_multiple_of(STEP_BYTES) + STEP_BYTES,
    }
}

/// Returns true if the free space, not counting the reserve, is too small to flush the store.
pub(super) fn is_low(dir: &Path, in_memory: u64) -> bool {
    in_memory >= RESERVE_BYTES && sys::free_bytes(dir).is_some_and(|free| free < in_memory)
}

/// Deletes the reserve file to free its space.
pub(super) fn release(fs: &dyn FileSystem, dir: &Path) {
    // Ignore errors: either the file does not exist, or `open` will report the underlying problem.
    let _ = fs.remove(&dir.join(RESERVE_FILE));
}

/// Creates the reserve file with `target` bytes, halving the size until it fits. Returns the bytes
/// reserved, which may be 0. Never fails, because the reserve is best effort.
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
        // This file system does not support preallocation, so write zeros.
        let zeros = vec![0; RESERVE_BYTES as usize];
        while at < bytes {
            let piece = RESERVE_BYTES.min(bytes - at);
            sys::write_all_at(&*file, at, &mut [IoSlice::new(&zeros[..piece as usize])])?;
            at += piece;
        }
    }
    Ok(())
}
