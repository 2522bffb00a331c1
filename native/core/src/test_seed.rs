//! The seed of randomized tests. Public only so that unit tests and integration tests can share it.

use std::{env, thread};

const DEFAULT_SEED: u64 = 1;

/// Returns `ERAFT_SEED`, or 1 if it is not set, and prints the command that replays the calling
/// test.
///
/// Call it on the test's own thread, which the test harness names after the test. The harness shows
/// the output only if the test fails.
pub fn test_seed() -> u64 {
    let seed = env::var_os("ERAFT_SEED").map_or(DEFAULT_SEED, |text| {
        let parsed = text.to_str().and_then(|text| text.parse().ok());
        parsed.unwrap_or_else(|| panic!("ERAFT_SEED must be a whole number, but is {text:?}"))
    });
    let thread = thread::current();
    let test = thread.name().unwrap_or_default();
    eprintln!("replay: ERAFT_SEED={seed} cargo test {test}");
    seed
}
