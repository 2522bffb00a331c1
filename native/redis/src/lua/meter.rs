//! Bindings for the cost meter in `meter.h`. The meter counts the Lua interpreter's work
//! deterministically, so a script that exceeds its budget is aborted at the same point on every
//! replica.

use std::ffi::c_void;

/// Charges the accumulated cost to the script's budget. The meter calls it whenever that cost
/// passes a threshold. Returning false aborts the script.
type ChargeFn = unsafe extern "C" fn(context: *mut c_void) -> bool;
type WorkFn = unsafe extern "C-unwind" fn(context: *mut c_void);

unsafe extern "C-unwind" {
    /// Returns the cost that this thread has accumulated, and resets it to zero.
    #[link_name = "eraft_meter_take"]
    pub(super) safe fn take_cost() -> usize;
    /// Calls the `ChargeFn` that was passed to `run`, without waiting for more cost to accumulate.
    /// This may `longjmp`, so no calling frame may own a value with a destructor.
    #[link_name = "eraft_meter_settle"]
    pub(super) fn charge_pending();
    fn eraft_meter_run(
        work: WorkFn,
        work_context: *mut c_void,
        charge: ChargeFn,
        charge_context: *mut c_void,
    );
}

/// Runs `work` with metering.
///
/// # Safety
/// `charge_context` must be a valid argument for `charge`. If `charge` returns false, `work` is
/// aborted with `longjmp`, in the middle of a VM instruction and past every `pcall`. So `work` must
/// not own a value with a destructor, and the interpreter must not be used again until its memory
/// has been reset (`Arena::restore`).
pub(super) unsafe fn run(
    mut work: &mut dyn FnMut(),
    charge: ChargeFn,
    charge_context: *mut c_void,
) {
    unsafe extern "C-unwind" fn call_work(work: *mut c_void) {
        // SAFETY: `run` passes a pointer to its `work` argument.
        unsafe { (*work.cast::<&mut dyn FnMut()>())() }
    }
    // SAFETY: both pointers are used only during this call.
    unsafe { eraft_meter_run(call_work, (&raw mut work).cast(), charge, charge_context) }
}
