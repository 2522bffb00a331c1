//! Watches: records each shard's recent changes in a change log, and serves pages of it to
//! watchers. Start reading at `change_log.rs`.

pub(super) mod capture;
pub(super) mod cause;
pub(super) mod change;
pub(super) mod change_log;
pub(super) mod pages;
