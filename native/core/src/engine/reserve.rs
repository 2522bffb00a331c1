//! The reserve file: a ballast file that is deleted to free space when the disk is full, so that
//! the node can still start and flush.
//!
//! Opening a data directory needs some space, for RocksDB's manifest and a new WAL segment. Without
//! that space, a cluster with full disks could not elect a leader after a restart, or serve reads.
//! The file is therefore deleted at the start of `Engine::open`, and created again at the end, as
//! large as space allows.
//!
//! SAFETY: reads keep working while the disks of a cluster are full.
//! Claim:   committed entries are still applied, so linearizable reads complete.
//! Why:     applying needs only memory until RocksDB must flush a full memtable; if that flush
//!          fails, RocksDB rejects all writes. In normal operation, the reserve is therefore kept
//!          as large as the unflushed data. When the disk runs low (`is_space_low`), the reserve is
//!          released for one last flush, and the node rejects new client writes until the reserve
//!          is back. That flush empties the memtable, which leaves room for the entries that were
//!          already proposed.
//! Limits: another process may take the released space before the flush, and the memtable may
//! briefly outgrow the reserve.
//! Tested:  test/cluster/disk.test.ts, which reads while the disk is full.

use std::io::{self, IoSlice};
use std::path::Path;

use crate::sys::{self, FileSystem, OpenMode};

pub(super) const RESERVE_FILE: &str = "reserve";
/// The size of the reserve while little data is unflushed: the space needed to open the data
/// directory.
pub(super) const BASE_RESERVE_BYTES: u64 = 1024 * 1024;
/// If even this size does not fit, `reserve_up_to` creates no file.
const SMALLEST_ATTEMPT_BYTES: u64 = 64 * 1024;
const GROWTH_STEP_BYTES: u64 = 4 * 1024 * 1024;

/// Returns the target size of the reserve when RocksDB's memtables hold `unflushed_bytes`. Above
/// the base size, it is rounded up and one `GROWTH_STEP_BYTES` is added, to leave room for further
/// writes.
pub(super) fn target_bytes(unflushed_bytes: u64) -> u64 {
    match unflushed_bytes {
        0..BASE_RESERVE_BYTES => BASE_RESERVE_BYTES,
        _ => unflushed_bytes.next_multiple_of(GROWTH_STEP_BYTES) + GROWTH_STEP_BYTES,
    }
}

/// Returns true if the free space, not counting the reserve, is too small to flush the memtables.
/// Always false while they hold less than `BASE_RESERVE_BYTES`.
pub(super) fn is_space_low(dir: &Path, unflushed_bytes: u64) -> bool {
    unflushed_bytes >= BASE_RESERVE_BYTES
        && sys::free_bytes(dir).is_some_and(|free| free < unflushed_bytes)
}

/// Deletes the reserve file to free its space.
pub(super) fn release(fs: &dyn FileSystem, dir: &Path) {
    // Ignore errors: either the file does not exist, or `Engine::open` will report the underlying
    // problem.
    let _ = fs.remove(&dir.join(RESERVE_FILE));
}

/// Creates the reserve file with `target` bytes, halving the size until it fits. Returns the bytes
/// reserved, which may be 0. Never fails, because the reserve is best effort.
pub(crate) fn reserve_up_to(fs: &dyn FileSystem, dir: &Path, target: u64) -> u64 {
    let mut bytes = target;
    while bytes >= SMALLEST_ATTEMPT_BYTES {
        release(fs, dir);
        if allocate(fs, dir, bytes).is_ok() {
            return bytes;
        }
        bytes /= 2;
    }
    release(fs, dir);
    0
}

fn allocate(fs: &dyn FileSystem, dir: &Path, bytes: u64) -> io::Result<()> {
    let file = fs.open(&dir.join(RESERVE_FILE), OpenMode::Create)?;
    file.allocate(bytes)?;
    let mut offset = file.len()?;
    if offset < bytes {
        // `allocate` succeeded without extending the file, so this file system does not support
        // preallocation. Write zeros instead.
        let zeros = vec![0; BASE_RESERVE_BYTES as usize];
        while offset < bytes {
            let length = BASE_RESERVE_BYTES.min(bytes - offset);
            sys::write_all_at(
                &*file,
                offset,
                &mut [IoSlice::new(&zeros[..length as usize])],
            )?;
            offset += length;
        }
    }
    Ok(())
}
