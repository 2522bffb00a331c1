//! Writes a chain of backups into a staged state, offline. Only one write batch is held in memory.
//! Expiry times stay on the clock of each key's shard, until `merge.rs` converts them.

use super::rows::{IncrementReader, Operation, is_tracked};
use crate::store::apply::idempotency::{IdempotencyTotals, queue_row_range_from, queued_row_keys};
use crate::store::db::database::Database;
use crate::store::db::keys::{
    IDEMPOTENCY_TOTALS_KEY, KIND_GROUP, PREFIX_BYTES, Prefix, data_prefix, group_prefix,
    locate_exported_row, page_prefix, timer_prefix, timer_row_range_between,
};
use crate::store::db::value::StoredValue;
use crate::store::db::write_batch::WriteBatchBuilder;
use crate::store::expiry::clock::ExpiryClock;
use crate::store::expiry::timer::Timer;
use crate::store::redis::page_buffer::{PageEdit, splice};
use crate::store::watch::change::{Change, ChangeKind};
use crate::store::{AppliedPosition, StagedState, StoreError};

pub struct BackupReplay<'s> {
    database: &'s Database,
    data_keyspace: u32,
    group_keyspace: u32,
    batch: WriteBatchBuilder,
}

impl<'s> BackupReplay<'s> {
    pub(in crate::store) fn new(database: &'s Database, staged: &StagedState) -> Self {
        BackupReplay {
            database,
            data_keyspace: staged.data_keyspace.id(),
            group_keyspace: staged.group_keyspace.id(),
            batch: WriteBatchBuilder::started(),
        }
    }

    /// Adds a valid row of the full backup. Sessions and transaction locks are left out, because
    /// they would be stale at the end of the chain, and so are the data rows of a `system` group.
    pub fn add_full_row(
        &mut self,
        (key, value): (&[u8], &[u8]),
        system: bool,
    ) -> Result<(), StoreError> {
        if is_tracked(key) && (!system || key[0] == KIND_GROUP) {
            self.set_row(key, Some(value));
        }
        self.database.write_rows_if_full(&mut self.batch)
    }

    /// Replays the next row of `reader`'s part of an incremental backup, which ends at `applied`.
    pub fn add_increment_row(
        &mut self,
        reader: &mut IncrementReader,
        (key, value): (&[u8], &[u8]),
        applied: AppliedPosition,
    ) -> Result<(), StoreError> {
        let mut result = Ok(());
        let read = reader.read(key, value, &mut |operation| {
            if result.is_ok() {
                result = self.apply(operation, applied.clock());
            }
        });
        read.ok_or_else(|| StoreError::corrupted("an incremental backup has a malformed row"))?;
        result
    }

    /// Deletes the keys of distributed locks, and empties their wait queues.
    pub fn drop_locks(&mut self) -> Result<(), StoreError> {
        self.write()?;
        let data = data_prefix(self.data_keyspace);
        let timers = timer_prefix(self.data_keyspace);
        let mut rows = self
            .database
            .rows(timer_row_range_between(self.data_keyspace, &[], &[]));
        while let Some((key, timer)) = rows.next_row()? {
            let (key, timer) = (&key[PREFIX_BYTES..], Timer::parse(timer)?);
            if let Some(row) = self.read(&data, key)?
                && StoredValue::parse(&row)?.expiry.is_lock()
            {
                self.batch.delete(&data, key);
                self.batch.delete(&timers, key);
            } else if !timer.lock_state.is_empty() {
                self.batch
                    .put_timer(self.data_keyspace, key, Timer::at(timer.due));
            }
        }
        self.write()
    }

    /// Writes the buffered rows. Must be called after the last row.
    pub fn write(&mut self) -> Result<(), StoreError> {
        self.database.write_rows(&mut self.batch)
    }

    fn read(&mut self, prefix: &Prefix, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        // The row may still be in the batch.
        self.write()?;
        self.database.row(prefix, key)
    }

