//! The idempotency table: the results of recent transactions that had an idempotency key, from
//! which their repeats are answered. Only the meta group receives such transactions (see
//! `ts/server/http/idempotent-writer.ts`).
//!
//! The table is in the group's own rows, so snapshots contain it, a split does not move it, and no
//! command on client keys sees it. An *id* is the hash of a user followed by the hash of an
//! idempotency key.
//!
//! ```text
//! row key                value (integers are u64 LE)
//! "ie" id                | revision | request hash | results, as a session stores them |
//! "iq" position u64 BE   | expiry time | size of the entry | id |
//! "iu" user hash         | size of the user's entries |
//! "idempotency"          | size of the table | first position | next position |
//! ```
//!
//! The "iq" rows are a queue of the entries, oldest first. Each transaction deletes some expired
//! entries from its front, so the table needs no timers and no range scans.
//!
//! SAFETY: a transaction is executed at most once per id, for the retention time.
//! Claim:   each repeat of a transaction that took effect finds its entry, until that expires.
//! Why:     the lookup, the execution and the insertion are one step of the group's log. An entry
//!          is deleted only after its expiry time; a full table refuses new ids instead.
//! Assumes: TTL time does not outrun real time (`expiry/clock.rs`). Every replica does the same
//!          reads and builds the same results, whether or not a client waits for them.
//! Tested:  test/sim/scenarios/shards/idempotency.test.ts

use super::sessions::decode_stored_results;
use super::staged_data::StagedData;
use crate::bytes::u64_at;
use crate::command::{HASH_BYTES, Idempotency};
use crate::store::StoreError;
use crate::store::db::database::Database;
use crate::store::db::keys::{IDEMPOTENCY_TOTALS_KEY, RowRange, group_prefix};

const ENTRY_TAG: &[u8] = b"ie";
const QUEUE_TAG: &[u8] = b"iq";
const USER_TAG: &[u8] = b"iu";
const ID_BYTES: usize = 2 * HASH_BYTES;
/// Where an "ie" row has its results.
const RESULTS_OFFSET: usize = 8 + HASH_BYTES;

/// The size of an entry without its results. It also bounds the number of entries.
const ENTRY_OVERHEAD_BYTES: u64 = 128;
/// The most bytes of failed conditions' values in an entry, so that they cannot fill the table.
pub(super) const ENTRY_VALUES_BYTES_MAX: usize = 128;
/// The most expired entries that one transaction deletes.
const DELETIONS_MAX: usize = 32;
/// What the cost budget is charged for reading a row, in addition to its length.
const ROW_COST: usize = 1024;

/// The size of a group's table, and the bounds of its queue.
#[derive(Clone, Copy, Default)]
pub(in crate::store) struct IdempotencyTotals {
    pub bytes: u64,
    pub first_position: u64,
    pub next_position: u64,
}

impl IdempotencyTotals {
    pub fn load(database: &Database, keyspace: u32) -> Result<IdempotencyTotals, StoreError> {
        let row = database.row(&group_prefix(keyspace), IDEMPOTENCY_TOTALS_KEY)?;
        IdempotencyTotals::from_row(row.as_deref())
    }

    pub fn from_row(row: Option<&[u8]>) -> Result<IdempotencyTotals, StoreError> {
        let Some(row) = row else {
            return Ok(IdempotencyTotals::default());
        };
        if !is_valid_idempotency_row(IDEMPOTENCY_TOTALS_KEY, row) {
            return Err(damaged());
        }
        Ok(IdempotencyTotals {
            bytes: u64_at(row, 0),
            first_position: u64_at(row, 8),
            next_position: u64_at(row, 16),
        })
    }
}

/// A row of the queue.
pub(in crate::store) struct QueuedEntry<'r> {
    pub expires_at: u64,
    size: u64,
    id: &'r [u8],
}

impl<'r> QueuedEntry<'r> {
    pub fn parse(row: &'r [u8]) -> Result<QueuedEntry<'r>, StoreError> {
        let id = row.get(16..).filter(|id| id.len() == ID_BYTES);
        Ok(QueuedEntry {
            id: id.ok_or_else(damaged)?,
            expires_at: u64_at(row, 0),
            size: u64_at(row, 8),
        })
    }

    pub fn encode(&self) -> Vec<u8> {
        let numbers = [self.expires_at, self.size].map(u64::to_le_bytes);
        [numbers.as_flattened(), self.id].concat()
    }
}

/// The decision on a transaction that has an idempotency key.
pub(super) enum Lookup {
    /// Execute it, and then call `insert`.
    New,
    /// It was executed at `revision`. `results` is the output of `encode_stored_results`.
    Repeat { revision: u64, results: Vec<u8> },
    /// The id belongs to a different request.
    Reused,
    /// The user's share of the table is used up.
    Full,
    /// The record has used up its cost budget, or more expired entries must be deleted first.
    RetryLater,
}

pub(super) struct IdempotencyTable<'a> {
    pub data: StagedData<'a>,
    pub totals: &'a mut IdempotencyTotals,
}

