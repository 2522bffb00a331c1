// The shared body of all files in fuzz_targets/. Each of them defines `TARGET` and includes this
// file.
use eraft_fuzz::guided;
use libfuzzer_sys::{Corpus, fuzz_mutator, fuzz_target, fuzzer_mutate};

// Keep rejected inputs out of the corpus. Every error path counts as new coverage, so they would
// crowd out the inputs that reach deeper code.
fuzz_target!(init: guided::init(TARGET), |input: &[u8]| -> Corpus {
    match guided::run(TARGET, input) {
        true => Corpus::Keep,
        false => Corpus::Reject,
    }
});

// Most of libFuzzer's mutations shift the following bytes, which breaks most formats. So half of
// the mutations preserve the length.
fuzz_mutator!(|bytes: &mut [u8], length: usize, length_max: usize, seed: u32| {
    if seed.is_multiple_of(2) || length > length_max {
        return fuzzer_mutate(bytes, length, length_max);
    }
    guided::mutate_in_place(&mut bytes[..length], seed);
    length
});
