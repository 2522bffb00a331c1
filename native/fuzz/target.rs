// What each file of fuzz_targets/ does with its `TARGET`.
use eraft_core::fuzz::guided;
use libfuzzer_sys::{Corpus, fuzz_mutator, fuzz_target, fuzzer_mutate};

// Each way of being refused is new coverage. If such inputs were kept, few later ones would get far.
fuzz_target!(init: guided::begin(TARGET), |input: &[u8]| -> Corpus {
    match guided::run(TARGET, input) {
        true => Corpus::Keep,
        false => Corpus::Reject,
    }
});

// Most edits of libFuzzer move what follows them, which few formats bear.
fuzz_mutator!(|bytes: &mut [u8], length: usize, length_max: usize, seed: u32| {
    if seed.is_multiple_of(2) || length > length_max {
        return fuzzer_mutate(bytes, length, length_max);
    }
    guided::edit_in_place(&mut bytes[..length], seed);
    length
});
