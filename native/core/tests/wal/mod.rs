//! The write-ahead log: format, recovery, salvage and disk faults.

mod basics;
mod corruption;
mod crash;
mod disk_full;
mod file_systems;
mod format;
mod raft_engine_cases;
mod rebase;
mod record;
mod remove_group;
mod rewrite;
mod rewrite_disk_full;
mod salvage;
mod sizes;
mod threads;
mod votes;