    fn apply(&mut self, operation: Operation<'_>, clock: ExpiryClock) -> Result<(), StoreError> {
        match operation {
            Operation::Change(change) => self.apply_change(change, clock)?,
            Operation::PageEdit(edit) => self.apply_page_edit(edit)?,
            Operation::Row(key, row) => {
                if key.strip_prefix(&[KIND_GROUP]) == Some(IDEMPOTENCY_TOTALS_KEY) {
                    self.trim_idempotency_table(IdempotencyTotals::from_row(row)?.first_position)?;
                }
                self.set_row(key, row);
            }
        }
        self.database.write_rows_if_full(&mut self.batch)
    }

    fn apply_page_edit(&mut self, edit: PageEdit<'_>) -> Result<(), StoreError> {
        let mut page = match edit.range {
            Some(_) => self
                .read(&page_prefix(self.data_keyspace), edit.page_key)?
                .unwrap_or_default(),
            None => Vec::new(),
        };
        let range = edit.range.unwrap_or_default();
        let fits = |removed: &[u8]| {
            page.len() - removed.len() + edit.bytes.len() <= eraft_redis::PAGE_BYTES_MAX
        };
        if !page.get(range.clone()).is_some_and(fits) {
            return Err(StoreError::corrupted(
                "an incremental backup has an edit that does not fit its page",
            ));
        }
        splice(&mut page, range, edit.bytes);
        self.batch
            .set_page(self.data_keyspace, edit.page_key, &page);
        Ok(())
    }

    fn set_row(&mut self, key: &[u8], row: Option<&[u8]>) {
        let (prefix, suffix) = locate_exported_row(key, self.data_keyspace, self.group_keyspace);
        match row {
            Some(row) => self.batch.put(&prefix, suffix, /* header */ &[], row),
            None => self.batch.delete(&prefix, suffix),
        }
    }

    fn apply_change(&mut self, change: Change<'_>, clock: ExpiryClock) -> Result<(), StoreError> {
        let data = data_prefix(self.data_keyspace);
        let timers = timer_prefix(self.data_keyspace);
        let (key, expiry) = (change.key, change.expiry);
        match change.kind {
            ChangeKind::Put { revision } => {
                let stored = StoredValue {
                    revision,
                    expiry,
                    value_type: change.value_type,
                    bytes: change.value,
                };
                self.batch.put_value(&data, key, stored);
            }
            ChangeKind::Touch { .. } => {
                // The key is absent if the previous backup had its deletion as a pending row.
                if let Some(row) = self.read(&data, key)? {
                    let stored = StoredValue::parse(&row)?.with_expiry(expiry);
                    self.batch.put_value(&data, key, stored);
                }
            }
            _ => self.batch.delete(&data, key),
        }
        // A put without a TTL may leave a stale timer, as it does when it is executed.
        if let Some(due) = clock.deadline(expiry) {
            let timer = Timer::at(due);
            self.batch.put_timer(self.data_keyspace, key, timer);
        } else if !matches!(change.kind, ChangeKind::Put { .. }) {
            self.batch.delete(&timers, key);
        }
        Ok(())
    }

    /// Deletes the entries before `first_position`, and the sizes of their users. The backup's
    /// later rows have the sizes of all users that still have entries.
    fn trim_idempotency_table(&mut self, first_position: u64) -> Result<(), StoreError> {
        let prefix = group_prefix(self.group_keyspace);
        let old_totals =
            IdempotencyTotals::from_row(self.read(&prefix, IDEMPOTENCY_TOTALS_KEY)?.as_deref())?;
        if first_position <= old_totals.first_position {
            return Ok(());
        }
        let bounds = [old_totals.first_position, first_position];
        let [from, end] =
            bounds.map(|position| queue_row_range_from(self.group_keyspace, position).0);
        let mut queue = self.database.rows((from, end));
        while let Some((key, item)) = queue.next_row()? {
            self.batch.delete(&prefix, &key[PREFIX_BYTES..]);
            for key in queued_row_keys(item)? {
                self.batch.delete(&prefix, &key);
            }
            self.database.write_rows_if_full(&mut self.batch)?;
        }
        Ok(())
    }
}
