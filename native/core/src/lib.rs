//! The hot path of eraft: log, state machine and the threads that serve them. Knows nothing of Node.
//!
//! ```text
//! engine     one data folder: identity, lock, log, store, threads, completion queues
//! ├── wal    the replicated log on disk: group commit, recovery, reads
//! ├── store  the state machine on RocksDB: evaluation of commands, sessions, reads
//! ├── snapshot  the state of a group as a file: made, verified, received
//! ├── redis    what the commands of Redis mean, and Lua for its scripts
//! ├── command  what a client may send: verified before it is proposed
//! ├── record   the bytes of one log entry, the same on disk, on the wire and in apply
//! ├── sys      the file system behind a trait, so that tests can break it
//! └── panics   defects as errors
//! ```
//! Each module imports only from those below it. The fuzzers (`fuzz`, and `fuzz.rs` in each room) are no part of the addon.

pub mod command;
pub mod engine;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub mod generated;
mod panics;
pub mod record;
mod redis;
pub mod snapshot;
pub mod store;
pub mod sys;
mod test_seed;
pub mod wal;

#[doc(hidden)]
pub use test_seed::test_seed;
