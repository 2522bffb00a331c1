//! Creates, receives and installs the snapshots of a data directory. Replica removal runs here too,
//! so that it is serialized with installs, and so do digests, which must not delay client reads.
//!
//! ```text
//! manager   requests and the job queue
//! worker    the snapshot thread, which advances tasks round-robin
//! catalog   the complete snapshots and their lifetime
//! create    writes a snapshot file, one chunk at a time
//! stream    streams a snapshot to a backup reader, without a file
//! receive   receives a snapshot from a peer, one part at a time
//! install   replaces a group's state and log with a snapshot
//! backup    checks that a set of snapshots covers all keys
//! log_base  restarts the log after an install or a split
//! remove    removes a replica from this node
//! ```
//! A complete snapshot is `snapshots/<group>-<index>-<term>.snap`. The additional suffix `.tmp`
//! marks a file that is being created, which is deleted at startup. `.part` marks one that is being
//! received, which is kept. File names are built from numbers, never from text sent by a peer.
//!
//! An *archive* is a snapshot that preserves the data of a diverged replica for the operator. It
//! lies in `diverged/`, and is never sent to a peer or deleted.

pub(super) mod backup;
pub(super) mod catalog;
pub(super) mod create;
mod discard;
pub(super) mod files;
pub(super) mod install;
pub(super) mod log_base;
pub(super) mod manager;
pub(super) mod receive;
pub(super) mod remove;
pub(super) mod stream;
pub(super) mod task;
pub(super) mod worker;
