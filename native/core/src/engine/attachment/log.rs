//! The WAL methods of `EngineHandle` (append, read, compact), and access to the incarnations file.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::super::core::{Core, Group};
use super::super::error::{EngineError, ErrorCode};
use super::super::reads::Request;
use super::Attachment;
use crate::record;
use crate::wal::{Batch, DurableGroup, HardState, WalError};

impl Attachment {
    /// Queues hard states followed by records as one WAL submission, and returns its WAL sequence
    /// number. Call `write` to start the write.
    ///
    /// @throws ERAFT_OVERLOADED if there are records and more than `queue_bytes_max` bytes are not
    ///   yet durable; ERAFT_BAD_REQUEST if `records` is malformed
    pub fn submit(
        &self,
        records: &[u8],
        hard_states: Vec<(u32, HardState)>,
    ) -> Result<u64, EngineError> {
        self.live(|core| {
            let log = core.wal.progress();
            if !records.is_empty() && log.queued_bytes as u64 > core.options.queue_bytes_max {
                return Err(EngineError::new(
                    ErrorCode::Overloaded,
                    "too many log writes are waiting for the disk (queueBytesMax exceeded); retry later",
                ));
            }
            let mut ends: Vec<(Arc<Group>, u64)> = Vec::new();
            for view in record::records_trusted(records) {
                let header = view
                    .map_err(|e| EngineError::bad_request(e.to_string()))?
                    .header();
                match ends.last_mut() {
                    Some((group, last)) if group.id == header.group => *last = header.index,
                    _ => ends.push((core.group(header.group), header.index)),
                }
            }
            let batch = Batch {
                hard_states,
                records: records.to_vec(),
                ..Batch::default()
            };
            let ticket = core.wal.queue(batch).map_err(|e| submit_error(core, &e))?;
            for (group, last) in ends {
                group.submitted(ticket, last);
                group.durable_index(log.durable); // prunes completed submissions
            }
            Ok(ticket)
        })
    }

    /// Wakes the WAL thread to write the queued submissions.
    pub fn write(&self) -> Result<(), EngineError> {
        self.with(|core| {
            core.wal.write();
            Ok(())
        })
    }

    /// Queues the group's configuration as of `index`. Returns the WAL sequence number.
    pub fn save_conf(&self, group: u32, index: u64, conf: &[u8]) -> Result<u64, EngineError> {
        self.live(|core| {
            let batch = Batch {
                confs: vec![(group, index, conf.to_vec())],
                ..Batch::default()
            };
            let ticket = core.wal.submit(batch).map_err(|e| submit_error(core, &e))?;
            core.group(group).note_conf(index, conf.to_vec());
            Ok(ticket)
        })
    }

    /// Copies records `from..=to` from the WAL's in-memory tail to `out`: whole records up to
    /// `bytes_max`, but at least one. Returns the bytes written, 0 if `from` is not in memory, or
    /// -n if `out` needs n bytes.
    pub fn read_tail(
        &self,
        group: u32,
        from: u64,
        to: u64,
        bytes_max: usize,
        out: &mut [u8],
    ) -> Result<i64, EngineError> {
        self.with(|core| {
            let Some((chunks, _)) = core.wal.tail_chunks(group, from, to, bytes_max) else {
                return Ok(0);
            };
            let bytes: usize = chunks.iter().map(|chunk| chunk.len()).sum();
            if bytes > out.len() {
                return Ok(-(bytes as i64));
            }
            let mut rest = out;
            for chunk in &chunks {
                let (front, behind) = rest.split_at_mut(chunk.len());
                front.copy_from_slice(chunk);
                rest = behind;
            }
            Ok(bytes as i64)
        })
    }

    /// Like `read_tail`, but reads from disk. The records arrive as a response with `tag`.
    pub fn fetch(
        &self,
        group: u32,
        from: u64,
        to: u64,
        bytes_max: usize,
        tag: u32,
    ) -> Result<(), EngineError> {
        self.live(|core| {
            core.reading.ask(
                Request::Fetch {
                    group,
                    from,
                    to,
                    bytes_max,
                },
                tag,
                &self.queues,
            );
            Ok(())
        })
    }

