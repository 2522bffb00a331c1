//! Snapshot files: format, transfer and crashes.

mod crash;
mod crash_making;
mod format;
mod receive;
