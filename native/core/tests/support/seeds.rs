//! Deterministic configuration of property tests.

use proptest::prelude::ProptestConfig;
use proptest::test_runner::RngSeed;

/// Runs `cases` cases from the test seed. A failure is replayed from its seed, so no regression
/// file is written.
pub fn config(cases: u32) -> ProptestConfig {
    ProptestConfig {
        cases,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(eraft_core::test_seed()),
        ..ProptestConfig::default()
    }
}