impl IdempotencyTable<'_> {
    pub fn look_up(&mut self, request: &Idempotency<'_>) -> Result<Lookup, StoreError> {
        self.data.budget.begin_command();
        if self.data.budget.rejection().is_some() {
            return Ok(Lookup::RetryLater);
        }
        let mut deletions = 0;
        while deletions < DELETIONS_MAX && self.delete_oldest_if_expired()? {
            deletions += 1;
        }
        if let Some(mut entry) = self.read(&entry_key(request.id))? {
            let revision = u64_at(&entry, 0);
            let results = entry.split_off(RESULTS_OFFSET);
            return Ok(match entry[8..] == *request.request_hash {
                true => Lookup::Repeat { revision, results },
                false => Lookup::Reused,
            });
        }
        // A user may hold as much as is still free. So one user fills at most half of the table,
        // and each further user at most half of the rest.
        let free_bytes = request.table_bytes_max.saturating_sub(self.totals.bytes);
        Ok(match self.user_bytes(request.id)? < free_bytes {
            true => Lookup::New,
            false if deletions == DELETIONS_MAX => Lookup::RetryLater,
            false => Lookup::Full,
        })
    }

    pub fn insert(
        &mut self,
        request: &Idempotency<'_>,
        revision: u64,
        results: &[u8],
    ) -> Result<(), StoreError> {
        let size = ENTRY_OVERHEAD_BYTES + results.len() as u64;
        self.data.budget.charge(HASH_BYTES + results.len());
        let entry = [&revision.to_le_bytes()[..], request.request_hash, results];
        let queued = QueuedEntry {
            expires_at: self.data.clock.ttl_time() + request.retention_ms,
            size,
            id: request.id,
        };
        let rows = &mut *self.data.group_rows;
        rows.put_row(&entry_key(request.id), entry);
        rows.put_row(&queue_key(self.totals.next_position), [&queued.encode()]);
        self.totals.next_position += 1;
        self.adjust_usage(request.id, |bytes| bytes.saturating_add(size))
    }

    fn delete_oldest_if_expired(&mut self) -> Result<bool, StoreError> {
        if self.totals.first_position == self.totals.next_position {
            return Ok(false);
        }
        let key = queue_key(self.totals.first_position);
        let row = self.read(&key)?.ok_or_else(damaged)?;
        let queued = QueuedEntry::parse(&row)?;
        if queued.expires_at > self.data.clock.ttl_time() {
            return Ok(false);
        }
        self.data.group_rows.delete_row(&key);
        self.data.group_rows.delete_row(&entry_key(queued.id));
        self.totals.first_position += 1;
        self.adjust_usage(queued.id, |bytes| bytes.saturating_sub(queued.size))?;
        Ok(true)
    }

    /// Applies `adjust` to the bytes of the user and of the table, and stores the totals.
    fn adjust_usage(&mut self, id: &[u8], adjust: impl Fn(u64) -> u64) -> Result<(), StoreError> {
        let user_bytes = adjust(self.user_bytes(id)?);
        let rows = &mut *self.data.group_rows;
        match user_bytes {
            0 => rows.delete_row(&user_key(id)),
            bytes => rows.put_row(&user_key(id), [&bytes.to_le_bytes()]),
        }
        let totals = &mut *self.totals;
        totals.bytes = adjust(totals.bytes);
        let row = [totals.bytes, totals.first_position, totals.next_position].map(u64::to_le_bytes);
        rows.put_row(IDEMPOTENCY_TOTALS_KEY, [row.as_flattened()]);
        Ok(())
    }

    fn user_bytes(&mut self, id: &[u8]) -> Result<u64, StoreError> {
        Ok(self.read(&user_key(id))?.map_or(0, |row| u64_at(&row, 0)))
    }

    fn read(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let row = self.data.group_row(key)?;
        self.data
            .budget
            .charge(ROW_COST + row.as_ref().map_or(0, Vec::len));
        match row {
            Some(row) if !is_valid_idempotency_row(key, &row) => Err(damaged()),
            row => Ok(row),
        }
    }
}

/// `key` follows the group's prefix.
pub(in crate::store) fn is_valid_idempotency_row(key: &[u8], bytes: &[u8]) -> bool {
    let are_results = |results| decode_stored_results(results).is_ok();
    match key.split_at_checked(ENTRY_TAG.len()) {
        Some((ENTRY_TAG, id)) => {
            id.len() == ID_BYTES && bytes.get(RESULTS_OFFSET..).is_some_and(are_results)
        }
        Some((QUEUE_TAG, position)) => position.len() == 8 && QueuedEntry::parse(bytes).is_ok(),
        Some((USER_TAG, user)) => user.len() == HASH_BYTES && bytes.len() == 8,
        _ => key == IDEMPOTENCY_TOTALS_KEY && bytes.len() == 24,
    }
}

pub(in crate::store) fn queue_row_range_from(group_keyspace: u32, first_position: u64) -> RowRange {
    let row_key = |position| [&group_prefix(group_keyspace)[..], &queue_key(position)].concat();
    (row_key(first_position), row_key(u64::MAX))
}

/// Returns the range of the rows with the users' sizes.
pub(in crate::store) fn user_row_range(group_keyspace: u32) -> RowRange {
    let row_key = |hash: &[u8]| [&group_prefix(group_keyspace)[..], USER_TAG, hash].concat();
    (row_key(&[]), row_key(&[u8::MAX; HASH_BYTES + 1]))
}

/// Returns the keys of the entry and of the user to which a row of the queue refers.
pub(in crate::store) fn queued_row_keys(row: &[u8]) -> Result<[Vec<u8>; 2], StoreError> {
    let id = QueuedEntry::parse(row)?.id;
    Ok([entry_key(id), user_key(id)])
}

fn entry_key(id: &[u8]) -> Vec<u8> {
    [ENTRY_TAG, id].concat()
}

fn queue_key(position: u64) -> Vec<u8> {
    [QUEUE_TAG, &position.to_be_bytes()].concat()
}

fn user_key(id: &[u8]) -> Vec<u8> {
    [USER_TAG, &id[..HASH_BYTES]].concat()
}

fn damaged() -> StoreError {
    StoreError::corrupted("a row of the idempotency table is missing or malformed")
}
