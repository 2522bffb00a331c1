//! Selects the rows of a backup that belong to one key range.

use super::rows::{IncrementReader, Operation, row_key, row_type};
use crate::store::db::keys::{
    KIND_DATA, KIND_GROUP, KIND_PAGE, KIND_TIMER, USERS_KEY, split_page_key,
};
use crate::store::db::value::StoredValue;
use crate::store::watch::change::Change;
use crate::store::{KeyRange, is_valid_row};

/// Takes the client's key to which a selected row belongs, if any, and then the row.
type Emit<'e> = &'e mut dyn FnMut(Option<&[u8]>, &[u8], &[u8]);

/// Filters the rows of one snapshot of a full or an incremental backup. A group's internal rows are
/// dropped, and the user accounts are returned separately.
pub struct RowFilter {
    range: KeyRange,
    /// `None` for a full backup.
    increment: Option<IncrementReader>,
    row_count: u64,
    /// The position of the next selected change, which must follow the last one without a hole.
    change_position: u64,
    /// The encoded user accounts, once their row has been seen.
    pub users: Option<Vec<u8>>,
}

impl RowFilter {
    pub fn new(range: KeyRange, is_incremental: bool) -> RowFilter {
        RowFilter {
            range,
            increment: is_incremental.then(IncrementReader::default),
            row_count: 0,
            change_position: 0,
            users: None,
        }
    }

    /// Passes what remains of the next row to `emit`. Returns false if the row is malformed.
    pub fn add_row(&mut self, key: &[u8], value: &[u8], emit: Emit<'_>) -> bool {
        // The reader is taken out during the call, because its callback borrows `self`.
        let Some(mut reader) = self.increment.take() else {
            let is_valid = is_valid_row(key, value);
            if is_valid && let Some(client_key) = self.select(key, value) {
                emit(Some(&client_key), key, value);
            }
            return is_valid;
        };
        let read = reader.read(key, value, &mut |operation| self.add(operation, emit));
        // The first row names the predecessor, and is always kept.
        if self.row_count == 0
            && let Some(since) = reader.finish()
        {
            self.change_position = since.position.change_log;
            emit(None, &self.next_key(row_type::PREDECESSOR, &[]), value);
        }
        self.increment = Some(reader);
        read.is_some()
    }

    /// Returns false if the rows so far end in the middle of a change.
    pub fn is_complete(&self) -> bool {
        let reader = self.increment.as_ref();
        reader.is_none_or(|reader| reader.finish().is_some())
    }

    fn add(&mut self, operation: Operation<'_>, emit: Emit<'_>) {
        let (client_key, change) = match operation {
            Operation::Change(change) => (Some(change.key.to_vec()), change),
            Operation::PageEdit(edit) => {
                (collection_of(edit.page_key), Change::from_page_edit(edit))
            }
            Operation::Row(key, row) => {
                let value = row.unwrap_or_default();
                let row_type = row.map_or(row_type::DELETE, |_| row_type::PUT);
                if let Some(client_key) = self.select(key, value) {
                    emit(Some(&client_key), &self.next_key(row_type, key), value);
                }
                return;
            }
        };
        if let Some(client_key) = client_key.filter(|key| self.range.contains(key)) {
            let mut encoded = Vec::with_capacity(change.encoded_len());
            change.encode(self.change_position, &mut encoded);
            self.change_position += encoded.len() as u64;
            let key = self.next_key(row_type::CHANGES, &[]);
            emit(Some(&client_key), &key, &encoded);
        }
    }

    /// Returns the client's key to which a row of the store belongs, if it is in the range. Saves
    /// the row of the user accounts in `users`.
    fn select(&mut self, store_key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        let client_key = match store_key {
            [KIND_DATA | KIND_TIMER, key @ ..] => key.to_vec(),
            [KIND_PAGE, page_key @ ..] => collection_of(page_key)?,
            [KIND_GROUP, suffix @ ..] if suffix == USERS_KEY => {
                self.users = Some(StoredValue::parse(value).ok()?.bytes.to_vec());
                return None;
            }
            _ => return None,
        };
        self.range.contains(&client_key).then_some(client_key)
    }

    fn next_key(&mut self, row_type: u8, store_key: &[u8]) -> Vec<u8> {
        self.row_count += 1;
        row_key(self.row_count - 1, row_type, store_key)
    }
}

fn collection_of(page_key: &[u8]) -> Option<Vec<u8>> {
    split_page_key(page_key).map(|(key, _)| key)
}
