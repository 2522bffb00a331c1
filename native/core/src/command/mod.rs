//! Parses and validates client requests, and defines the limits that all nodes share. Start reading
//! at `batch.rs`.
//!
//! Input: the bytes of a `CommandBatch` (`proto/command.fbs`), as a client sent them.
//! Output: a validation result before the batch is proposed (`verify_batch`), and the parsed batch
//! for apply (`parse_batch`).
//! Out of scope: the effects of commands (see `store`), and any state. Validation depends only on
//! the bytes.
//! May import: `generated`, `record`.
//!
//! Apply uses the same parser, so an invalid batch is never executed.

mod batch;
mod error;
mod header;
pub mod limits;
mod payload;
mod requests;
mod root;
mod split;

pub use batch::{BatchSummary, BatchView, Command, Commands, parse_batch, verify_batch};
pub(crate) use eraft_redis::parse_number;
pub use error::BatchError;
pub use header::{COMMAND_HEADER_BYTES, LOCK_REQUEST_ID_BYTES, NUMBER_MAX, flag, kind};
pub use payload::{PayloadError, batches, push_batch};
pub use requests::{
    ParsedChangeRequest, ParsedScan, ReadRequest, parse_changes, parse_read, parse_scan,
};
pub use split::Split;
