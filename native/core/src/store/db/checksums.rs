//! Verifies the checksums of all table files. Reading the rows is not enough: RocksDB takes blocks
//! from its cache without looking at their files, and a small store can stay cached indefinitely.

use std::ffi::CStr;
use std::ptr::null_mut;
use std::time::Instant;

use librocksdb_sys as ffi;
use parking_lot::Mutex;
use rocksdb::{AsRawPtr, DB, ErrorKind};

use crate::store::error::{StoreError, classify};

/// A larger store is skipped, because the verification cannot be paced or interrupted.
const STORE_BYTES_MAX: u64 = 512 * 1024 * 1024;
/// The consistency check of each shard asks for a verification of the whole store. After one has
/// started, further requests are skipped for this many times its duration.
const PAUSE_FACTOR: u32 = 20;

#[derive(Default)]
pub(super) struct ChecksumVerifier {
    paused_until: Mutex<Option<Instant>>,
}

impl ChecksumVerifier {
    pub fn verify(&self, db: &DB, store_bytes: u64) -> Result<(), StoreError> {
        let mut paused_until = self.paused_until.lock();
        let started = Instant::now();
        if store_bytes <= STORE_BYTES_MAX && paused_until.is_none_or(|until| until <= started) {
            verify_tables(db)?;
            *paused_until = Some(started + started.elapsed() * PAUSE_FACTOR);
        }
        Ok(())
    }
}

/// The `rocksdb` crate does not wrap `DB::VerifyChecksum`.
fn verify_tables(db: &DB) -> Result<(), StoreError> {
    let mut text = null_mut();
    // SAFETY: `db` is open during the call. After an error, `text` is a new string.
    let message = unsafe {
        ffi::rocksdb_verify_checksum(db.as_raw_ptr(), &mut text);
        if text.is_null() {
            return Ok(());
        }
        let message = CStr::from_ptr(text).to_string_lossy().into_owned();
        ffi::rocksdb_free(text.cast());
        message
    };
    Err(match message.starts_with("Corruption") {
        true => classify(ErrorKind::Corruption, message),
        false => classify(ErrorKind::IOError, message),
    })
}
