//! Exports one group's part of an incremental backup. The pages of the change log are copied
//! without being parsed, so the cost depends only on the bytes that were written.

use std::collections::VecDeque;

use super::rows::{BackupPosition, Predecessor, row_key, row_type};
use crate::store::apply::idempotency::{
    IdempotencyTotals, queue_row_range_from, queued_row_keys, user_row_range,
};
use crate::store::db::keys::{
    IDEMPOTENCY_TOTALS_KEY, KEYSPACE_ID_BYTES, KIND_GROUP, RowRange, USERS_KEY,
    change_log_page_key, group_prefix, successor,
};
use crate::store::db::value::StoredValue;
use crate::store::watch::change_log::{ChangeLogHead, STORED_PAGE_BYTES, parse_page};
use crate::store::{ReadSnapshot, StoreError};

/// A group's state at a restore point, as far as the backup schedule needs to know it.
pub struct BackupProbe {
    pub position: BackupPosition,
    /// Zero if the group has no user accounts.
    pub users_revision: u64,
    /// True if an incremental backup can continue from `position`.
    pub is_recording: bool,
    /// True if there are committed writes to locked keys, which `position` does not count yet.
    pub has_pending_rows: bool,
}

pub fn probe_for_backup(snapshot: &ReadSnapshot) -> Result<BackupProbe, StoreError> {
    let head = ChangeLogHead::read(snapshot)?;
    let totals = snapshot.group_row(IDEMPOTENCY_TOTALS_KEY)?;
    let users = snapshot.group_row(USERS_KEY)?;
    let users = users.as_deref().map(StoredValue::parse).transpose()?;
    Ok(BackupProbe {
        position: BackupPosition {
            index: snapshot.applied().index,
            change_log: head.end,
            idempotency_queue: IdempotencyTotals::from_row(totals.as_deref())?.next_position,
        },
        users_revision: users.map_or(0, |users| users.revision),
        is_recording: head.is_recording() || snapshot.descriptor().key_range.system,
        has_pending_rows: snapshot.pending_rows_from(Vec::new()).next().is_some(),
    })
}

/// Rows that remain to be exported.
enum Source {
    Predecessor(Predecessor),
    ChangeLog {
        from: u64,
        end: u64,
    },
    /// The committed writes to locked keys, from this RocksDB key on.
    PendingRows(Vec<u8>),
    GroupRows(RowRange),
    /// The idempotency entries to which these rows of the queue refer.
    QueuedEntries(RowRange),
}

/// Takes a row's type, store key and value. Returns true to pause.
type Emit<'e> = &'e mut dyn FnMut(u8, &[u8], &[u8]) -> bool;

/// The counterpart of `Export` for an incremental backup.
pub struct IncrementExport {
    snapshot: ReadSnapshot,
    sources: VecDeque<Source>,
    row_count: u64,
}

impl IncrementExport {
    /// Fails with `HistoryLost` if the change log does not reach back to `since`.
    pub fn new(snapshot: ReadSnapshot, since: Predecessor) -> Result<IncrementExport, StoreError> {
        let ChangeLogHead { floor, end, .. } = ChangeLogHead::read(&snapshot)?;
        let from = since.position.change_log;
        if from < floor || from > end || since.position.index > snapshot.applied().index {
            return Err(StoreError::HistoryLost);
        }
        let keyspace = snapshot.descriptor().group_keyspace.id();
        let single_row = |suffix: &[u8]| {
            let key = [&group_prefix(keyspace), suffix].concat();
            Source::GroupRows((key.clone(), successor(&key)))
        };
        let queue = queue_row_range_from(keyspace, since.position.idempotency_queue);
        let sources = VecDeque::from([
            Source::Predecessor(since),
            Source::ChangeLog { from, end },
            Source::PendingRows(Vec::new()),
            single_row(USERS_KEY),
            // The totals come first, because replaying them deletes the expired entries.
            single_row(IDEMPOTENCY_TOTALS_KEY),
            Source::GroupRows(queue.clone()),
            Source::QueuedEntries(queue),
            Source::GroupRows(user_row_range(keyspace)),
        ]);
        Ok(IncrementExport {
            snapshot,
            sources,
            row_count: 0,
        })
    }

