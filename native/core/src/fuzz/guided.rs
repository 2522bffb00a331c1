//! Runs a fuzz target under libFuzzer. The first byte of each input selects the decoder.
//! test/fuzz/libfuzzer.ts parses the output that this file prints.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::{Target, edit};
use crate::sys::Random;

/// The time limit for one input. It counts CPU time, so a stopped or starved process is not
/// reported as hanging.
const HANG_SECONDS: i64 = 10;

static EXECUTIONS: AtomicU64 = AtomicU64::new(0);
static ACCEPTED: AtomicU64 = AtomicU64::new(0);

/// Writes the corpus to the first directory in libFuzzer's arguments, and starts the hang detector.
pub fn begin(target: Target) {
    let names: Vec<_> = target.iter().map(|decoder| decoder.name).collect();
    eprintln!("decoders: {}", names.join(" "));
    if let Some(folder) = std::env::args_os()
        .map(PathBuf::from)
        .find(|path| path.is_dir())
    {
        for (choice, decoder) in (0..).zip(target) {
            for (number, input) in decoder.corpus().iter().enumerate() {
                let path = folder.join(format!("{}-{number}", decoder.name));
                std::fs::write(path, [&[choice], &input[..]].concat())
                    .expect("cannot write to the corpus directory");
            }
        }
    }
    std::thread::spawn(watch);
    // SAFETY: `report` reads statics that are never dropped.
    unsafe { libc::atexit(report) };
}

/// Runs one input. Returns true if the decoder accepts it.
pub fn run(target: Target, input: &[u8]) -> bool {
    let (&choice, input) = input.split_first().unwrap_or((&0, &[]));
    EXECUTIONS.fetch_add(1, Relaxed);
    let is_accepted = target[usize::from(choice) % target.len()].run(input);
    ACCEPTED.fetch_add(is_accepted.into(), Relaxed);
    is_accepted
}

/// Mutates an input without changing its length or its decoder byte.
pub fn edit_in_place(input: &mut [u8], seed: u32) {
    let Some((_, input)) = input.split_first_mut() else {
        return;
    };
    let (mut random, mut edited) = (Random::new(seed.into()), input.to_vec());
    edit(&mut edited, input, &mut |bound| {
        random.below(bound as u64) as usize
    });
    edited.resize(input.len(), 0);
    input.copy_from_slice(&edited);
}

fn watch() {
    let (mut seen, mut since) = (0, 0);
    loop {
        std::thread::sleep(Duration::from_secs(1));
        if EXECUTIONS.load(Relaxed) != seen {
            (seen, since) = (EXECUTIONS.load(Relaxed), seconds());
        }
        assert!(
            seconds() - since < HANG_SECONDS,
            "an input exceeded the CPU time limit"
        );
    }
}

extern "C" fn report() {
    eprintln!(
        "accepted: {}\nseconds: {}",
        ACCEPTED.load(Relaxed),
        seconds()
    );
}

fn seconds() -> i64 {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the pointer is valid for the call.
    unsafe { libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &mut time) };
    time.tv_sec
}
