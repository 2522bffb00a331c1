//! Snapshots: format, transfer, archives and crashes.

mod archive;
mod crash;
mod format;
mod receive;
