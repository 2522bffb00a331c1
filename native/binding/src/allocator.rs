//! Returns freed memory to the operating system. Node.js offers no call for that.

use napi::bindgen_prelude::AsyncTask;
use napi_derive::napi;

use crate::tasks::Blocking;

/// Returns the free pages of glibc's heaps to the operating system, on Node's thread pool. Does
/// nothing with other C libraries.
#[napi(catch_unwind, ts_return_type = "Promise<void>")]
pub fn trim_native_heap() -> AsyncTask<Blocking<()>> {
    Blocking::spawn(|| {
        #[cfg(all(target_os = "linux", target_env = "gnu"))]
        // SAFETY: `malloc_trim` is thread-safe, takes no pointer, and changes no allocated memory.
        unsafe {
            libc::malloc_trim(/* bytes to keep */ 0);
        }
        Ok(())
    })
}

/// Sets glibc's `M_MMAP_THRESHOLD` and `M_TRIM_THRESHOLD` for the whole process, which also stops
/// glibc from raising them. See mallopt(3). Does nothing with other C libraries.
#[napi(catch_unwind)]
pub fn set_native_heap_thresholds(mmap_bytes: i32, trim_bytes: i32) {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: `mallopt` takes no pointer. glibc itself changes both values while threads allocate.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, mmap_bytes);
        libc::mallopt(libc::M_TRIM_THRESHOLD, trim_bytes);
    }
    #[cfg(not(all(target_os = "linux", target_env = "gnu")))]
    let _ = (mmap_bytes, trim_bytes);
}
