//! Fuzzers for every decoder in this crate; see docs/fuzzing.md. They are not compiled into the
//! addon.
//!
//! Each module has its fuzzers in its own `fuzz.rs`, which can access private decoders. `bounded`
//! runs them in `cargo test`, and `guided` runs them under libFuzzer (native/fuzz).

#[cfg(test)]
mod bounded;
#[cfg(fuzzing)]
pub mod guided;
mod memory;

use crate::{command, engine, redis, snapshot, store, wal};

/// Decoders that are fuzzed together.
pub type Target = &'static [Decoder];

pub const REQUESTS: Target = command::fuzz::REQUESTS;
pub const RECORDS: Target = command::fuzz::RECORDS;
pub const LOG: Target = &[wal::fuzz::SEGMENT, wal::fuzz::ITEMS, wal::fuzz::NOTE];
pub const FILES: Target = engine::fuzz::FILES;
pub const SNAPSHOT: Target = &[snapshot::fuzz::PARTS];
pub const ROWS: Target = store::fuzz::ROWS;
pub const REDIS: Target = redis::fuzz::REDIS;
/// Fuzzers that also execute the decoded input, using RocksDB, Lua or files. They are slower than
/// the others.
pub const MACHINE: Target = &[
    store::fuzz::EVALUATE,
    store::fuzz::ANSWER,
    store::fuzz::FORGED,
    redis::fuzz::SCRIPT,
    wal::fuzz::REPAIR,
    snapshot::fuzz::FILE,
];

/// The memory that a decoder may allocate per byte of input. LZ4 can expand one byte to 255, and a
/// growing buffer briefly exists twice.
const GROWTH_MAX: usize = 1024;

pub(crate) type Samples = Vec<Vec<u8>>;

pub struct Decoder {
    name: &'static str,
    /// Returns valid sample inputs.
    samples: fn() -> Samples,
    /// Decodes an input and returns true if it is accepted. Panics if an invariant is violated. May
    /// first fix the input's checksums.
    check: fn(&mut [u8]) -> bool,
    /// The memory that the decoder may allocate regardless of the input's size.
    spare_bytes: usize,
}

impl Decoder {
    pub(crate) const fn new(
        name: &'static str,
        samples: fn() -> Samples,
        check: fn(&mut [u8]) -> bool,
    ) -> Decoder {
        Decoder {
            name,
            samples,
            check,
            spare_bytes: 16 * 1024,
        }
    }

    pub(crate) const fn with_memory(self, spare_bytes: usize) -> Decoder {
        Decoder {
            spare_bytes,
            ..self
        }
    }

    fn run(&self, input: &[u8]) -> bool {
        let (is_accepted, peak) = memory::peak_of(|| (self.check)(&mut input.to_vec()));
        assert!(
            peak <= self.spare_bytes + GROWTH_MAX * input.len(),
            "{peak} bytes allocated for an input of {} bytes",
            input.len()
        );
        is_accepted
    }

    /// Returns the decoder's samples, followed by the inputs that found bugs in the past.
    fn corpus(&self) -> Samples {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../test/fuzz/corpus.txt");
        let text = std::fs::read_to_string(path).expect("cannot read test/fuzz/corpus.txt");
        let own = text
            .lines()
            .filter_map(|line| line.strip_prefix(self.name)?.strip_prefix(':'));
        let found = own.map(|hex| {
            let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal");
            (0..hex.len()).step_by(2).map(byte).collect()
        });
        (self.samples)().into_iter().chain(found).collect()
    }
}

pub(crate) fn texts(all: &[&str]) -> Samples {
    all.iter().map(|text| text.as_bytes().to_vec()).collect()
}

pub(crate) fn length_at(bytes: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize)
}

/// Stores the correct checksum, so that a mutated input passes verification. A checksum whose first
/// byte is 0xff is left unchanged, so that corruption is tested too.
pub(crate) fn repair(bytes: &mut [u8], at: usize, checksum: u32) -> u32 {
    if bytes[at] != 0xff {
        bytes[at..at + 4].copy_from_slice(&checksum.to_le_bytes());
    }
    checksum
}

/// Fixes a checksum in the first 4 bytes that covers the remaining bytes.
pub(crate) fn repair_first(bytes: &mut [u8]) -> Option<u32> {
    let checksum = crc32c::crc32c(bytes.get(4..)?);
    Some(repair(bytes, 0, checksum))
}

/// Fixes a checksum in the last 4 bytes that covers the preceding bytes.
pub(crate) fn repair_last(bytes: &mut [u8]) -> Option<u32> {
    let at = bytes.len().checked_sub(4)?;
    Some(repair(bytes, at, crc32c::crc32c(&bytes[..at])))
}

/// Applies one small mutation: overwrites a byte, writes an aligned boundary value, deletes a
/// range, or splices in bytes from `other`.
fn edit(input: &mut Vec<u8>, other: &[u8], below: &mut impl FnMut(usize) -> usize) {
    let at = below(input.len() + 1);
    let end = input.len().min(at + below(16));
    let mut put = |at: usize, bytes: &[u8]| {
        input[at..]
            .iter_mut()
            .zip(bytes)
            .for_each(|(old, new)| *old = *new)
    };
    match below(6) {
        0 => put(at, &[below(256) as u8]),
        1 => put(at, &[below(16) as u8]),
        2 | 3 => {
            let width = 2 << below(3);
            let edge = (1u128 << below(8 * width + 1)) - below(2) as u128;
            put(at - at % width, &edge.to_le_bytes()[..width]);
        }
        4 => drop(input.drain(at..end)),
        _ => drop(
            input.splice(
                at..end,
                other
                    .iter()
                    .skip(below(other.len() + 1))
                    .take(below(32))
                    .copied(),
            ),
        ),
    }
}
