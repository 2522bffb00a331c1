//! Converts and validates the numbers, byte ranges and errors that pass between JavaScript and
//! Rust.

use eraft_core::command::{BatchView, NUMBER_MAX, limits};
use eraft_core::engine::{EngineError, ErrorCode, LeaseCheck, Lookup, Output};
use napi::bindgen_prelude::Uint8ArraySlice;
use napi::{Error, JsError};

/// napi-derive recognizes a fallible export by this name.
pub type Result<T> = std::result::Result<T, Exception>;

/// An error that is thrown as a JavaScript `Error`, with an eraft error name as its `code`, and
/// `EngineError::explanation_json` as its `message`.
pub struct Exception(ErrorCode, String);

impl From<EngineError> for Exception {
    fn from(error: EngineError) -> Self {
        Self(error.code, error.explanation_json())
    }
}

impl From<Exception> for JsError<ErrorCode> {
    fn from(Exception(code, message): Exception) -> Self {
        Error::new(code, message).into()
    }
}

pub fn bad_request(message: impl Into<String>) -> Exception {
    EngineError::bad_request(message).into()
}

/// Converts a JavaScript number, which must be an integer from 0 to 2^53 - 1. `name` identifies the
/// argument in the error message.
pub fn to_u64(name: &str, value: f64) -> Result<u64> {
    if (0.0..=NUMBER_MAX as f64).contains(&value) && value.fract() == 0.0 {
        Ok(value as u64)
    } else {
        Err(bad_request(format!(
            "{name} must be an integer from 0 to 2^53 - 1, got {value}"
        )))
    }
}

/// Converts a u64 for JavaScript. This is exact, because the value either came from JavaScript or
/// is a count that cannot reach 2^53.
pub fn to_js_number(value: u64) -> f64 {
    debug_assert!(value <= NUMBER_MAX as u64);
    value as f64
}

/// Encodes one variant of a union as the number `4 * field + tag`, because creating an object
/// through Node-API would cost more than the call that returns it. ts/storage/outcomes.ts decodes
/// it.
fn tagged(tag: u64, field: u64) -> f64 {
    to_js_number(4 * field + tag)
}

pub fn encode_output(output: Output) -> f64 {
    match output {
        Output::Written(bytes) => tagged(0, bytes as u64),
        Output::NeedsBytes(bytes) => tagged(1, bytes as u64),
    }
}

pub fn encode_lookup(lookup: Lookup) -> f64 {
    match lookup {
        Lookup::Found(output) => encode_output(output),
        Lookup::Absent => tagged(2, 0),
        Lookup::Miss => tagged(3, 0),
    }
}

pub fn encode_lease_check(check: LeaseCheck) -> f64 {
    match check {
        LeaseCheck::Ready => tagged(0, 0),
        LeaseCheck::AfterApplying(index) => tagged(1, index),
        LeaseCheck::Refused => tagged(2, 0),
    }
}

/// Encodes a `VerifiedBatch` for ts/storage/outcomes.ts. From the lowest bit, it has the kind,
/// whether a range is deleted, the number of range conditions and the number of commands.
pub fn encode_verified_batch(batch: &BatchView<'_>) -> u32 {
    const DELETES_RANGE_SHIFT: u32 = 2;
    const RANGE_COUNT_SHIFT: u32 = 3;
    const COUNT_SHIFT: u32 = 11;
    /// V8 represents an integer with this many bits without allocating.
    const BITS_MAX: u32 = 30;
    const _: () = assert!(limits::TRANSACTION_RANGES_MAX < 1 << (COUNT_SHIFT - RANGE_COUNT_SHIFT));
    const _: () = assert!(limits::BATCH_COMMANDS_MAX < 1 << (BITS_MAX - COUNT_SHIFT));
    let kind = match batch {
        BatchView {
            is_txn_step: true, ..
        } => 3,
        BatchView {
            cross_shard: true, ..
        } => 2,
        BatchView { system: true, .. } => 1,
        _ => 0,
    };
    let deletes_range = u32::from(batch.delete_range_count > 0);
    kind | deletes_range << DELETES_RANGE_SHIFT
        | (batch.range_condition_count as u32) << RANGE_COUNT_SHIFT
        | batch.count << COUNT_SHIFT
}

/// Returns `buffer[start..end]`, after a bounds check.
pub fn input_slice<'a>(buffer: &'a Uint8ArraySlice<'_>, start: u32, end: u32) -> Result<&'a [u8]> {
    buffer.get(start as usize..end as usize).ok_or_else(|| {
        bad_request(format!(
            "the range {start}..{end} is outside the buffer of {} bytes",
            buffer.len()
        ))
    })
}

/// Returns `buffer[start..]` for writing, after a bounds check.
pub fn output_slice<'a>(buffer: &'a mut Uint8ArraySlice<'_>, start: u32) -> Result<&'a mut [u8]> {
    let length = buffer.len();
    // SAFETY: the call runs on the JavaScript thread, so no JavaScript code accesses the buffer
    // during it. No other thread does either, because ts/storage allocates the buffers and never
    // uses a SharedArrayBuffer. No other Rust slice aliases the buffer: calls that take two buffers
    // use `check_disjoint`.
    let memory = unsafe { buffer.as_mut() };
    memory.get_mut(start as usize..).ok_or_else(|| {
        bad_request(format!(
            "the offset {start} is past the end of the buffer of {length} bytes"
        ))
    })
}

/// Rejects an input and an output buffer that overlap.
pub fn check_disjoint(input: &Uint8ArraySlice<'_>, output: &Uint8ArraySlice<'_>) -> Result<()> {
    if overlaps::<u8, u8>(input.as_ref(), output.as_ref()) {
        Err(bad_request("the input and output buffers overlap"))
    } else {
        Ok(())
    }
}

/// Returns true if the slices share memory.
pub fn overlaps<A, B>(a: &[A], b: &[B]) -> bool {
    let (a, b) = (a.as_ptr_range(), b.as_ptr_range());
    a.start.addr() < b.end.addr() && b.start.addr() < a.end.addr()
}
