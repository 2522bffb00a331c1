//! What Lua has counted of its own work (`meter.h`), and the way out of it at any point.

use std::ffi::c_void;

/// Asked whenever some work is owed. False ends it.
type Pay = unsafe extern "C" fn(payer: *mut c_void) -> bool;
type Work = unsafe extern "C-unwind" fn(worker: *mut c_void);

unsafe extern "C-unwind" {
    /// The work of this thread since the last call.
    #[link_name = "eraft_meter_take"]
    pub(super) safe fn take() -> usize;
    /// Asks `Pay` now. No caller may have anything to drop.
    #[link_name = "eraft_meter_settle"]
    pub(super) fn settle();
    fn eraft_meter_run(work: Work, worker: *mut c_void, pay: Pay, payer: *mut c_void);
}

/// # Safety
/// `pay` takes `payer`. If it refuses, `work` is left by `longjmp`, past every `pcall` and in the midst of an instruction: it has
/// nothing to drop, and the interpreter is not used again before its arena is restored.
pub(super) unsafe fn run(mut work: &mut dyn FnMut(), pay: Pay, payer: *mut c_void) {
    unsafe extern "C-unwind" fn enter(work: *mut c_void) {
        // SAFETY: the pointer from below.
        unsafe { (*work.cast::<&mut dyn FnMut()>())() }
    }
    // SAFETY: both pointers are used within this call alone.
    unsafe { eraft_meter_run(enter, (&raw mut work).cast(), pay, payer) }
}
