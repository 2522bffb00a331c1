//! Incremental backups: what one group has changed between two restore points.
//! docs/internals/snapshot-format.md specifies the rows.
//!
//! SAFETY: replaying an incremental backup yields the data rows of its restore point.
//! Claim:   if the rows equal those of the previous point before the replay, they equal those of
//!          this point after it.
//! Why:     a change log has every write between two positions, or reports lost history. A group
//!          that a split has created inherits the recording, and is read from position 0. Groups
//!          are replayed in key order, meta group first, which puts each former owner of a key
//!          before the next. The committed writes that a locked key still lacks come last. The next
//!          backup repeats them, with the same result, before any other write to that key.
//! Assumes: each change log was recording at the previous point
//!          (ts/backup/service/backup-source.ts).
//! Tested:  test/sim/backup/incremental-backups.test.ts

pub(super) mod export;
pub(super) mod filter;
pub(super) mod replay;
pub(super) mod rows;
