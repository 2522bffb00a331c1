//! The storage engine: the WAL and the store together in one data directory.

mod apply;
mod backup_stream;
mod crash;
mod data_dir;
mod execute;
mod expensive;
mod failures;
mod flushes;
mod groups;
mod inspect;
mod install;
mod install_failures;
mod lock;
mod log_loss;
mod maintenance;
mod memory_disk;
mod merge;
mod open;
mod prefetch;
mod reads;
mod remove;
mod restore;
mod salvage;
mod snapshot;
mod split;
mod unsafe_recovery;
