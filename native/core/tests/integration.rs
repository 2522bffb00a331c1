//! The integration tests, in one binary so that RocksDB is linked once. Select tests by module
//! path, for example `cargo test wal::crash`.
//!
//! The tests run concurrently in one process. An engine's in-memory disk needs a unique name, which
//! `DataDir::in_memory` provides. Do not change process-wide state such as environment variables or
//! resource limits.

mod command;
mod engine;
mod snapshot;
mod store;
mod support;
mod wal;