    /// Passes the next rows to `visit`, until it returns true to pause. Returns true once all rows
    /// have been visited.
    pub fn visit_rows(
        &mut self,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<bool, StoreError> {
        let mut is_paused = false;
        while !is_paused && let Some(source) = self.sources.pop_front() {
            let rest = export_source(&self.snapshot, source, &mut |row_type, key, value| {
                is_paused = visit(&row_key(self.row_count, row_type, key), value);
                self.row_count += 1;
                is_paused
            })?;
            if let Some(rest) = rest {
                self.sources.push_front(rest);
            }
        }
        Ok(!is_paused)
    }
}

/// Emits rows until `emit` pauses, and returns what is left of `source`.
fn export_source(
    snapshot: &ReadSnapshot,
    source: Source,
    emit: Emit<'_>,
) -> Result<Option<Source>, StoreError> {
    Ok(match source {
        Source::Predecessor(since) => {
            emit(row_type::PREDECESSOR, &[], &since.encode());
            None
        }
        Source::ChangeLog { from, end } => export_change_log(snapshot, from, end, emit)?,
        // `find` emits rows up to the one at which `emit` pauses.
        Source::PendingRows(from) => snapshot
            .pending_rows_from(from)
            .find(|(key, row)| match row {
                Some(row) => emit(row_type::PUT, &key[KEYSPACE_ID_BYTES..], row),
                None => emit(row_type::DELETE, &key[KEYSPACE_ID_BYTES..], &[]),
            })
            .map(|(key, _)| Source::PendingRows(successor(key))),
        Source::GroupRows(range) => {
            let rest = snapshot.visit_rows(range, |key, row| {
                Ok(emit(row_type::PUT, &key[KEYSPACE_ID_BYTES..], row))
            })?;
            rest.map(Source::GroupRows)
        }
        Source::QueuedEntries(range) => {
            let rest = snapshot.visit_rows(range, |_, item| {
                let [key, _] = queued_row_keys(item)?;
                let entry = snapshot.group_row(&key)?;
                let entry = entry
                    .ok_or_else(|| StoreError::corrupted("an idempotency entry is missing"))?;
                let store_key = [&[KIND_GROUP], &key[..]].concat();
                Ok(emit(row_type::PUT, &store_key, &entry))
            })?;
            rest.map(Source::QueuedEntries)
        }
    })
}

fn export_change_log(
    snapshot: &ReadSnapshot,
    mut from: u64,
    end: u64,
    emit: Emit<'_>,
) -> Result<Option<Source>, StoreError> {
    if from == end {
        return Ok(None);
    }
    let prefix = group_prefix(snapshot.descriptor().group_keyspace.id());
    let page_key = |number| [&prefix[..], &change_log_page_key(number)].concat();
    let pages = (
        page_key(from / STORED_PAGE_BYTES),
        page_key(end.div_ceil(STORED_PAGE_BYTES)),
    );
    let rest = snapshot.visit_rows(pages, |key, row| {
        let number = from / STORED_PAGE_BYTES;
        // Another key means that the expected page is missing, which `parse_page` reports.
        let row = key.ends_with(&change_log_page_key(number)).then_some(row);
        let bytes = &parse_page(number, row, end)?.1[(from % STORED_PAGE_BYTES) as usize..];
        from += bytes.len() as u64;
        Ok(emit(row_type::CHANGES, &[], bytes))
    })?;
    if rest.is_none() && from < end {
        return Err(StoreError::corrupted(
            "the last page of the change log is missing",
        ));
    }
    Ok(Some(Source::ChangeLog { from, end }))
}
