//! Runs a fuzz target under libFuzzer. A *target* is a list of `Decoder`s, each of which wraps the
//! code that reads one input format. The first byte of each input selects the decoder.
//! test/fuzz/libfuzzer.ts parses the output that this file prints.

use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use eraft_core::sys::Prng;

use crate::decoder::{Target, mutate};

/// The time limit for one input. It counts CPU time, so a stopped or starved process is not
/// reported as hanging.
const HANG_SECONDS: i64 = 10;

/// The number of inputs that were run.
static EXECUTIONS: AtomicU64 = AtomicU64::new(0);
/// The number of inputs that their decoder accepted as valid.
static ACCEPTED: AtomicU64 = AtomicU64::new(0);

/// Writes each decoder's seed inputs to the corpus directory, which is the first directory on
/// libFuzzer's command line. Also starts the hang detector.
pub fn init(target: Target) {
    let names: Vec<_> = target.iter().map(|decoder| decoder.name).collect();
    eprintln!("decoders: {}", names.join(" "));
    if let Some(dir) = std::env::args_os()
        .map(PathBuf::from)
        .find(|path| path.is_dir())
    {
        for (decoder_index, decoder) in (0..).zip(target) {
            for (number, input) in decoder.corpus().iter().enumerate() {
                let path = dir.join(format!("{}-{number}", decoder.name));
                std::fs::write(path, [&[decoder_index], &input[..]].concat())
                    .expect("cannot write to the corpus directory");
            }
        }
    }
    std::thread::spawn(watch_for_hangs);
    // SAFETY: `report` reads statics that are never dropped.
    unsafe { libc::atexit(report) };
}

/// Runs one input. Returns true if the decoder accepts it as valid.
pub fn run(target: Target, input: &[u8]) -> bool {
    let (&decoder_index, input) = input.split_first().unwrap_or((&0, &[]));
    EXECUTIONS.fetch_add(1, Relaxed);
    let is_accepted = target[usize::from(decoder_index) % target.len()].run(input);
    ACCEPTED.fetch_add(is_accepted.into(), Relaxed);
    is_accepted
}

/// Mutates an input without changing its length or its first byte, which selects the decoder.
pub fn mutate_in_place(input: &mut [u8], seed: u32) {
    let Some((_, input)) = input.split_first_mut() else {
        return;
    };
    let mut prng = Prng::new(seed.into());
    let mut mutated = input.to_vec();
    // The second argument supplies the bytes that a mutation may splice in.
    mutate(&mut mutated, input, &mut |bound| {
        prng.below(bound as u64) as usize
    });
    mutated.resize(input.len(), 0);
    input.copy_from_slice(&mutated);
}

fn watch_for_hangs() {
    let mut last_executions = 0;
    let mut last_progress_seconds = 0;
    loop {
        std::thread::sleep(Duration::from_secs(1));
        if EXECUTIONS.load(Relaxed) != last_executions {
            last_executions = EXECUTIONS.load(Relaxed);
            last_progress_seconds = cpu_seconds();
        }
        assert!(
            cpu_seconds() - last_progress_seconds < HANG_SECONDS,
            "an input exceeded the CPU time limit"
        );
    }
}

/// Prints the number of accepted inputs and the CPU time when the process exits.
extern "C" fn report() {
    eprintln!(
        "accepted: {}\nseconds: {}",
        ACCEPTED.load(Relaxed),
        cpu_seconds()
    );
}

fn cpu_seconds() -> i64 {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the pointer is valid for the call.
    unsafe { libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &mut time) };
    time.tv_sec
}
