//! Encodes the `ResultBatch` for a client batch (the commands that one client sent together) that
//! was applied, rejected or recognized as a retry. Nothing is encoded unless the caller of
//! `Store::execute` set `wants_results`. `proto/command.fbs` describes the statuses.
//!
//! A *session* numbers a client's batches, so that retries are applied once. `last_sequence` is the
//! number of its last applied batch, or zero without a session.

use rocksdb::ReadOptions;

use super::executor::Executor;
use super::sessions::ResultLocation;
use super::staged_sessions::decode_stored_results;
use crate::command::BatchView;
use crate::store::StoreError;
use crate::store::encode::{ResultBatchHeader, write_result_batch};

pub(in crate::store) const STATUS_APPLIED: u8 = 0;
pub(in crate::store) const STATUS_UNKNOWN_SESSION: u8 = 1;
/// An earlier batch of the session has not been applied.
pub(in crate::store) const STATUS_SEQUENCE_GAP: u8 = 2;
/// The batch was applied earlier, but its results are no longer stored.
pub(in crate::store) const STATUS_RESULTS_DISCARDED: u8 = 3;
/// The batch lacks the secret with which its session was registered.
pub(in crate::store) const STATUS_WRONG_SECRET: u8 = 4;
/// Another Raft group serves some of the keys. Also used if a batch for cluster metadata reaches a
/// group that holds client keys, or the other way round.
pub(in crate::store) const STATUS_WRONG_SHARD: u8 = 5;
/// The batch must wait for a cross-shard transaction. Either that transaction has locked some of
/// the keys, or the batch is part of it and still lacks the values from the other shards.
pub(in crate::store) const STATUS_BLOCKED: u8 = 6;

impl<'a> Executor<'a> {
    pub(in crate::store) fn reject(
        &self,
        out: &mut Vec<u8>,
        batch: &BatchView<'_>,
        status: u8,
        last_sequence: u64,
    ) {
        if self.context.mode.wants_results {
            // Mark the commands that are blocked by a lock, so that the client can resend the
            // others at once.
            let blocked_commands = (status == STATUS_BLOCKED)
                .then(|| self.apply_batch.txn_locks.blocked_command_results(batch));
            write_result_batch(
                out,
                ResultBatchHeader {
                    status,
                    first_revision: 0, // no command was executed
                    count: batch.count,
                    last_sequence,
                },
                blocked_commands.unwrap_or_default().results(),
                /* data */ &[],
            );
        }
    }

    /// Encodes the results in `result_builder`. `first_revision` is the revision (a per-group
    /// command counter) of the batch's first command.
    pub(in crate::store) fn reply(
        &self,
        out: &mut Vec<u8>,
        batch: &BatchView<'_>,
        status: u8,
        first_revision: u64,
        last_sequence: u64,
    ) {
        if self.context.mode.wants_results {
            let header = ResultBatchHeader {
                status,
                first_revision,
                count: batch.count,
                last_sequence,
            };
            // For a batch of plain puts and deletes, the client derives the results from
            // `first_revision`, so none are sent. Otherwise, `results` has a fixed-size header per
            // command, and `data` has the values that the commands returned.
            let (results, data) = if batch.has_implied_results {
                (&[][..], &[][..])
            } else {
                (self.result_builder.results(), self.result_builder.data())
            };
            write_result_batch(out, header, results, data);
        }
    }

    /// Replies to a retried batch with the results of the original. `Stored` results are in the
    /// session, either in memory or in RocksDB. Otherwise only `header` is sent: the client can
    /// derive the results from it, or they were discarded.
    pub(in crate::store) fn reply_to_duplicate(
        &self,
        batch: &BatchView<'_>,
        header: ResultBatchHeader,
        location: ResultLocation,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        if location != ResultLocation::Stored {
            write_result_batch(out, header, /* results */ &[], /* data */ &[]);
            return Ok(());
        }
        // The results of a recent batch are still in `apply_batch`, the changes that are collected
        // in memory for the next RocksDB write.
        if let Some(stored) = self.apply_batch.staged_sessions.staged_results(batch) {
            let (results, data) = decode_stored_results(stored)?;
            write_result_batch(out, header, results, data);
            return Ok(());
        }
        // The previous `apply_batch` may hold the results and still be on its way to RocksDB. The
        // caller retries after `Busy`.
        if self.context.has_unwritten_closed_batch {
            return Err(StoreError::Busy);
        }
        let stored = self.context.database.session_result(
            self.context.descriptor.group_keyspace.id(), // this group's RocksDB key prefix
            batch.session,
            batch.sequence,
            self.read_options(),
        )?;
        let (results, data) = decode_stored_results(&stored)?;
        write_result_batch(out, header, results, data);
        Ok(())
    }

    /// Returns the options for RocksDB reads. If the calling thread must not block (`no_slowdown`),
    /// they do not allow disk I/O.
    pub(in crate::store) fn read_options(&self) -> &'a ReadOptions {
        let database = self.context.database;
        if self.context.mode.no_slowdown {
            &database.cache_only_options
        } else {
            &database.disk_options
        }
    }
}
