//! The WAL methods of `EngineHandle` (append, read, compact), and access to the incarnations file.
//!
//! A *record* is one encoded log entry. A *submission* is one batch of records and hard states; it
//! is durable once the WAL's `durable_seq` reaches its *WAL sequence number*. An *incarnation* is
//! one start of this data directory; peers remember incarnations to detect that an older copy was
//! put back (a *rollback*).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::super::core::{Core, Group};
use super::super::error::{EngineError, ErrorCode};
use super::super::reads::ReadRequest;
use super::EngineHandle;
use crate::record;
use crate::wal::{Batch, DurableGroup, HardState, WalError};

impl EngineHandle {
    /// Queues hard states (each with its group id) followed by records as one WAL submission, and
    /// returns its WAL sequence number. Call `start_wal_write` afterwards.
    ///
    /// @throws ERAFT_OVERLOADED if `records` is not empty and more than `queue_bytes_max` bytes
    ///   already wait for the disk; ERAFT_BAD_REQUEST if `records` is malformed
    pub fn submit(
        &self,
        records: &[u8],
        hard_states: Vec<(u32, HardState)>,
    ) -> Result<u64, EngineError> {
        self.with_healthy_core(|core| {
            let progress = core.wal.progress();
            if !records.is_empty() && progress.queued_bytes as u64 > core.options.queue_bytes_max {
                return Err(EngineError::new(
                    ErrorCode::Overloaded,
                    "too many log writes are waiting for the disk (queueBytesMax exceeded); retry later",
                ));
            }
            let mut last_indexes: Vec<(Arc<Group>, u64)> = Vec::new();
            // `records_without_checksum_check` does not check checksums. They were computed or
            // verified earlier.
            for record_view in record::records_without_checksum_check(records) {
                let header = record_view
                    .map_err(|e| EngineError::bad_request(e.to_string()))?
                    .header();
                match last_indexes.last_mut() {
                    Some((group, last)) if group.id == header.group => *last = header.index,
                    _ => last_indexes.push((core.group(header.group), header.index)),
                }
            }
            let batch = Batch {
                hard_states,
                records: records.to_vec(),
                ..Batch::default()
            };
            // Unlike `wal.submit`, `enqueue` does not wake the WAL thread.
            let wal_seq = core.wal.enqueue(batch).map_err(|e| submit_error(core, &e))?;
            for (group, last) in last_indexes {
                group.record_submission(wal_seq, last);
                // The result is unused. This call also drops the group's entries for submissions
                // that are now durable, so that they do not accumulate.
                group.durable_index(progress.durable_seq);
            }
            Ok(wal_seq)
        })
    }

    /// Wakes the WAL thread to write the queued submissions.
    pub fn start_wal_write(&self) -> Result<(), EngineError> {
        self.with_core(|core| {
            core.wal.wake_writer();
            Ok(())
        })
    }

    /// Queues a WAL write of the group's Raft configuration as of `index`, and wakes the WAL
    /// thread. Returns the WAL sequence number.
    pub fn save_conf(&self, group: u32, index: u64, conf: &[u8]) -> Result<u64, EngineError> {
        self.with_healthy_core(|core| {
            let batch = Batch {
                confs: vec![(group, index, conf.to_vec())],
                ..Batch::default()
            };
            let wal_seq = core.wal.submit(batch).map_err(|e| submit_error(core, &e))?;
            core.group(group).record_conf(index, conf.to_vec());
            Ok(wal_seq)
        })
    }

    /// Copies the records `from..=to` from the WAL's in-memory tail to `out`. Stops before
    /// exceeding `bytes_max`, but copies at least one record. Returns the number of bytes copied, 0
    /// if `from` is not in memory, or -n if `out` is too small and needs n bytes.
    pub fn read_tail(
        &self,
        group: u32,
        from: u64,
        to: u64,
        bytes_max: usize,
        out: &mut [u8],
    ) -> Result<i64, EngineError> {
        self.with_core(|core| {
            let Some((chunks, _)) = core.wal.tail_chunks(group, from, to, bytes_max) else {
                return Ok(0);
            };
            let bytes: usize = chunks.iter().map(|chunk| chunk.len()).sum();
            if bytes > out.len() {
                return Ok(-(bytes as i64));
            }
            let mut remaining = out;
            for chunk in &chunks {
                let (front, tail) = remaining.split_at_mut(chunk.len());
                front.copy_from_slice(chunk);
                remaining = tail;
            }
            Ok(bytes as i64)
        })
    }