    /// Allows log compaction up to `index`. It runs in the background and never passes the store's
    /// flushed index (safety rule 5).
    pub fn truncate(&self, group: u32, index: u64) -> Result<(), EngineError> {
        self.live(|core| {
            core.group(group)
                .truncatable
                .fetch_max(index, Ordering::Relaxed);
            core.upkeep.ask_truncate(group);
            Ok(())
        })
    }

    /// Returns the part of the group's log that completed syncs have made durable.
    pub fn durable(&self, group: u32) -> Result<DurableGroup, EngineError> {
        self.with(|core| {
            let nothing = DurableGroup {
                first_index: 1,
                ..DurableGroup::default()
            };
            Ok(core.wal.durable_group(group).unwrap_or(nothing))
        })
    }

    /// Records durably that log repair has restored everything that the group may have
    /// acknowledged.
    ///
    /// @throws ERAFT_IO, ERAFT_DISK_FULL; the group then still counts as damaged
    pub fn set_repaired(&self, group: u32) -> Result<(), EngineError> {
        self.live(|core| {
            core.trust(group)?;
            core.wal.set_repaired(group).map_err(|error| {
                let full = error.is_full();
                let code = if full {
                    ErrorCode::DiskFull
                } else {
                    ErrorCode::Io
                };
                EngineError::new(code, error.to_string())
            })
        })
    }

    /// Returns the id of the current incarnation, or 0 if incarnations are not tracked.
    pub fn opening(&self) -> Result<u64, EngineError> {
        self.with(|core| Ok(core.openings.lock().current()))
    }

    /// Returns true if `incarnation` is a past or current incarnation of this data directory.
    pub fn has_opening(&self, opening: u64) -> Result<bool, EngineError> {
        self.with(|core| Ok(core.openings.lock().has(opening)))
    }

    /// Returns the bytes last passed to `set_membership_record`, in this or an earlier incarnation.
    pub fn notes(&self) -> Result<Vec<u8>, EngineError> {
        self.with(|core| Ok(core.openings.lock().notes.clone()))
    }

    /// Stores the multi-Raft layer's opaque record about the other nodes. It is persisted in the
    /// background, without a completion notification.
    pub fn set_notes(&self, notes: &[u8]) -> Result<(), EngineError> {
        self.live(|core| {
            core.openings.lock().notes = notes.to_vec();
            core.upkeep.ask_openings();
            Ok(())
        })
    }

    /// Records that this data directory may have been rolled back, and so may have lost votes or
    /// acknowledged entries. Every later start reports all groups as damaged, until `set_repaired`
    /// has been called for each. Persisted in the background.
    pub fn set_doubt(&self, why: &str) -> Result<(), EngineError> {
        self.live(|core| {
            core.doubted.lock().extend(core.groups.read().keys());
            why.clone_into(&mut core.openings.lock().doubt);
            core.upkeep.ask_openings();
            Ok(())
        })
    }

    /// Returns the index just before the first entry that the log still holds.
    pub fn compacted(&self, group: u32) -> Result<u64, EngineError> {
        self.with(|core| {
            let found = core.wal.group(group);
            Ok(found.map_or(0, |log| log.first_index.saturating_sub(1)))
        })
    }
}

/// Converts a WAL submission error into the error that the caller receives.
fn submit_error(core: &Core, error: &WalError) -> EngineError {
    match error {
        WalError::Closed => EngineError::closed(),
        WalError::Invalid { .. } | WalError::Compacted { .. } | WalError::OutOfRange { .. } => {
            EngineError::bad_request(error.to_string())
        }
        _ => core
            .failure()
            .cloned()
            .unwrap_or_else(|| EngineError::new(ErrorCode::Failed, error.to_string())),
    }
}
