//! Snapshot files: format, transfer and crashes.

mod crash;
mod create_crash;
mod format;
mod receive;
