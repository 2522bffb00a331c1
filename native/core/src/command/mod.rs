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
pub use requests::{
    ParsedChangeRequest, ParsedScan, ReadRequest, parse_changes, parse_read, parse_scan,
};
pub use split::Split;

/// The values of `CommandHeader.kind`. `proto/command.fbs` describes each command in full.
pub mod kind {
    pub const PUT: u8 = 1;
    /// Appends bytes to a key's value.
    pub const APPEND: u8 = 2;
    pub const DELETE: u8 = 3;
    pub const INCREMENT: u8 = 4;
    pub const DELETE_RANGE: u8 = 5;
    /// Conditions and operations that take effect atomically. They follow as sub-commands.
    pub const TRANSACT: u8 = 6;
    /// Creates a client session, which deduplicates retries.
    pub const REGISTER: u8 = 7;
    /// Changes a key's TTL.
    pub const TOUCH: u8 = 8;
    /// Deletes a key if its TTL has run out.
    pub const EXPIRE: u8 = 9;
    /// Makes the shard record its changes for the next few minutes, so that watches can read them.
    pub const RETAIN_CHANGES: u8 = 10;
    pub const LOCK: u8 = 11;
    /// Extends the TTL of a lock.
    pub const RENEW: u8 = 12;
    pub const UNLOCK: u8 = 13;
    /// Executes the Redis commands that are encoded in the value.
    pub const REDIS: u8 = 14;
    /// Replaces the cluster's user accounts.
    pub const USERS: u8 = 15;
    // The conditions of a `TRANSACT` command.
    pub const REVISION_IS: u8 = 16;
    pub const VALUE_IS: u8 = 17;
    pub const EXISTS: u8 = 18;
    pub const ABSENT: u8 = 19;
    /// A sub-command of `REDIS`: declares a further key that the Redis commands access.
    pub const USES: u8 = 20;
    /// A sub-command of `REDIS`: a key from an earlier Redis WATCH, with the version that it must
    /// still have.
    pub const UNCHANGED: u8 = 21;
    /// Appends an entry to a numbered list of keys. Increments the counter at the key, and stores
    /// the value under that key followed by the new count.
    pub const JOURNAL: u8 = 32;
    // The steps of two-phase commit for cross-shard transactions (see `store/txn/mod.rs`).
    pub const PREPARE: u8 = 33;
    /// Copies the keys that `PREPARE` has locked to the coordinator, the shard that executes the
    /// transaction.
    pub const IMPORT: u8 = 34;
    /// Ends the coordinator's use of the copied keys, and returns the writes that it made to them.
    pub const DECIDE: u8 = 35;
    /// Applies those writes on the shard that owns the keys, and unlocks the keys.
    pub const RESOLVE: u8 = 36;
    /// Deletes the coordinator's copy of the lock.
    pub const FORGET: u8 = 37;
}

/// The bits of `CommandHeader.flags`. The commands that accept each flag are in parentheses.
pub mod flag {
    /// Return the previous entry (put, delete).
    pub const PREVIOUS: u8 = 1;
    /// Delete from the end of the range (deleteRange with a limit).
    pub const FROM_END: u8 = 2;
    /// Reply in RESP3 (redis).
    pub const RESP3: u8 = 4;
    /// Do nothing if a key from an earlier Redis WATCH has changed (redis).
    pub const IF_UNCHANGED: u8 = 8;
    /// The value begins with the ACL scopes: the key prefixes that may be read, and those that may
    /// be written (redis).
    pub const ACL_SCOPED: u8 = 16;
    /// The keys may belong to other shards. Either all commands of a batch have this flag, or none.
    pub const CROSS_SHARD: u8 = 32;
    /// A mask of two flags that only the leader reads (prepare). Flag 1: if the keys are locked,
    /// wait for them. Flag 2: this prepare adds keys to a granted lock, so it does not queue.
    /// They reuse the bits of `PREVIOUS` and `FROM_END`, which prepare does not accept.
    pub const WAIT_MODE: u8 = 1 | 2;
}

/// The size of an encoded `CommandHeader`.
pub const COMMAND_HEADER_BYTES: usize = 24;

/// The size of the id that a client chooses for one attempt to acquire a lock.
pub const LOCK_REQUEST_ID_BYTES: usize = 16;

/// The largest integer that JavaScript represents exactly (`Number.MAX_SAFE_INTEGER`).
pub const NUMBER_MAX: i64 = (1 << 53) - 1;
