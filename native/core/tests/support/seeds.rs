//! Deterministic configuration of property tests.

use proptest::prelude::ProptestConfig;
use proptest::test_runner::RngSeed;

/// Returns a configuration whose seed is the environment variable `ERAFT_SEED`, or 1 by default.
/// The same seed reproduces a failure, so proptest need not save failing cases to a file.
pub fn config(cases: u32) -> ProptestConfig {
    ProptestConfig {
        cases,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(eraft_core::test_seed()),
        ..ProptestConfig::default()
    }
}
