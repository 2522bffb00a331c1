//! The integration tests, in one binary so that RocksDB is linked once. Select tests by module
//! path, for example `cargo test wal::crash`.
//!
//! The tests run concurrently in one process. Name in-memory disks with
//! `support::engines::disk_name`, and do not change process-wide state such as environment
//! variables or resource limits.

mod command;
mod engine;
mod snapshot;
mod store;
mod support;
mod wal;
