//! Reports panics to the simulator. A panic becomes an error, which could otherwise be mistaken for
//! the effect of an injected fault.

use std::panic;
use std::sync::{Mutex, Once, PoisonError};

use napi_derive::napi;

static FIRST_PANIC: Mutex<Option<String>> = Mutex::new(None);

/// For tests. Returns the location and message of the first panic, on any thread, since the
/// previous call. The first call starts the recording.
#[napi(catch_unwind)]
pub fn take_panic() -> Option<String> {
    static INSTALL_HOOK: Once = Once::new();
    let first_panic = || FIRST_PANIC.lock().unwrap_or_else(PoisonError::into_inner);
    INSTALL_HOOK.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            first_panic().get_or_insert_with(|| info.to_string());
            previous_hook(info);
        }));
    });
    first_panic().take()
}
