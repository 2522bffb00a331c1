//! Parses and validates client requests, and defines the limits that all nodes share. Start reading
//! at `batch.rs`.
//!
//! Input: the bytes of a `CommandBatch` (`proto/command.fbs`), as a client sent them.
//! Output: the parsed batch (`parse_batch`), before it is proposed and again for apply.
//! Out of scope: the effects of commands (see `store`), and any state. Validation depends only on
//! the bytes.
//! May import: `bytes`, `generated`, `record`.
//!
//! Apply uses the same parser, so an invalid batch is never executed.

mod action;
mod batch;
mod error;
mod header;
pub mod limits;
mod payload;
mod redis_reads;
mod requests;
mod split;

pub use crate::generated::command_kinds::kind;
pub use action::*;
pub use batch::{BatchView, Commands, NewSession, SessionHeader, parse_batch};
pub(crate) use eraft_redis::parse_number;
pub use error::BatchError;
pub use header::{COMMAND_HEADER_BYTES, NUMBER_MAX, flag};
pub use payload::{CostBudgets, PayloadError, batches, push_batch};
pub use redis_reads::RedisReads;
pub use requests::{
    BlockingLocks, ParsedChangeRequest, ParsedScan, ReadRequest, ScanOutput, ScanSource,
    parse_changes, parse_read, parse_scan,
};
pub use split::Split;
