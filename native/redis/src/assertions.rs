//! Assertions that run only in tests and in the simulator (see "Assertions" in CONTRIBUTING.md).
//! They are defined here because every other crate depends on this one.

use std::env;
use std::sync::LazyLock;

static IS_VARIABLE_SET: LazyLock<bool> =
    LazyLock::new(|| env::var_os("ERAFT_DEBUG_ASSERTIONS").is_some_and(|value| value == "1"));

/// Returns true if `debug_invariant!` checks its condition.
#[inline]
pub fn has_debug_assertions() -> bool {
    cfg!(debug_assertions) || *IS_VARIABLE_SET
}

/// Like `debug_assert!`, but also runs in a release build if `ERAFT_DEBUG_ASSERTIONS` is `1`. The
/// simulator and the TypeScript tests use the release build.
#[macro_export]
macro_rules! debug_invariant {
    ($($arguments:tt)+) => {
        if $crate::has_debug_assertions() {
            assert!($($arguments)+);
        }
    };
}
pub use debug_invariant;
