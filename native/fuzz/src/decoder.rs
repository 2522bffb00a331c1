//! The fuzzer of one input format, and the helpers that build and mutate its inputs.

use crate::memory;

/// A group of fuzzers that run together. Each `Decoder` is the fuzzer for one input format.
pub type Target = &'static [Decoder];

/// The memory that a decoder may allocate per byte of input. LZ4 can expand one byte to 255, and a
/// growing buffer briefly exists twice.
const ALLOCATION_FACTOR_MAX: usize = 1024;

pub(crate) type Samples = Vec<Vec<u8>>;

/// The fuzzer for one input format. It also checks that decoding allocates a bounded amount of
/// memory.
pub struct Decoder {
    pub(crate) name: &'static str,
    /// Returns valid sample inputs.
    pub(crate) samples: fn() -> Samples,
    /// Decodes an input and returns true if it is accepted. Panics if an invariant is violated. May
    /// first fix the input's checksums.
    check: fn(&mut [u8]) -> bool,
    /// The memory that the decoder may allocate regardless of the input's size.
    base_allowance_bytes: usize,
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
            base_allowance_bytes: 16 * 1024,
        }
    }

    pub(crate) const fn with_base_allowance(self, base_allowance_bytes: usize) -> Decoder {
        Decoder {
            base_allowance_bytes,
            ..self
        }
    }

    pub(crate) fn run(&self, input: &[u8]) -> bool {
        let (is_accepted, peak) = memory::measure_peak(|| (self.check)(&mut input.to_vec()));
        assert!(
            peak <= self.base_allowance_bytes + ALLOCATION_FACTOR_MAX * input.len(),
            "{peak} bytes allocated for an input of {} bytes",
            input.len()
        );
        is_accepted
    }

    /// Returns the decoder's samples, followed by the inputs that found bugs in the past.
    pub(crate) fn corpus(&self) -> Samples {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../test/fuzz/corpus.txt");
        let text = std::fs::read_to_string(path).expect("cannot read test/fuzz/corpus.txt");
        // Each line is `<decoder name>:<input in hexadecimal>`.
        let hex_inputs = text
            .lines()
            .filter_map(|line| line.strip_prefix(self.name)?.strip_prefix(':'));
        let regressions = hex_inputs.map(|hex| {
            let byte =
                |offset| u8::from_str_radix(&hex[offset..offset + 2], 16).expect("hexadecimal");
            (0..hex.len()).step_by(2).map(byte).collect()
        });
        (self.samples)().into_iter().chain(regressions).collect()
    }
}

pub(crate) fn text_samples(strings: &[&str]) -> Samples {
    strings
        .iter()
        .map(|text| text.as_bytes().to_vec())
        .collect()
}

/// Reads a little-endian `u32` length field.
pub(crate) fn length_at(bytes: &[u8], offset: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(offset..)?.first_chunk()?) as usize)
}

/// Stores `checksum` at `offset`, so that a mutated input passes verification. Returns `checksum`.
/// If the input has the byte 0xff at `offset`, nothing is stored, so that wrong checksums are
/// tested too.
pub(crate) fn fix_checksum(bytes: &mut [u8], offset: usize, checksum: u32) -> u32 {
    if bytes[offset] != 0xff {
        bytes[offset..offset + 4].copy_from_slice(&checksum.to_le_bytes());
    }
    checksum
}

/// Fixes a checksum in the first 4 bytes that covers the remaining bytes.
pub(crate) fn fix_leading_checksum(bytes: &mut [u8]) -> Option<u32> {
    let checksum = crc32c::crc32c(bytes.get(4..)?);
    Some(fix_checksum(bytes, 0, checksum))
}

/// Fixes a checksum in the last 4 bytes that covers the preceding bytes.
pub(crate) fn fix_trailing_checksum(bytes: &mut [u8]) -> Option<u32> {
    let offset = bytes.len().checked_sub(4)?;
    Some(fix_checksum(
        bytes,
        offset,
        crc32c::crc32c(&bytes[..offset]),
    ))
}

/// Applies one small mutation: overwrites a byte, writes an aligned boundary value, deletes a
/// range, or splices in bytes from `other`, another input. `random_below(n)` returns a number in
/// `0..n`.
pub(crate) fn mutate(
    input: &mut Vec<u8>,
    other: &[u8],
    random_below: &mut impl FnMut(usize) -> usize,
) {
    let offset = random_below(input.len() + 1);
    let end = input.len().min(offset + random_below(16));
    let mut overwrite = |offset: usize, bytes: &[u8]| {
        input[offset..]
            .iter_mut()
            .zip(bytes)
            .for_each(|(old, new)| *old = *new)
    };
    match random_below(6) {
        0 => overwrite(offset, &[random_below(256) as u8]),
        // Small values are likely to be valid tags and lengths.
        1 => overwrite(offset, &[random_below(16) as u8]),
        2 | 3 => {
            // A field of 2, 4 or 8 bytes is set to a power of two, or to one less.
            let width = 2 << random_below(3);
            let boundary_value = (1u128 << random_below(8 * width + 1)) - random_below(2) as u128;
            overwrite(
                offset - offset % width,
                &boundary_value.to_le_bytes()[..width],
            );
        }
        4 => drop(input.drain(offset..end)),
        _ => drop(
            input.splice(
                offset..end,
                other
                    .iter()
                    .skip(random_below(other.len() + 1))
                    .take(random_below(32))
                    .copied(),
            ),
        ),
    }
}
