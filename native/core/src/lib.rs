//! eraft's storage engine: the WAL, the state machine and their threads. This crate does not depend
//! on Node.js.
//!
//! ```text
//! engine        one data directory: identity, lock, WAL, store, threads, completion queues
//! ├── wal       the write-ahead log: group commit, recovery, reads
//! ├── store     the state machine on RocksDB: command execution, sessions, reads
//! ├── snapshot  the format of snapshots and backups: encoding, reading and verifying it
//! ├── command   client requests, which are validated before they are proposed
//! ├── record    the encoding of one log entry, used on disk, on the wire and in apply
//! ├── sys       a file system abstraction for fault injection
//! └── panics    converts panics to errors
//! ```
//! Each module imports only the modules listed below it, and the helpers in `bytes` and
//! `generated`. Redis commands and Lua scripts are in `native/redis`, and the fuzzers in
//! `native/fuzz`.

mod bytes;
pub mod command;
pub mod engine;
pub mod generated;
pub mod panics;
pub mod record;
pub mod snapshot;
pub mod store;
pub mod sys;
mod test_seed;
pub mod wal;

pub use eraft_redis::debug_invariant;
#[doc(hidden)]
pub use test_seed::test_seed;
