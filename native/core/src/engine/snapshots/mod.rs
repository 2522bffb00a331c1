//! Streams, receives and installs the snapshots of a data directory. Replica removal runs here too,
//! so that it is serialized with installs, and so do digests, which must not delay client reads.
//!
//! ```text
//! requests  what other threads ask for
//! worker    the snapshot thread, which advances tasks round-robin
//! task      what those tasks use and report
//! export    pins a group's state, and builds the snapshot's header
//! stream    encodes that state for another replica or a backup, without a file
//! archive   writes that state to a file for the operator
//! receive   writes a peer's snapshot into a staged state, one part at a time
//! install   replaces a group's state and log with a snapshot
//! backup    checks that a set of snapshots covers all keys
//! log_base  restarts the log after an install or a split
//! remove    removes a replica from this node
//! discard   replaces a damaged store with an empty one
//! ```

pub(super) mod archive;
pub(super) mod backup;
mod discard;
pub(super) mod export;
mod install;
pub(super) mod log_base;
pub(super) mod receive;
mod remove;
pub(super) mod requests;
pub(super) mod stream;
pub(super) mod task;
pub(super) mod worker;
