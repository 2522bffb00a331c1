//! The payload of a Raft log entry with client commands (a *commands record*). It holds all client
//! batches that the leader collected in one event-loop iteration.
//!
//! ```text
//! 0        4      8
//! | length | zero | CommandBatch … | zero padding to 8 | next batch …
//! ```

/// The size of the length and zero fields before each batch.
const BATCH_PREFIX_BYTES: usize = 8;
const BATCH_ALIGN: usize = 8;

/// The payload is not a sequence of batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the payload of a commands record has invalid batch framing at byte {offset}")]
pub struct PayloadError {
    pub offset: usize,
}

/// Appends one batch, with its prefix and padding, to a payload.
pub fn push_batch(payload: &mut Vec<u8>, batch: &[u8]) {
    payload.extend_from_slice(&(batch.len() as u32).to_le_bytes());
    payload.extend_from_slice(&[0; 4]);
    payload.extend_from_slice(batch);
    payload.resize(payload.len().next_multiple_of(BATCH_ALIGN), 0);
}

/// Iterates over the batches of a payload, and stops after the first error.
pub fn batches(payload: &[u8]) -> Batches<'_> {
    Batches { payload, offset: 0 }
}

/// The iterator that `batches` returns.
pub struct Batches<'a> {
    payload: &'a [u8],
    offset: usize,
}

impl<'a> Iterator for Batches<'a> {
    type Item = Result<&'a [u8], PayloadError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.offset == self.payload.len() {
            return None;
        }
        let batch = self.next_batch();
        if batch.is_none() {
            let offset = std::mem::replace(&mut self.offset, self.payload.len());
            return Some(Err(PayloadError { offset }));
        }
        batch.map(Ok)
    }
}

impl<'a> Batches<'a> {
    fn next_batch(&mut self) -> Option<&'a [u8]> {
        let rest = &self.payload[self.offset..];
        let (length, rest) = rest.split_first_chunk::<4>()?;
        let (zero, rest) = rest.split_first_chunk::<4>()?;
        let length = u32::from_le_bytes(*length) as usize;
        let padded = length.checked_next_multiple_of(BATCH_ALIGN)?;
        if *zero != [0; 4]
            || padded > rest.len()
            || rest[length..padded].iter().any(|&byte| byte != 0)
        {
            return None;
        }
        self.offset += BATCH_PREFIX_BYTES + padded;
        Some(&rest[..length])
    }
}
