//! Reports all kinds of resource exhaustion to RocksDB as ENOSPC.
//!
//! RocksDB treats a full disk as recoverable and every other write error as fatal. But an exceeded
//! quota and a lack of file descriptors or memory are transient too. The linker (see build.rs)
//! routes this addon's libc calls through the wrappers below, which change those errors to ENOSPC.
//! The WAL's calls also pass through them; the WAL treats all of these errors alike anyway.

use std::ffi::{c_char, c_int, c_void};
use std::io;
use std::thread;
use std::time::Duration;

/// `open` is attempted this many times, with this delay, while file descriptors or memory are
/// exhausted.
const OPENINGS_MAX: u32 = 100;
const OPENING_PAUSE: Duration = Duration::from_millis(20);

// SAFETY: these are the libc functions, under the names that the linker's `--wrap` gives them.
// Claim:   each declaration matches libc on 64-bit Linux, the only platform that is linked this
//          way.
// Why:     `open` takes its mode as a variadic argument, which x86-64 and arm64 pass in the same
//          register as the wrapper's named argument.
// Tested:  the build fails if a symbol is missing; test/cluster/disk.test.ts exercises the
//          wrappers.
unsafe extern "C" {
    fn __real_open(path: *const c_char, flags: c_int, ...) -> c_int;
    fn __real_write(file: c_int, bytes: *const c_void, length: usize) -> isize;
    fn __real_pwrite(file: c_int, bytes: *const c_void, length: usize, offset: i64) -> isize;
    fn __real_fallocate(file: c_int, mode: c_int, offset: i64, length: i64) -> c_int;
    fn __real_rename(from: *const c_char, to: *const c_char) -> c_int;
    fn __real_fsync(file: c_int) -> c_int;
    fn __real_fdatasync(file: c_int) -> c_int;
}

/// Changes errno to ENOSPC if it indicates resource exhaustion.
fn translate() {
    let shortages = [libc::EDQUOT, libc::EMFILE, libc::ENFILE, libc::ENOMEM];
    let code = io::Error::last_os_error().raw_os_error().unwrap_or(0);
    if shortages.contains(&code) {
        // SAFETY: libc returns a valid pointer to this thread's errno.
        unsafe { *libc::__errno_location() = libc::ENOSPC };
    }
}

fn told<T: Default + PartialOrd>(result: T) -> T {
    if result < T::default() {
        translate();
    }
    result
}

fn is_short_of_handles() -> bool {
    let code = io::Error::last_os_error().raw_os_error();
    matches!(code, Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM))
}

/// # Safety
/// Same requirements as libc's `open`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn __wrap_open(path: *const c_char, flags: c_int, mode: c_int) -> c_int {
    for _ in 1..OPENINGS_MAX {
        // SAFETY: forwards the caller's arguments unchanged.
        let file = unsafe { __real_open(path, flags, mode) };
        if file >= 0 || !is_short_of_handles() {
            return told(file);
        }
        thread::sleep(OPENING_PAUSE);
    }
    // SAFETY: forwards the caller's arguments unchanged.
    told(unsafe { __real_open(path, flags, mode) })
}

/// # Safety
/// Same requirements as libc's `write`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn __wrap_write(file: c_int, bytes: *const c_void, length: usize) -> isize {
    // SAFETY: forwards the caller's arguments unchanged.
    told(unsafe { __real_write(file, bytes, length) })
}

/// # Safety
/// Same requirements as libc's `pwrite`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn __wrap_pwrite(
    file: c_int,
    bytes: *const c_void,
    length: usize,
    offset: i64,
) -> isize {
    // SAFETY: forwards the caller's arguments unchanged.
    told(unsafe { __real_pwrite(file, bytes, length, offset) })
}

/// # Safety
/// Same requirements as libc's `fallocate`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn __wrap_fallocate(
    file: c_int,
    mode: c_int,
    offset: i64,
    length: i64,
) -> c_int {
    // SAFETY: forwards the caller's arguments unchanged.
    told(unsafe { __real_fallocate(file, mode, offset, length) })
}

/// # Safety
/// Same requirements as libc's `rename`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn __wrap_rename(from: *const c_char, to: *const c_char) -> c_int {
    // SAFETY: forwards the caller's arguments unchanged.
    told(unsafe { __real_rename(from, to) })
}

/// # Safety
/// Same requirements as libc's `fsync`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn __wrap_fsync(file: c_int) -> c_int {
    // SAFETY: forwards the caller's argument unchanged.
    told(unsafe { __real_fsync(file) })
}

/// # Safety
/// Same requirements as libc's `fdatasync`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn __wrap_fdatasync(file: c_int) -> c_int {
    // SAFETY: forwards the caller's argument unchanged.
    told(unsafe { __real_fdatasync(file) })
}
