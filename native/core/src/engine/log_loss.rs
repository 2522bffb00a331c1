//! A node that has lost part of its log may have forgotten votes and acknowledged entries, and
//! takes no further part in its cluster. This module finds such a loss at startup, and reports it.
//!
//! SAFETY: a node whose log is known to be incomplete never runs again.
//! Claim:   every start without `Options::salvage_log` fails with ERAFT_LOG_LOST, for as long as
//!          the directory has the files that showed the loss.
//! Why:     a refused start repairs nothing, so the next one finds the same loss. A rollback, which
//!          only a peer can reveal, is recorded in the incarnations file. A salvage, by which unsafe
//!          recovery reads what remains, makes the log look intact. So it first records the loss: a
//!          corruption in `log/damage`, and any other loss in the incarnations file.
//! Tested:  tests/engine/log_loss.rs

use std::path::Path;

use rustc_hash::FxHashMap;

use super::cause::Cause;
use super::data_dir::LOG_DIR;
use super::error::{EngineError, ErrorCode};
use super::identity::Identity;
use super::incarnations::{INCARNATIONS_FILE, Incarnations, StoredIncarnations};
use super::os_error::list_dir;
use crate::store::Store;
use crate::sys::FileSystem;
use crate::wal::layout::segment_numbers;
use crate::wal::{GroupState, WalError};

/// The evidence that a log is incomplete.
pub(super) struct LogLoss {
    cause: Cause,
    pub reason: String,
}

impl LogLoss {
    /// A loss whose reason is in the incarnations file.
    pub fn recorded(reason: &str) -> LogLoss {
        LogLoss {
            cause: Cause::LogLossRecorded,
            reason: reason.to_owned(),
        }
    }

    /// Returns `None` if `error` says nothing about the contents of the log, as with an I/O error.
    pub fn from_wal_error(error: &WalError) -> Option<LogLoss> {
        let cause = match error {
            WalError::Corrupted { .. } => Cause::LogCorrupted,
            WalError::Salvaged { .. } => Cause::LogLossRecorded,
            _ => return None,
        };
        let reason = error.to_string();
        Some(LogLoss { cause, reason })
    }

    /// Looks for a loss that is evident without reading the log.
    pub fn find_in_files(
        fs: &dyn FileSystem,
        dir: &Path,
        identity: &Identity,
        incarnations: &StoredIncarnations,
    ) -> Result<Option<LogLoss>, EngineError> {
        let log_dir = dir.join(LOG_DIR);
        let has_log = !segment_numbers(&list_dir(fs, &log_dir)?).is_empty();
        let unusable_incarnations = |problem: &str| LogLoss {
            cause: Cause::IncarnationsUnusable,
            reason: format!(
                "{} is {problem}, so a rollback of the data directory cannot be ruled out",
                dir.join(INCARNATIONS_FILE).display()
            ),
        };
        Ok(match incarnations {
            StoredIncarnations::Intact(Incarnations {
                log_loss: Some(reason),
                ..
            }) => Some(LogLoss::recorded(reason)),
            // `Engine::mark_initialized` waits for the first segment.
            _ if !has_log && !identity.uninitialized => Some(LogLoss {
                cause: Cause::LogMissing,
                reason: format!(
                    "{} is missing or has no segment. If it was only moved or is not mounted, put it back, and start again",
                    log_dir.display()
                ),
            }),
            StoredIncarnations::Corrupt => Some(unusable_incarnations("corrupt")),
            // The first start makes the file durable before it creates a file of the log.
            StoredIncarnations::Missing if has_log => Some(unusable_incarnations("missing")),
            _ => None,
        })
    }

    /// Looks for a group whose flushed state has entries that its log lacks (safety rule 4 in
    /// docs/internals/safety-rules.md). No crash causes that: an entry is durable before it is
    /// applied, and a removal flushes the store before it deletes the log.
    pub fn find_in_store(store: &Store, logs: &[GroupState]) -> Option<LogLoss> {
        if logs.iter().any(|log| log.damage.is_some()) {
            return None; // The salvage has recorded the loss.
        }
        let last_indexes: FxHashMap<u32, u64> =
            logs.iter().map(|log| (log.group, log.last_index)).collect();
        let is_store_older = is_older_than_logs(store, logs);
        store.groups().into_iter().find_map(|group| {
            let flushed_index = store.flushed_index(group);
            let (cause, evidence) = match last_indexes.get(&group).copied().unwrap_or(0) {
                // The replica was removed after the time of this store.
                0 if is_store_older => return None,
                0 => (
                    Cause::GroupMissingFromLog,
                    "lacks that group, so either of them is an older copy or has lost synced writes".to_owned(),
                ),
                last_index if last_index < flushed_index => (
                    Cause::LogBehindStore {
                        group,
                        flushed_index,
                        last_index,
                    },
                    format!("ends at entry {last_index}, so it is an older copy, or the disk has lost synced writes"),
                ),
                _ => return None,
            };
            let reason = format!(
                "the store contains entry {flushed_index} of group {group}, but the log {evidence}"
            );
            Some(LogLoss { cause, reason })
        })
    }

    pub fn into_error(self, node_id: u32) -> EngineError {
        let advice = format!(
            "replace this node: start a new one with an empty data directory and --join (option: join), and run eraft node replace {node_id} NEW_ID (docs/how-to/operate/replace-node.md). \
             Keep this data directory while eraft doctor, run on another node, finds any shard without a quorum: it may have the last copy of that shard, which eraft recover can read. \
             If the cluster has no other node, restore a backup, or run eraft recover --force"
        );
        let summary = match self.cause {
            Cause::LogMissing => format!("node {node_id} cannot start without its log"),
            _ => format!("node {node_id} may have lost part of its log, and must not run again"),
        };
        EngineError::detailed(
            ErrorCode::LogLost,
            &summary,
            &self.reason,
            &advice,
            "no stored data was deleted",
        )
        .with_cause(self.cause)
    }
}

/// Returns true if some log was compacted beyond the state in the store. A removal that the store
/// knows of is no evidence, because an older log explains it too.
fn is_older_than_logs(store: &Store, logs: &[GroupState]) -> bool {
    let tombstones: FxHashMap<u32, u64> = store.removed_replicas().into_iter().collect();
    logs.iter().any(|log| {
        let applied_index = store.applied(log.group).index;
        let is_removed = applied_index == 0 && tombstones.contains_key(&log.group);
        applied_index < log.compacted_index && !is_removed && !store.is_discarded(log.group)
    })
}
