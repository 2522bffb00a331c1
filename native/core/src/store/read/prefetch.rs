//! Determines which rows a read or a log entry will need, and loads them into the block cache.
//! `engine/prefetch.rs` does that on many threads.
//!
//! Prefetching returns no data and reports no error, so it cannot change a result. It may be
//! incomplete: the rows that a script chooses, and the later pages of a collection, are read on
//! demand.

use std::sync::Arc;

use crate::command::{
    Action, Command, Condition, Operation, Returns, TxnStep, batches, parse_batch, parse_read,
};
use crate::record::{KIND_COMMANDS, RecordView};
use crate::store::db::database::Database;
use crate::store::db::keys::{
    PREFIX_BYTES, Prefix, data_prefix, is_data_key, page_key, page_prefix, timer_prefix,
};
use crate::store::db::value::StoredValue;
use crate::store::redis::payload::guess_keys;
use crate::store::shard::published::PublishedGroups;
use crate::store::txn::payload::requested_keys;
use crate::store::{ReadSnapshot, StoreError};

pub struct Prefetcher {
    database: Arc<Database>,
    published: Arc<PublishedGroups>,
}

/// One row to load. It keeps the database open.
pub struct RowLookup {
    database: Arc<Database>,
    row_key: Vec<u8>,
    /// True if a Redis command will read the row. Of a collection, the first page is loaded too.
    /// Its block holds the next few pages.
    includes_first_page: bool,
}

impl Prefetcher {
    pub(in crate::store) fn new(database: Arc<Database>, published: Arc<PublishedGroups>) -> Self {
        Prefetcher {
            database,
            published,
        }
    }

    /// Returns the rows of an encoded `ReadBatch`, or none if it is malformed.
    pub fn rows_of_read(&self, snapshot: &ReadSnapshot, batch: &[u8]) -> Vec<RowLookup> {
        let Ok(request) = parse_read(batch) else {
            return Vec::new();
        };
        let prefix = data_prefix(snapshot.descriptor().data_keyspace.id());
        let lookup = |key| self.lookup(&prefix, key, request.redis.is_some());
        request.keys().map(lookup).collect()
    }

    /// Appends the rows that executing `record` will read.
    pub fn add_rows_of_record(&self, record: RecordView<'_>, rows: &mut Vec<RowLookup>) {
        let header = record.header();
        let descriptor = self.published.descriptor(header.group);
        let Some(descriptor) = descriptor.filter(|_| header.kind == KIND_COMMANDS) else {
            return;
        };
        let keyspace = descriptor.data_keyspace.id();
        let batches = batches(record.payload()).map_while(|bytes| parse_batch(bytes.ok()?.0).ok());
        let reading_batches = batches.filter(|batch| !batch.has_implied_results);
        for command in reading_batches.flat_map(|batch| batch.commands()) {
            let is_redis = matches!(command.action, Action::Redis(_) | Action::Uses { .. });
            let mut add = |prefix: Prefix, key: &[u8]| {
                if descriptor.key_range.contains(key) {
                    rows.push(self.lookup(&prefix, key, is_redis));
                }
            };
            if reads_key(&command) {
                add(data_prefix(keyspace), command.key);
            }
            match command.action {
                Action::Lock(..) | Action::Expire => add(timer_prefix(keyspace), command.key),
                Action::TxnStep(TxnStep::Prepare { requests, .. }) => {
                    requested_keys(requests).for_each(|key| add(data_prefix(keyspace), key))
                }
                Action::Redis(request) if command.sub_command_count == 0 => guess_keys(&request)
                    .filter(|key| key != command.key)
                    .for_each(|key| add(data_prefix(keyspace), &key)),
                _ => {}
            }
        }
    }

    fn lookup(&self, prefix: &[u8], key: &[u8], includes_first_page: bool) -> RowLookup {
        RowLookup {
            database: self.database.clone(),
            row_key: [prefix, key].concat(),
            includes_first_page,
        }
    }
}

fn reads_key(command: &Command<'_>) -> bool {
    let is_read = match command.action {
        Action::Operation(Operation::Delete, returns) => returns != Returns::Default,
        Action::Operation(operation, returns) => {
            !operation.is_blind() || returns == Returns::Previous
        }
        Action::Condition(condition) => !matches!(condition, Condition::CountIs { .. }),
        Action::Touch { .. }
        | Action::Expire
        | Action::Lock(..)
        | Action::Redis(_)
        | Action::Uses { .. }
        | Action::Unchanged { .. }
        | Action::Journal { .. }
        | Action::ReclaimPages { .. } => true,
        _ => false,
    };
    is_read && !command.key.is_empty()
}

impl RowLookup {
    /// Returns the size of the row, or `None` if it is not in memory.
    pub fn find_cached(&self) -> Option<usize> {
        match self.read(&self.database.cache_only_options) {
            Err(StoreError::Busy) => None,
            bytes => Some(bytes.unwrap_or(0)),
        }
    }

    /// Reads the row into the block cache, and returns its size.
    pub fn load(&self) -> usize {
        self.read(&self.database.disk_options).unwrap_or(0)
    }

    fn read(&self, options: &rocksdb::ReadOptions) -> Result<usize, StoreError> {
        let Some(row) = self.database.get_state_row(&self.row_key, options)? else {
            return Ok(0);
        };
        let (prefix, key) = self.row_key.split_at(PREFIX_BYTES);
        let is_value = is_data_key(&self.row_key);
        if !(self.includes_first_page && is_value && StoredValue::parse(&row)?.is_collection()) {
            return Ok(row.len());
        }
        let keyspace = u32::from_be_bytes(*prefix.first_chunk().expect("a prefix has a keyspace"));
        let page_row_key = [&page_prefix(keyspace), &page_key(key, 0)[..]].concat();
        let page = self.database.get_state_row(&page_row_key, options)?;
        Ok(row.len() + page.map_or(0, |page| page.len()))
    }
}
