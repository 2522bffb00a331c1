//! Faults and direct file access for the in-memory disk.

use std::io::IoSlice;
use std::path::Path;

use eraft_core::sys::{self, Fault, FileSystem, MemoryFileSystem, OpenMode};

/// Test helpers for `MemoryFileSystem`. An *operation* is one file system call.
pub trait TestDisk: Sized {
    /// Returns a copy of the disk that has all synced writes, and an arbitrary but repeatable
    /// subset of the unsynced ones.
    fn after_power_loss(&self) -> Self;
    /// Like `after_power_loss`, but `seed` decides which unsynced writes survive.
    fn after_power_loss_with_seed(&self, seed: u64) -> Self;
    /// Returns a copy of the disk as after a clean shutdown: it has every write, synced or not, as
    /// durable data. The copy has no injected faults, and counts its operations from zero.
    fn copy_with_all_writes_synced(&self) -> Self;
    /// Injects `fault` into the n-th operation from now. The next operation is `n = 1`.
    fn fail_nth_next_operation(&self, n: u64, fault: Fault);
    /// Returns the number of operations that `work` performs.
    fn count_operations(&self, work: impl FnOnce()) -> u64;
    /// Sets the capacity of the disk so that exactly `bytes` are free.
    fn limit_free_bytes(&self, bytes: u64);
    fn read_file(&self, path: impl AsRef<Path>) -> Vec<u8>;
    /// Creates a file, without syncing it.
    fn create_file(&self, path: impl AsRef<Path>, bytes: &[u8]);
    /// Overwrites part of a file, without syncing it.
    fn overwrite_at(&self, path: &Path, offset: usize, bytes: &[u8]);
    /// Durably flips one bit of a byte that has been synced.
    fn flip_bit_in_byte(&self, path: &Path, offset: usize);
    /// Truncates a file, and syncs it.
    fn truncate_file(&self, path: &Path, length: usize);
    /// Durably exchanges the names of two files in one directory.
    fn swap_files(&self, first: &Path, second: &Path);
}

impl TestDisk for MemoryFileSystem {
    fn after_power_loss(&self) -> Self {
        let arbitrary_seed = 1;
        self.after_power_loss_with_seed(arbitrary_seed)
    }

    fn after_power_loss_with_seed(&self, seed: u64) -> Self {
        self.crash(seed)
    }

    fn copy_with_all_writes_synced(&self) -> Self {
        self.clean_copy()
    }

    fn fail_nth_next_operation(&self, n: u64, fault: Fault) {
        self.fail_at(self.operation_count() + n, fault);
    }

    fn count_operations(&self, work: impl FnOnce()) -> u64 {
        let before = self.operation_count();
        work();
        self.operation_count() - before
    }

    fn limit_free_bytes(&self, bytes: u64) {
        self.set_capacity(Some(self.used_bytes() + bytes));
    }

    fn read_file(&self, path: impl AsRef<Path>) -> Vec<u8> {
        sys::read_file(self, path.as_ref()).unwrap()
    }

    fn create_file(&self, path: impl AsRef<Path>, bytes: &[u8]) {
        let file = self.open(path.as_ref(), OpenMode::Create).unwrap();
        sys::write_all_at(&*file, 0, &mut [IoSlice::new(bytes)]).unwrap();
    }

    fn overwrite_at(&self, path: &Path, offset: usize, bytes: &[u8]) {
        let file = self.open(path, OpenMode::Write).unwrap();
        sys::write_all_at(&*file, offset as u64, &mut [IoSlice::new(bytes)]).unwrap();
    }

    fn flip_bit_in_byte(&self, path: &Path, offset: usize) {
        // The bit varies with the offset, so that a loop over offsets covers all bit positions.
        let mask = 1 << (offset % 8);
        self.flip_bits(path, offset as u64, mask);
    }

    fn truncate_file(&self, path: &Path, length: usize) {
        let file = self.open(path, OpenMode::Write).unwrap();
        file.set_len(length as u64).unwrap();
        file.sync().unwrap();
    }

    fn swap_files(&self, first: &Path, second: &Path) {
        let temporary = first.with_file_name("temporary");
        self.rename(first, &temporary).unwrap();
        self.rename(second, first).unwrap();
        self.rename(&temporary, second).unwrap();
        self.sync_dir(first.parent().unwrap()).unwrap();
    }
}
