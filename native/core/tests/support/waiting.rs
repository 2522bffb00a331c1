//! Waiting for background threads.

use std::thread;
use std::time::{Duration, Instant};

/// Ends a test that hangs. Far longer than any wait takes, even on an overloaded machine.
pub const HANG_TIMEOUT: Duration = Duration::from_secs(600);

/// Polls until `condition` holds. Sleeps between polls to leave the processor to the threads that
/// do the work.
#[track_caller]
pub fn wait_until(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + HANG_TIMEOUT;
    while !condition() {
        assert!(
            Instant::now() < deadline,
            "still waiting after {HANG_TIMEOUT:?}"
        );
        thread::sleep(Duration::from_millis(1));
    }
}
