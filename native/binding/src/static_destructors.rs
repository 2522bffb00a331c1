//! Keeps RocksDB's static objects alive until the process has ended.
//!
//! `exit` destroys static C++ objects while other threads still run. A thread that is using or
//! closing a store would then crash the process. Deno, for example, exits without waiting for its
//! workers. The linker (see build.rs) sends this addon's registrations of destructors to the function
//! below, which ignores them. On macOS, a compiler flag does the same (scripts/lib/rocksdb.mjs).
//!
//! Durability does not depend on these destructors, because a store must survive SIGKILL anyway.

use std::ffi::{c_int, c_void};

#[unsafe(no_mangle)]
pub extern "C" fn __wrap___cxa_atexit(
    _destructor: *const c_void,
    _object: *mut c_void,
    _library: *mut c_void,
) -> c_int {
    0
}