    /// Like `read_tail`, but reads from disk asynchronously. The records arrive later in this
    /// handle's response queue, labelled with the caller's request id `tag`.
    pub fn fetch_records(
        &self,
        group: u32,
        from: u64,
        to: u64,
        bytes_max: usize,
        tag: u32,
    ) -> Result<(), EngineError> {
        self.with_healthy_core(|core| {
            core.read_queue.submit(
                ReadRequest::LogEntries {
                    group,
                    from,
                    to,
                    bytes_max,
                },
                tag,
                &self.completions,
            );
            Ok(())
        })
    }

    /// Allows log compaction up to `index`. Compaction runs in the background, and keeps the
    /// entries whose effects the store has not flushed to disk (safety rule 5,
    /// docs/design-safety.md).
    pub fn allow_compaction(&self, group: u32, index: u64) -> Result<(), EngineError> {
        self.with_healthy_core(|core| {
            core.group(group)
                .compactable_index
                .fetch_max(index, Ordering::Relaxed);
            core.maintenance.request_compaction(group);
            Ok(())
        })
    }

    /// Returns the part of the group's log that completed syncs have made durable.
    pub fn durable_log(&self, group: u32) -> Result<DurableGroup, EngineError> {
        self.with_core(|core| {
            let empty_log = DurableGroup {
                first_index: 1,
                ..DurableGroup::default()
            };
            Ok(core.wal.durable_group(group).unwrap_or(empty_log))
        })
    }

    /// Records durably that the group's damaged log has been repaired: its peers have sent again
    /// everything that this replica may have acknowledged.
    ///
    /// @throws ERAFT_IO, ERAFT_DISK_FULL; the group then still counts as damaged
    pub fn set_repaired(&self, group: u32) -> Result<(), EngineError> {
        self.with_healthy_core(|core| {
            // A group counts as damaged after a suspected rollback or after WAL corruption. Clear
            // both causes.
            core.clear_rollback_suspicion(group)?;
            core.wal.set_repaired(group).map_err(|error| {
                let is_resource_exhausted = error.is_resource_exhausted();
                let code = if is_resource_exhausted {
                    ErrorCode::DiskFull
                } else {
                    ErrorCode::Io
                };
                EngineError::new(code, error.to_string())
            })
        })
    }

    /// Returns the id of the current incarnation, or 0 if incarnations are not tracked.
    pub fn incarnation(&self) -> Result<u64, EngineError> {
        self.with_core(|core| Ok(core.incarnations.lock().current()))
    }

    /// Returns true if `incarnation` is a past or current incarnation of this data directory.
    pub fn has_incarnation(&self, incarnation: u64) -> Result<bool, EngineError> {
        self.with_core(|core| Ok(core.incarnations.lock().contains(incarnation)))
    }

    /// Returns the bytes last passed to `set_membership_record`, in this or an earlier incarnation.
    pub fn membership_record(&self) -> Result<Vec<u8>, EngineError> {
        self.with_core(|core| Ok(core.incarnations.lock().membership_record.clone()))
    }

    /// Stores this node's information about the other nodes, which is opaque to the engine. It is
    /// persisted in the background, without a completion notification.
    pub fn set_membership_record(&self, bytes: &[u8]) -> Result<(), EngineError> {
        self.with_healthy_core(|core| {
            core.incarnations.lock().membership_record = bytes.to_vec();
            core.maintenance.request_incarnations_write();
            Ok(())
        })
    }

    /// Records that this data directory may have been rolled back, and so may have lost votes or
    /// acknowledged entries. Every later start reports all groups as damaged, until `set_repaired`
    /// has been called for each. Persisted in the background.
    pub fn set_rollback_suspected(&self, reason: &str) -> Result<(), EngineError> {
        self.with_healthy_core(|core| {
            core.unrepaired_groups
                .lock()
                .extend(core.groups.read().keys());
            reason.clone_into(&mut core.incarnations.lock().rollback_reason);
            core.maintenance.request_incarnations_write();
            Ok(())
        })
    }

    /// Returns the index just before the first entry that the log still holds.
    pub fn compacted_index(&self, group: u32) -> Result<u64, EngineError> {
        self.with_core(|core| {
            let found = core.wal.group(group);
            Ok(found.map_or(0, |log| log.first_index.saturating_sub(1)))
        })
    }
}

/// Converts a WAL submission error into the error that the caller receives.
fn submit_error(core: &Core, error: &WalError) -> EngineError {
    match error {
        WalError::Closed => EngineError::closed(),
        WalError::InvalidBatch { .. }
        | WalError::Compacted { .. }
        | WalError::OutOfRange { .. } => EngineError::bad_request(error.to_string()),
        _ => core
            .failure()
            .cloned()
            .unwrap_or_else(|| EngineError::new(ErrorCode::Failed, error.to_string())),
    }
}
