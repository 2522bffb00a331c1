//! Encodes the `ResultBatch` for a client batch that was applied, rejected or recognized as a
//! duplicate.

use rocksdb::ReadOptions;

use super::StoreError;
use super::burst::Burst;
use super::drafts::open_results;
use super::encode::{ResultHead, result_batch};
use super::sessions::Kept;
use crate::command::BatchView;

pub(super) const STATUS_APPLIED: u8 = 0;
pub(super) const STATUS_UNKNOWN: u8 = 1;
pub(super) const STATUS_GAP: u8 = 2;
pub(super) const STATUS_FORGOTTEN: u8 = 3;
pub(super) const STATUS_FOREIGN: u8 = 4;
/// Another group serves some of the keys, or the batch's `system` flag does not match this group.
pub(super) const STATUS_NOT_HERE: u8 = 5;
/// Some keys are locked by a cross-shard transaction, or a cross-shard batch needs keys that are
/// not imported.
pub(super) const STATUS_HELD_UP: u8 = 6;

impl<'a> Burst<'a> {
    pub(super) fn refuse(
        &self,
        out: &mut Vec<u8>,
        batch: &BatchView<'_>,
        status: u8,
        last_sequence: u64,
    ) {
        if self.context.mode.results {
            let blame = (status == STATUS_HELD_UP).then(|| self.open.loans.blame(batch));
            result_batch(
                out,
                ResultHead {
                    status,
                    first_revision: 0,
                    count: batch.count,
                    last_sequence,
                },
                blame.unwrap_or_default().results(),
                &[],
            );
        }
    }

    pub(super) fn reply(
        &self,
        out: &mut Vec<u8>,
        batch: &BatchView<'_>,
        status: u8,
        first_revision: u64,
        last_sequence: u64,
    ) {
        if self.context.mode.results {
            let head = ResultHead {
                status,
                first_revision,
                count: batch.count,
                last_sequence,
            };
            let (results, data) = if batch.plain {
                (&[][..], &[][..])
            } else {
                (self.rows.results(), self.rows.data())
            };
            result_batch(out, head, results, data);
        }
    }

    /// Replies to a duplicate batch with the results of the original.
    pub(super) fn repeat(
        &self,
        batch: &BatchView<'_>,
        head: ResultHead,
        kept: Kept,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        if kept != Kept::Stored {
            result_batch(out, head, &[], &[]);
            return Ok(());
        }
        if let Some(stored) = self.open.drafts.results_of(batch) {
            let (results, data) = open_results(stored)?;
            result_batch(out, head, results, data);
            return Ok(());
        }
        if self.context.is_behind {
            return Err(StoreError::Busy);
        }
        let stored = self.context.database.session_result(
            self.context.place.home.number(),
            batch.session,
            batch.sequence,
            self.options(),
        )?;
        let (results, data) = open_results(&stored)?;
        result_batch(out, head, results, data);
        Ok(())
    }

    pub(super) fn options(&self) -> &'a ReadOptions {
        let database = self.context.database;
        if self.context.mode.no_slowdown {
            &database.read_memory
        } else {
            &database.read_all
        }
    }
}
