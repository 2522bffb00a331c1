//! The key-value state machine of all Raft groups on a node, on RocksDB. Start reading at
//! `store.rs`.
//!
//! A *record* is an encoded Raft log entry, and a *row* is one RocksDB key with its value. Records
//! are first *executed* in memory. Their effects form an *apply batch*, which is then *written* to
//! RocksDB.
//!
//! ```text
//! store                        one database: open, execute, write, read, scan, flush
//! ├── executor                 executes consecutive records in log order
//! │   ├── commands, transact, delete_range    the semantics of each command
//! │   ├── lookup               the current value of a key
//! │   ├── expiry, locks        TTLs and distributed locks
//! │   ├── txn                  cross-shard transactions
//! │   ├── redis                Redis requests
//! │   ├── change_capture       adds writes to the change log
//! │   ├── journal              consecutively numbered values
//! │   ├── users                the row that holds the cluster's users
//! │   ├── cost                 the cost budget of a record
//! │   └── results, responses   command results and batch responses
//! ├── apply_state, apply_batch   effects that are executed but not yet written
//! │   ├── overlay              writes to keys
//! │   ├── staged_sessions      changes to sessions
//! │   ├── change_log           recent changes, for watches
//! │   └── empty_ranges         ranges that are known to be empty
//! ├── writer, write_batch      writes apply batches to RocksDB
//! ├── sessions                 the session table and its encoding
//! ├── flush                    memtable flushes
//! ├── export, replace          creating and installing Raft snapshots
//! ├── split, removal, merge    creating and removing groups
//! ├── published                the applied state of all groups, for readers
//! │   └── descriptor, keyspace   a group's key range and key prefixes
//! ├── group_state, log_base    the metadata rows of a group
//! ├── orphans                  finds rows that belong to no group
//! ├── inspect                  read-only inspection of a stopped store
//! ├── read, scan, watch        point reads, range scans and watch pages
//! │   ├── read_snapshot, scan_snapshots, cross_shard_snapshots
//! │   └── row_cache, encode
//! ├── expiry_search, expiry_index   finds expired keys
//! ├── size                     measures live data, to choose split keys
//! ├── digest                   hashes a group's state, to compare replicas
//! └── database, compaction_throttle, keys, options, error   RocksDB itself
//! ```
//! Input: log records, and encoded `ReadBatch` and `ScanRequest` messages.
//! Output: encoded `ResultBatch`, `ReadResult` and `ScanPage` messages; the applied and flushed
//! indexes.
//! Out of scope: the log, threads, Raft and clocks. Callers pass in the time; only compaction
//! throttling reads a clock.
//! May import: `command`, `redis`, `record`, `generated`, `panics`, `sys`.
//!
//! All effects of a record, including sessions and the applied index, go into one `WriteBatch`.
//! RocksDB's own WAL is disabled: after a crash, the lost memtable contents are applied again from
//! the Raft log. Closing the store is treated like a crash.

mod apply_batch;
mod apply_state;
mod change_capture;
mod change_log;
mod commands;
mod compaction_throttle;
mod cost;
mod cross_shard_snapshots;
mod database;
mod delete_range;
mod descriptor;
mod digest;
mod empty_ranges;
mod encode;
mod error;
mod executor;
mod expiry;
mod expiry_index;
mod expiry_search;
mod export;
mod flush;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod group_state;
mod inspect;
mod journal;
mod keys;
mod keyspace;
mod locks;
mod log_base;
mod lookup;
mod memory_disk;
mod merge;
mod options;
mod orphans;
mod overlay;
mod published;
mod read;
mod read_snapshot;
mod redis;
mod removal;
mod replace;
mod responses;
mod results;
mod row_cache;
mod scan;
mod scan_snapshots;
mod sessions;
mod size;
mod split;
mod staged_sessions;
mod status;
#[allow(clippy::module_inception)]
mod store;
mod transact;
mod txn;
mod users;
mod watch;
mod write_batch;
mod writer;

pub use descriptor::KeyRange;
pub use error::StoreError;
pub use export::Export;
pub use inspect::{StoredGroup, inspect_store};
pub use log_base::LogBase;
pub use memory_disk::MemoryDisk;
pub use options::{Compression, StoreLimits, StoreOptions};
pub use read::{CachedRead, ReadTier};
pub use read_snapshot::ReadSnapshot;
pub use replace::StagedState;
pub use split::SplitChild;
pub use status::StoreStatus;
pub use store::{AppliedPosition, ApplyMode, Store};
pub use txn::TxnLockInfo;
