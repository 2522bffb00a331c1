//! Verifies the FlatBuffers structure of an untrusted request before any field is read.
use flatbuffers::{Follow, Verifiable, VerifierOptions};

use super::BatchError;

/// Slack for the verifier's size limit. The verifier counts some bytes of a table twice.
const APPARENT_BYTES_EXTRA: usize = 128;

/// Runs the FlatBuffers verifier on `bytes`, and returns the root table. If verification fails, the
/// error carries `error_message`.
pub fn verify_root<'a, T: Follow<'a> + Verifiable + 'a>(
    bytes: &'a [u8],
    bytes_max: usize,
    error_message: &'static str,
) -> Result<T::Inner, BatchError> {
    if bytes.len() > bytes_max {
        return Err(BatchError::TooLarge {
            bytes: bytes.len(),
            // Unknown, because the request has not been parsed.
            commands: 0,
        });
    }
    let options = VerifierOptions {
        max_depth: 1,
        max_tables: 1,
        max_apparent_size: bytes.len() + APPARENT_BYTES_EXTRA,
        ignore_missing_null_terminator: false,
    };
    flatbuffers::root_with_opts::<T>(&options, bytes).map_err(|_| BatchError::Malformed {
        reason: error_message,
    })
}
