//! Fuzzers for every decoder in `eraft-core` and `eraft-redis`; see docs/internals/testing.md.
//!
//! Each product module has its fuzzers in the file of the same name. `bounded` runs them for a
//! fixed number of inputs in `cargo test`, and `guided` runs them under libFuzzer.

// Not in Cargo.toml, where they would also apply to the code that libFuzzer's macros generate.
#![deny(warnings, clippy::undocumented_unsafe_blocks)]

#[cfg(test)]
mod bounded;
mod command;
mod decoder;
mod engine;
pub mod guided;
mod memory;
mod redis;
mod snapshot;
mod store;
mod wal;

use decoder::Target;

pub const REQUESTS: Target = command::REQUESTS;
/// The encoded form of Raft log entries.
pub const RECORDS: Target = command::RECORDS;
/// The write-ahead log's files.
pub const LOG: Target = &[wal::SEGMENT, wal::ITEMS, wal::SALVAGE_STATE];
/// The small metadata files of a data directory, and ids in text form.
pub const FILES: Target = engine::FILES;
pub const SNAPSHOT: Target = &[snapshot::PARTS];
/// The key-value store's RocksDB keys and values.
pub const ROWS: Target = store::ROWS;
pub const REDIS: Target = redis::REDIS;
/// Fuzzers that also execute the decoded input in the state machine or the WAL, using RocksDB, Lua
/// or files. They are slower than the others.
pub const MACHINE: Target = &[
    store::EXECUTE,
    store::READ_REQUESTS,
    store::FORGED_ROWS,
    redis::SCRIPT,
    wal::SALVAGE,
    snapshot::FILE,
];
