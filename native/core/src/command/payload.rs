//! The payload of a commands record: the batches that the leader collected in one turn.
//!
//! ```text
//! 0        4        6                   8
//! | length | budget | restricted budget | CommandBatch … | zero padding to 8 | next batch …
//! ```
//! Numbers are little-endian.

use crate::bytes::{is_zero, u32_at};

/// The cluster's cost budgets for a Redis request, as the leader knew them when it proposed a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CostBudgets {
    pub unrestricted_mib: u16,
    pub restricted_mib: u16,
}

/// The size of the length and the budgets before each batch.
const BATCH_PREFIX_BYTES: usize = 8;
const BATCH_ALIGN: usize = 8;

/// The payload is not a sequence of batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the payload of a commands record has invalid batch framing at byte {offset}")]
pub struct PayloadError {
    pub offset: usize,
}

/// Appends one batch, with its prefix and padding, to a payload.
pub fn push_batch(payload: &mut Vec<u8>, batch: &[u8], budgets: CostBudgets) {
    payload.extend_from_slice(&(batch.len() as u32).to_le_bytes());
    payload.extend_from_slice(&budgets.unrestricted_mib.to_le_bytes());
    payload.extend_from_slice(&budgets.restricted_mib.to_le_bytes());
    payload.extend_from_slice(batch);
    payload.resize(payload.len().next_multiple_of(BATCH_ALIGN), 0);
}

/// Iterates over the batches in the payload of a commands record, and stops after the first error.
pub fn batches(payload: &[u8]) -> impl Iterator<Item = Result<(&[u8], CostBudgets), PayloadError>> {
    let mut rest = payload;
    std::iter::from_fn(move || {
        let offset = payload.len() - rest.len();
        (!rest.is_empty()).then(|| {
            let (batch, budgets);
            (batch, budgets, rest) =
                split_batch(std::mem::take(&mut rest)).ok_or(PayloadError { offset })?;
            Ok((batch, budgets))
        })
    })
}

fn split_batch(bytes: &[u8]) -> Option<(&[u8], CostBudgets, &[u8])> {
    let (prefix, rest) = bytes.split_at_checked(BATCH_PREFIX_BYTES)?;
    let length = u32_at(prefix, 0) as usize;
    let (padded, rest) = rest.split_at_checked(length.checked_next_multiple_of(BATCH_ALIGN)?)?;
    let (batch, padding) = padded.split_at(length);
    let budgets = CostBudgets {
        unrestricted_mib: u16::from_le_bytes([prefix[4], prefix[5]]),
        restricted_mib: u16::from_le_bytes([prefix[6], prefix[7]]),
    };
    is_zero(padding).then_some((batch, budgets, rest))
}
