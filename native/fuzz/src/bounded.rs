//! Runs the fuzz targets in `cargo test`, without libFuzzer. A *target* is a list of `Decoder`s,
//! each of which fuzzes one input format. The inputs are the decoder's corpus (valid samples and
//! past failures), every prefix of each corpus input, and seeded random mutations.

use eraft_core::engine::Hex;
use eraft_core::panics::catch_panic;
use eraft_core::sys::Prng;

use crate::decoder::{Decoder, length_at, mutate};
use crate::{FILES, LOG, MACHINE, RECORDS, REDIS, REQUESTS, ROWS, SNAPSHOT};

/// The length of a sequence of mutations that starts from one corpus input. If the decoder accepts
/// a mutated input, the next mutation builds on it, so the input can drift far from its origin.
const MUTATIONS_PER_SEQUENCE: usize = 32;

/// Defines one test for each `name: target, number of mutation sequences;` line.
macro_rules! tests {
    ($($name:ident: $target:expr, $sequences:expr;)*) => {$(
        #[test]
        fn $name() {
            let seed = eraft_core::test_seed();
            $target.iter().for_each(|decoder| fuzz(decoder, seed, $sequences));
        }
    )*};
}

tests! {
    requests: REQUESTS, 2_000;
    records: RECORDS, 2_000;
    log: LOG, 2_000;
    files: FILES, 2_000;
    snapshot: SNAPSHOT, 2_000;
    rows: ROWS, 2_000;
    redis: REDIS, 2_000;
    // These fuzzers also execute their input in the state machine or the WAL, which is slow.
    machine: MACHINE, 200;
}

#[test]
#[should_panic(expected = "bytes allocated")]
fn detects_a_decoder_that_allocates_an_unchecked_length() {
    let unchecked_decoder = |input: &mut [u8]| {
        // Trust the u32 at offset 0 as a length. `Decoder::run` must panic at the excessive
        // allocation.
        let length = length_at(input, 0).unwrap_or(0).min(1 << 20);
        std::hint::black_box(Vec::<u8>::with_capacity(length)).is_empty()
    };
    fuzz(
        &Decoder::new("unchecked-length", || vec![vec![0; 8]], unchecked_decoder),
        /* seed */ 1,
        /* sequences */ 10,
    );
}

fn fuzz(decoder: &Decoder, seed: u64, sequences: usize) {
    let name = decoder.name;
    // Returns true if the decoder accepts `input`.
    let run = |input: &[u8]| {
        catch_panic(|| decoder.run(input)).unwrap_or_else(|message| {
            panic!(
                "{message}\nadd this line to test/fuzz/corpus.txt: {name}:{}",
                Hex(input)
            )
        })
    };
    for (sample_index, sample) in (decoder.samples)().iter().enumerate() {
        assert!(run(sample), "{name} rejects its sample {sample_index}");
    }
    let corpus = decoder.corpus();
    for input in &corpus {
        (0..=input.len()).for_each(|end| _ = run(&input[..end]));
    }
    let mut prng = Prng::new(seed);
    let mut accepted = 0;
    let mut random_below = |bound: usize| prng.below(bound as u64) as usize;
    for mut input in corpus.iter().cycle().take(sequences).cloned() {
        for _ in 0..MUTATIONS_PER_SEQUENCE {
            let mut mutated = input.clone();
            // Apply one mutation, or two in a third of the cases.
            for _ in 0..=random_below(3) / 2 {
                mutate(
                    &mut mutated,
                    // A mutation may splice in bytes from this other input.
                    &corpus[random_below(corpus.len())],
                    &mut random_below,
                );
            }
            if run(&mutated) {
                accepted += usize::from(mutated != input);
                input = mutated;
            }
        }
    }
    assert!(
        accepted >= sequences / 20,
        "{name} accepts almost no mutated input; check that its fuzzer recomputes all checksums"
    );
}
