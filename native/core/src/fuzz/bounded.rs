//! Runs the fuzz targets in `cargo test`, without libFuzzer. The inputs are the corpus, every
//! prefix of each corpus input, and seeded random mutations.

use super::*;
use crate::engine::Hex;
use crate::panics::caught;
use crate::sys::Random;

/// Each mutation is kept if the decoder accepts it, so a sequence can move far from its sample.
const EDITS_IN_A_WALK: usize = 32;

macro_rules! tests {
    ($($name:ident: $target:expr, $walks:expr;)*) => {$(
        #[test]
        fn $name() {
            let seed = crate::test_seed();
            $target.iter().for_each(|decoder| fuzz(decoder, seed, $walks));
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
    machine: MACHINE, 200;
}

#[test]
#[should_panic(expected = "bytes allocated")]
fn a_length_that_is_believed_is_found() {
    let believe = |input: &mut [u8]| {
        let length = length_at(input, 0).unwrap_or(0).min(1 << 20);
        std::hint::black_box(Vec::<u8>::with_capacity(length)).is_empty()
    };
    fuzz(
        &Decoder::new("credulous", || vec![vec![0; 8]], believe),
        1,
        10,
    );
}

fn fuzz(decoder: &Decoder, seed: u64, walks: usize) {
    let name = decoder.name;
    let run = |input: &[u8]| {
        caught(|| decoder.run(input))
            .unwrap_or_else(|why| panic!("{why}\nadd this line to test/fuzz/corpus.txt: {name}:{}", Hex(input)))
    };
    for (number, sample) in (decoder.samples)().iter().enumerate() {
        assert!(run(sample), "{name} rejects its sample {number}");
    }
    let corpus = decoder.corpus();
    for input in &corpus {
        (0..=input.len()).for_each(|end| _ = run(&input[..end]));
    }
    let (mut random, mut accepted) = (Random::new(seed), 0);
    let mut below = |bound: usize| random.below(bound as u64) as usize;
    for mut input in corpus.iter().cycle().take(walks).cloned() {
        for _ in 0..EDITS_IN_A_WALK {
            let mut edited = input.clone();
            for _ in 0..=below(3) / 2 {
                edit(&mut edited, &corpus[below(corpus.len())], &mut below);
            }
            if run(&edited) {
                accepted += usize::from(edited != input);
                input = edited;
            }
        }
    }
    assert!(
        accepted >= walks / 20,
        "{name} accepts almost no mutated input; check that its fuzzer recomputes all checksums"
    );
}
