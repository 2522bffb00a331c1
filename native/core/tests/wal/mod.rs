//! The write-ahead log: format, recovery, repair and disk faults.

mod basics;
mod crash;
mod damage;
mod engine_faults;
mod forget;
mod format;
mod full;
mod moved;
mod moved_full;
mod rebase;
mod record;
mod repair;
mod sizes;
mod threads;
mod votes;
