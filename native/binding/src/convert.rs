//! Converts and validates the numbers, byte ranges and errors that cross the native boundary.

use eraft_core::engine::{EngineError, ErrorCode};
use napi::Error;
use napi::bindgen_prelude::Uint8ArraySlice;

/// A result whose error is thrown as a JavaScript `Error`, with an eraft error name as its `code`.
pub type Thrown<T> = Result<T, Error<ErrorCode>>;

/// The largest safe integer in JavaScript.
const INTEGER_MAX: f64 = 9_007_199_254_740_991.0;

pub fn to_js(error: EngineError) -> Error<ErrorCode> {
    Error::new(error.code, error.message)
}

pub fn refused(message: String) -> Error<ErrorCode> {
    Error::new(ErrorCode::BadRequest, message)
}

/// Converts an index, term, revision, WAL sequence number or size. It must be an integer from 0 to
/// 2^53 - 1.
pub fn integer(name: &str, number: f64) -> Thrown<u64> {
    if (0.0..=INTEGER_MAX).contains(&number) && number.fract() == 0.0 {
        Ok(number as u64)
    } else {
        Err(refused(format!(
            "{name} must be an integer from 0 to 2^53 - 1, got {number}"
        )))
    }
}

/// Converts a u64 for JavaScript. This is exact, because the value either came from JavaScript or
/// is a count that cannot reach 2^53.
pub fn number(value: u64) -> f64 {
    debug_assert!(value as f64 <= INTEGER_MAX);
    value as f64
}

/// Returns `buffer[start..end]`, after a bounds check.
pub fn range<'a>(slab: &'a Uint8ArraySlice<'_>, start: u32, end: u32) -> Thrown<&'a [u8]> {
    slab.get(start as usize..end as usize).ok_or_else(|| {
        refused(format!(
            "the range {start}..{end} is outside the buffer of {} bytes",
            slab.len()
        ))
    })
}

/// Returns `buffer[start..]` for writing, after a bounds check.
pub fn room<'a>(slab: &'a mut Uint8ArraySlice<'_>, start: u32) -> Thrown<&'a mut [u8]> {
    let bytes = slab.len();
    // SAFETY: the call runs on the JavaScript thread, so no JavaScript code accesses the buffer
    // during it. No other thread does either, because ts/storage allocates the buffers and never
    // uses a SharedArrayBuffer. No other slice aliases it: calls that take two buffers use
    // `check_disjoint`.
    let whole = unsafe { slab.as_mut() };
    whole.get_mut(start as usize..).ok_or_else(|| {
        refused(format!(
            "the offset {start} is past the end of the buffer of {bytes} bytes"
        ))
    })
}

/// Rejects an input and an output buffer that overlap.
pub fn disjoint(input: &Uint8ArraySlice<'_>, output: &Uint8ArraySlice<'_>) -> Thrown<()> {
    let (a, b) = (
        input.as_ref().as_ptr_range(),
        output.as_ref().as_ptr_range(),
    );
    if a.start < b.end && b.start < a.end {
        Err(refused("the input and output buffers overlap".to_owned()))
    } else {
        Ok(())
    }
}
