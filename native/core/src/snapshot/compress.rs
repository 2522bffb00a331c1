//! LZ4 block compression of the chunks of a snapshot, using the LZ4 library that RocksDB
//! already links. Compressing takes less time than it saves in disk and network I/O. `raw` is
//! uncompressed data, and `stored` is data as it appears in the file.

use std::ffi::c_int;

use super::format::{COMPRESSION_LZ4, COMPRESSION_NONE};

/// LZ4's maximum compression ratio. A `raw_length` that implies a higher ratio is rejected before
/// memory is allocated for it.
const LZ4_RATIO_MAX: usize = 255;

/// Appends `raw` to `out`, compressed if that makes it smaller. Returns the compression type used.
pub(super) fn compress(raw: &[u8], out: &mut Vec<u8>) -> u32 {
    let start = out.len();
    // Allow one byte less than `raw`, so that compression fails unless it saves space.
    out.resize(start + raw.len().saturating_sub(1), 0);
    let written = lz4_compress(raw, &mut out[start..]);
    if written == 0 {
        out.truncate(start);
        out.extend_from_slice(raw);
        return COMPRESSION_NONE;
    }
    out.truncate(start + written);
    COMPRESSION_LZ4
}

/// Replaces the contents of `out` with the decompressed `stored`. Returns false if the input is
/// malformed or does not yield exactly `raw_length` bytes.
pub(super) fn decompress(
    compression: u32,
    stored: &[u8],
    raw_length: usize,
    out: &mut Vec<u8>,
) -> bool {
    out.clear();
    match compression {
        COMPRESSION_NONE => {
            out.extend_from_slice(stored);
            stored.len() == raw_length
        }
        COMPRESSION_LZ4 if raw_length <= stored.len() * LZ4_RATIO_MAX => {
            out.resize(raw_length, 0);
            lz4_decompress(stored, out) == Some(raw_length)
        }
        _ => false,
    }
}

/// Returns the bytes written, or 0 if the input is empty or the output does not fit.
fn lz4_compress(raw: &[u8], out: &mut [u8]) -> usize {
    let (Ok(length), Ok(capacity)) = (c_int::try_from(raw.len()), c_int::try_from(out.len()))
    else {
        return 0;
    };
    if length == 0 || capacity == 0 {
        return 0;
    }
    // SAFETY: an FFI call with two buffers.
    // Claim:   it reads `length` bytes of `raw`, writes at most `capacity` bytes of `out`, and
    //          retains neither pointer.
    // Why:     both pointers and lengths come from live slices, and `out` is borrowed exclusively.
    //          LZ4 never writes past `capacity`, and returns 0 if that is too small.
    // Assumes: the contract of LZ4_compress_default in lz4.h.
    // Tested:  the tests below, with output buffers that are too small.
    let written = unsafe {
        lz4_sys::LZ4_compress_default(
            raw.as_ptr().cast(),
            out.as_mut_ptr().cast(),
            length,
            capacity,
        )
    };
    usize::try_from(written).unwrap_or(0)
}

/// Returns the bytes written, or `None` if `stored` is malformed or the output does not fit.
fn lz4_decompress(stored: &[u8], out: &mut [u8]) -> Option<usize> {
    let length = c_int::try_from(stored.len()).ok()?;
    let capacity = c_int::try_from(out.len()).ok()?;
    // SAFETY: an FFI call with two buffers; the input is untrusted.
    // Claim:   it reads `length` bytes of `stored`, writes at most `capacity` bytes of `out`, and
    //          retains neither pointer.
    // Why:     both pointers and lengths come from live slices, and `out` is borrowed exclusively.
    //          This LZ4 function is designed for untrusted input, and returns a negative number if
    //          the input is malformed.
    // Assumes: the contract of LZ4_decompress_safe in lz4.h. The input has also passed its
    //          checksum.
    // Tested:  the tests below, with truncated and corrupted input.
    let written = unsafe {
        lz4_sys::LZ4_decompress_safe(
            stored.as_ptr().cast(),
            out.as_mut_ptr().cast(),
            length,
            capacity,
        )
    };
    usize::try_from(written).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that `raw` survives a round trip. Returns the compression type and the stored size.
    fn round_trip(raw: &[u8]) -> (u32, usize) {
        let mut stored = b"before".to_vec(); // 6 bytes that `compress` must append to
        let compression = compress(raw, &mut stored);
        let mut decompressed = b"something else".to_vec();
        assert!(decompress(
            compression,
            &stored[6..],
            raw.len(),
            &mut decompressed
        ));
        assert_eq!(decompressed, raw);
        (compression, stored.len() - 6)
    }

    #[test]
    fn compression_round_trips_and_never_grows_the_data() {
        assert_eq!(round_trip(b""), (COMPRESSION_NONE, 0));
        assert_eq!(round_trip(b"a"), (COMPRESSION_NONE, 1));
        let (compression, bytes) = round_trip(&[7; 100_000]);
        assert!(compression == COMPRESSION_LZ4 && bytes < 1000, "{bytes}");
        // Incompressible bytes from a linear congruential generator.
        let mut state = 1u32;
        let noise: Vec<u8> = std::iter::repeat_with(|| {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (state >> 24) as u8
        })
        .take(10_000)
        .collect();
        assert_eq!(round_trip(&noise), (COMPRESSION_NONE, 10_000));
    }

    fn compressible_bytes() -> Vec<u8> {
        (0..5000u32).map(|at| (at / 50) as u8).collect()
    }

    #[test]
    fn malformed_input_is_rejected() {
        let raw = compressible_bytes();
        let mut stored = Vec::new();
        assert_eq!(compress(&raw, &mut stored), COMPRESSION_LZ4);
        let mut out = Vec::new();
        for length in 0..stored.len() {
            assert!(
                !decompress(COMPRESSION_LZ4, &stored[..length], raw.len(), &mut out),
                "truncated at {length}"
            );
        }
        assert!(
            !decompress(COMPRESSION_LZ4, &stored, raw.len() - 1, &mut out),
            "the expected length is too small"
        );
        assert!(
            !decompress(COMPRESSION_LZ4, &stored, raw.len() + 1, &mut out),
            "the expected length is too large"
        );
        assert!(
            !decompress(/* compression */ 2, &stored, raw.len(), &mut out),
            "unknown compression type"
        );
    }

    /// Corrupted input may decode successfully, so the result of the call is not checked.
    #[test]
    fn corrupted_input_does_not_overflow_the_output() {
        const GUARD: [u8; 64] = [0xEE; 64];
        let raw = compressible_bytes();
        let mut stored = Vec::new();
        assert_eq!(compress(&raw, &mut stored), COMPRESSION_LZ4);
        let mut buffer = vec![0; raw.len()];
        buffer.extend_from_slice(&GUARD);
        for at in 0..stored.len() {
            let mut flipped = stored.clone();
            flipped[at] ^= 0x55;
            let _ = lz4_decompress(&flipped, &mut buffer[..raw.len()]);
            assert!(buffer.ends_with(&GUARD), "flipped byte {at}");
        }
    }
}
