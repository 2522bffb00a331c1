//! Keeps RocksDB working after a compaction has run out of space. By default it would refuse even
//! the compactions that free space.
//!
//! SAFETY: a background error is ignored.
//! Claim:   no row is lost.
//! Why:     a failed compaction keeps its input files, and RocksDB deletes its output. Errors of
//!          flushes and manifest writes have another reason code, and still stop the store.
//! Tested:  test/integration/embed/disk-full.test.ts

use std::ffi::{CStr, c_void};
use std::ptr::null_mut;

use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr, ErrorKind, Options};

use crate::store::error::{StoreError, classify};

/// `BackgroundErrorReason::kCompaction`.
const REASON_COMPACTION: u32 = 1;

/// The `rocksdb` crate does not wrap event listeners, and the C API requires every callback.
pub(super) fn ignore_lack_of_space(options: &mut Options) {
    extern "C" fn on_drop(_: *mut c_void) {}
    extern "C" fn on_event<T>(_: *mut c_void, _: *const T) {}
    extern "C" fn on_job<T>(_: *mut c_void, _: *mut ffi::rocksdb_t, _: *const T) {}
    // SAFETY: the callbacks have no state, and `options` takes ownership of the listener.
    unsafe {
        let listener = ffi::rocksdb_eventlistener_create(
            null_mut(),
            Some(on_drop),
            Some(on_job),
            Some(on_job),
            Some(on_job),
            Some(on_job),
            Some(on_event),
            Some(on_event),
            Some(on_job),
            Some(on_error),
            Some(on_event),
            Some(on_event),
        );
        ffi::rocksdb_options_add_eventlistener(options.as_raw_ptr(), listener);
    }
}

unsafe extern "C" fn on_error(_: *mut c_void, reason: u32, status: *mut ffi::rocksdb_status_ptr_t) {
    let mut text = null_mut();
    // SAFETY: `status` is valid during this call. It is an error, so `text` receives a new string.
    unsafe {
        ffi::rocksdb_status_ptr_get_error(status, &mut text);
        let message = CStr::from_ptr(text).to_string_lossy().into_owned();
        ffi::rocksdb_free(text.cast());
        let error = classify(ErrorKind::IOError, message);
        if reason == REASON_COMPACTION && matches!(error, StoreError::DiskFull { .. }) {
            ffi::rocksdb_reset_status(status);
        }
    }
}
