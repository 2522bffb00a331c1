//! The state machine on RocksDB.

mod apply_batch;
mod change_log;
mod change_log_storage;
mod commands;
mod compactions;
mod concurrent;
mod digest;
mod downtime;
mod execute;
mod expiry;
mod large_rows;
mod layout;
mod limits;
mod locks;
mod model;
mod open;
mod range_tombstones;
mod reads;
mod removal;
mod replace;
mod scan_snapshots;
mod sessions;
mod split;
mod split_model;
mod transact;
mod txn;
