//! Reports all kinds of resource exhaustion to RocksDB as ENOSPC.
//!
//! RocksDB treats a full disk as recoverable and every other write error as fatal. But an exceeded
//! quota and a lack of file descriptors or memory are transient too. The linker (see build.rs)
//! routes this addon's libc calls through the wrappers below, which change those errors to ENOSPC.
//! The WAL's writes are affected too, which is harmless because it treats those errors like ENOSPC.

use std::ffi::{c_char, c_int, c_void};
use std::io;
use std::thread;
use std::time::Duration;

/// `open` is attempted this many times, with this delay, while file descriptors or memory are
/// exhausted.
const OPEN_ATTEMPTS_MAX: u32 = 100;
const OPEN_RETRY_DELAY: Duration = Duration::from_millis(20);

// SAFETY: these are the libc functions, under the names that the linker's `--wrap` gives them.
// Claim:   each declaration matches libc on 64-bit Linux, the only platform that is linked this
//          way.
// Why:     `open` takes its mode as a variadic argument, which x86-64 and arm64 pass in the same
//          register as the wrapper's named argument.
// Tested:  the build fails if a symbol is missing; test/e2e/cluster/disk.test.ts exercises the
//          wrappers.
unsafe extern "C" {
    fn __real_open(path: *const c_char, flags: c_int, ...) -> c_int;
    fn __real_write(fd: c_int, bytes: *const c_void, length: usize) -> isize;
    fn __real_pwrite(fd: c_int, bytes: *const c_void, length: usize, offset: i64) -> isize;
    fn __real_fallocate(fd: c_int, mode: c_int, offset: i64, length: i64) -> c_int;
    fn __real_rename(from: *const c_char, to: *const c_char) -> c_int;
    fn __real_fsync(fd: c_int) -> c_int;
    fn __real_fdatasync(fd: c_int) -> c_int;
}

/// Changes errno to ENOSPC if it indicates resource exhaustion.
fn translate_errno() {
    let exhaustion_codes = [libc::EDQUOT, libc::EMFILE, libc::ENFILE, libc::ENOMEM];
    let code = io::Error::last_os_error().raw_os_error().unwrap_or(0);
    if exhaustion_codes.contains(&code) {
        // SAFETY: libc returns a valid pointer to this thread's errno.
        unsafe { *libc::__errno_location() = libc::ENOSPC };
    }
}

/// Calls `translate_errno` if `result` is negative (`T::default()` is zero), and returns `result`.
fn translate_on_error<T: Default + PartialOrd>(result: T) -> T {
    if result < T::default() {
        translate_errno();
    }
    result
}

fn is_out_of_descriptors_or_memory() -> bool {
    let code = io::Error::last_os_error().raw_os_error();
    matches!(code, Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM))
}

/// # Safety
/// Same requirements as libc's `open`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn __wrap_open(path: *const c_char, flags: c_int, mode: c_int) -> c_int {
    // All attempts but the last, which follows the loop.
    for _ in 1..OPEN_ATTEMPTS_MAX {
        // SAFETY: forwards the caller's arguments unchanged.
        let fd = unsafe { __real_open(path, flags, mode) };
        if fd >= 0 || !is_out_of_descriptors_or_memory() {
            return translate_on_error(fd);
        }
        thread::sleep(OPEN_RETRY_DELAY);
    }
    // SAFETY: forwards the caller's arguments unchanged.
    translate_on_error(unsafe { __real_open(path, flags, mode) })
}

/// # Safety
/// Same requirements as libc's `write`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn __wrap_write(fd: c_int, bytes: *const c_void, length: usize) -> isize {
    // SAFETY: forwards the caller's arguments unchanged.
    translate_on_error(unsafe { __real_write(fd, bytes, length) })
}

/// # Safety
/// Same requirements as libc's `pwrite`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn __wrap_pwrite(
    fd: c_int,
    bytes: *const c_void,
    length: usize,
    offset: i64,
) -> isize {
    // SAFETY: forwards the caller's arguments unchanged.
    translate_on_error(unsafe { __real_pwrite(fd, bytes, length, offset) })
}

/// # Safety
/// Same requirements as libc's `fallocate`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn __wrap_fallocate(
    fd: c_int,
    mode: c_int,
    offset: i64,
    length: i64,
) -> c_int {
    // SAFETY: forwards the caller's arguments unchanged.
    translate_on_error(unsafe { __real_fallocate(fd, mode, offset, length) })
}

/// # Safety
/// Same requirements as libc's `rename`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn __wrap_rename(from: *const c_char, to: *const c_char) -> c_int {
    // SAFETY: forwards the caller's arguments unchanged.
    translate_on_error(unsafe { __real_rename(from, to) })
}

/// # Safety
/// Same requirements as libc's `fsync`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn __wrap_fsync(fd: c_int) -> c_int {
    // SAFETY: forwards the caller's argument unchanged.
    translate_on_error(unsafe { __real_fsync(fd) })
}

/// # Safety
/// Same requirements as libc's `fdatasync`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn __wrap_fdatasync(fd: c_int) -> c_int {
    // SAFETY: forwards the caller's argument unchanged.
    translate_on_error(unsafe { __real_fdatasync(fd) })
}
