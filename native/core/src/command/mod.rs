//! What a client may send into the log: the shape of a `CommandBatch`, and the limits that every replica shares.
//!
//! In:   bytes of a `CommandBatch` (`proto/command.fbs`), as a client sent them.
//! Out:  a verdict before the batch is proposed (`verify_batch`), and the parsed batch for apply (`parse_batch`).
//! Not:  what a command does (`store`), or any state: the verdict follows from the bytes alone.
//! May import: `generated`, `record`.
//!
//! Apply parses with the same function, so nothing unverified is ever evaluated. Start at `batch.rs`.

mod batch;
mod error;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod header;
pub mod limits;
mod number;
mod payload;
mod requests;
mod root;
mod split;

pub use batch::{BatchSummary, BatchView, Command, Commands, parse_batch, verify_batch};
pub use error::BatchError;
pub(crate) use number::parse_number;
pub use payload::{PayloadError, batches, push_batch};
pub use requests::{ChangePlan, ReadRequest, ScanPlan, parse_changes, parse_read, parse_scan};
pub use split::Split;

/// The kinds of `CommandHeader.kind`.
pub mod kind {
    pub const PUT: u8 = 1;
    pub const APPEND: u8 = 2;
    pub const DELETE: u8 = 3;
    pub const INCREMENT: u8 = 4;
    pub const DELETE_RANGE: u8 = 5;
    pub const TRANSACT: u8 = 6;
    pub const REGISTER: u8 = 7;
    pub const TOUCH: u8 = 8;
    pub const EXPIRE: u8 = 9;
    pub const KEEP: u8 = 10;
    pub const LOCK: u8 = 11;
    pub const RENEW: u8 = 12;
    pub const UNLOCK: u8 = 13;
    pub const REDIS: u8 = 14;
    pub const USERS: u8 = 15;
    pub const REVISION_IS: u8 = 16;
    pub const VALUE_IS: u8 = 17;
    pub const EXISTS: u8 = 18;
    pub const ABSENT: u8 = 19;
    pub const USES: u8 = 20;
    pub const UNCHANGED: u8 = 21;
    pub const JOURNAL: u8 = 32;
    pub const LEND: u8 = 33;
    pub const BORROW: u8 = 34;
    pub const RELEASE: u8 = 35;
    pub const RETURN: u8 = 36;
    pub const FORGET: u8 = 37;
}

/// The bits of `CommandHeader.flags`.
pub mod flag {
    /// Return the previous entry (put, delete).
    pub const PREVIOUS: u8 = 1;
    /// Begin at the end (deleteRange with a limit).
    pub const FROM_END: u8 = 2;
    /// Reply in RESP3 (redis).
    pub const RESP3: u8 = 4;
    /// Do nothing if a watched key has changed (redis).
    pub const IF_UNCHANGED: u8 = 8;
    /// The value begins with the prefixes of the keys that may be reached (redis).
    pub const FENCED: u8 = 16;
    /// Its keys may be those of other groups. All commands of a batch have it, or none.
    pub const WIDE: u8 = 32;
    /// For the leader alone: how it waits for keys that are taken (lend).
    pub const WAITING: u8 = 1 | 2;
}

/// Bytes of a `CommandHeader`.
pub const COMMAND_HEADER_BYTES: usize = 24;

/// Bytes that name a request for a lock.
pub const CLAIM_BYTES: usize = 16;

/// Numbers that JavaScript must hold exactly stay within this, on either side of zero.
pub const NUMBER_MAX: i64 = (1 << 53) - 1;
