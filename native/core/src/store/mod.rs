//! The state machine: what the log says, in RocksDB.
//!
//! ```text
//! store      one database: open, evaluate, write, read, scan, flush
//! ├── burst        evaluates consecutive records, in log order
//! │   ├── evaluate, transact, delete_range   what each command does
//! │   ├── current                            what a key holds by now
//! │   ├── expiry, locks                      what lasts for a time
//! │   ├── loans                              transactions over several groups
//! │   ├── redis                              requests of Redis clients
//! │   ├── recording                          what goes into the history
//! │   ├── journal                            numbered values
//! │   ├── users                              the row with the users of the cluster
//! │   ├── work                               what a record may cost
//! │   └── rows, answers                      results
//! ├── open_burst   what is evaluated and not yet handed to be written
//! │   ├── overlay                            what it has done to keys
//! │   ├── drafts                             what it has done to sessions
//! │   ├── history                            the last changes, for watchers
//! │   ├── emptied                            ranges in which nothing is left
//! │   └── representation                     all of it, as one WriteBatch
//! ├── sessions     the session table and its stored form
//! ├── flush                                  from memory to the disk
//! ├── export, replace                        all of a group, out of the store and into it
//! ├── split, removal, union                  groups come and go
//! ├── published                              what everybody may ask: the groups, and how far they are
//! │   └── place, spaces                      which keys a group has, and where its rows stand
//! ├── state, log_base, unowned               a group as it is stored, where its log begins, what nobody has any more
//! ├── inspect                                what a closed store holds
//! ├── read, scan, view, views                one snapshot, two tiers, pinned views
//! ├── changes                                pages of the history
//! ├── expired, agenda                        finds keys whose time is over
//! ├── weigh                                  how much a group holds, to split it by
//! ├── digest                                 the whole state, to compare replicas by
//! └── database, compactions, keys, options, error   RocksDB itself
//! ```
//! In:   log records, `ReadBatch` and `ScanRequest` bytes.
//! Out:  `ResultBatch`, `ReadResult` and `ScanPage` bytes; the applied and the flushed index.
//! Not:  the log, threads, clocks (the caller says what time it is; compactions rest by their own), Raft.
//! May import: `command`, `redis`, `record`, `generated`, `panics`, `sys`.
//!
//! Everything that a record changes, sessions and applied index included, is in one WriteBatch without RocksDB's own
//! log: the Raft log is the log, and what a crash takes from the memtable is applied again. Closing is a crash.

mod agenda;
mod answers;
mod burst;
mod changes;
mod compactions;
mod current;
mod cuts;
mod database;
mod delete_range;
mod digest;
mod drafts;
mod emptied;
mod encode;
mod error;
mod evaluate;
mod expired;
mod expiry;
mod export;
mod flush;
mod fronts;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod history;
mod inspect;
mod journal;
mod keys;
mod loans;
mod locks;
mod log_base;
mod memory_disk;
mod open_burst;
mod options;
mod overlay;
mod place;
mod published;
mod read;
mod recent;
mod recording;
mod redis;
mod removal;
mod replace;
mod representation;
mod rows;
mod scan;
mod sessions;
mod spaces;
mod split;
mod state;
mod status;
#[allow(clippy::module_inception)]
mod store;
mod transact;
mod union;
mod unowned;
mod users;
mod view;
mod views;
mod weigh;
mod work;
mod writing;

pub use error::StoreError;
pub use export::Export;
pub use inspect::{StoredGroup, inspect_store};
pub use loans::OpenLoan;
pub use log_base::LogBase;
pub use memory_disk::MemoryDisk;
pub use options::{Compression, StoreLimits, StoreOptions};
pub use place::Scope;
pub use read::{Peek, Tier};
pub use replace::Successor;
pub use split::Birth;
pub use status::StoreStatus;
pub use store::{Applied, ApplyMode, Store};
pub use view::ReadView;
