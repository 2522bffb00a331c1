//! The absent keys that Redis clients have watched. An absent key has no revision that could show
//! that it was created and deleted again, so WATCH registers it here, and creating it ends the
//! registration. Beyond `KEYS_MAX`, the least recently watched key is evicted.
//!
//! ```text
//! suffix              value
//! "a" id u128 BE      | revision of the first WATCH u64 | revision of the latest WATCH u64 |
//! ```
//!
//! SAFETY: WATCH notices a key that was created and deleted again.
//! Claim:   if `since` returns the same revision to two commands, no command between them has
//!          created the key.
//! Why:     `on_writes` sees the writes of every command, including those that resolve a cross-shard
//!          transaction. A later registration has a higher revision. An eviction or a split only
//!          loses registrations, and an absent key without one counts as changed.
//! Assumes: a new shard continues the revisions of its parent.
//! Tested:  test/integration/redis/watch.test.ts; test/simulation/redis-workload.ts

use std::collections::{BTreeMap, BTreeSet};

use sha2::{Digest, Sha256};

use crate::bytes::u64_at;
use crate::store::StoreError;
use crate::store::apply::overlay::{Overlay, Value};
use crate::store::db::database::Database;
use crate::store::db::keys::{PREFIX_BYTES, tagged_row_range};

const ROW_TAG: u8 = b'a';
/// About twice as many keys as one transaction can watch.
const KEYS_MAX: usize = 32_768;
const DIGEST_BITS: u32 = 96;
const DIGEST_MASK: KeyId = (1 << DIGEST_BITS) - 1;

/// A key's CRC-32C, followed by 96 bits of its SHA-256. The first part rules out most written keys
/// cheaply, and the second keeps a user from making up a key that stands for another user's.
type KeyId = u128;

fn id_prefix(key: &[u8]) -> KeyId {
    KeyId::from(crc32c::crc32c(key)) << DIGEST_BITS
}

fn id_of(key: &[u8]) -> KeyId {
    let digest = Sha256::digest(key)[..16].try_into().expect("16 bytes");
    id_prefix(key) | KeyId::from_be_bytes(digest) & DIGEST_MASK
}

#[derive(Clone, Copy)]
struct Registration {
    since: u64,
    last_watched: u64,
}

/// A copy of the rows in memory, so that a write needs no read.
#[derive(Default)]
pub(in crate::store) struct AbsentKeys {
    by_id: BTreeMap<KeyId, Registration>,
    by_last_watched: BTreeSet<(u64, KeyId)>,
    /// The values that were replaced since `begin`.
    undo_log: Vec<(KeyId, Option<Registration>)>,
}

impl AbsentKeys {
    pub fn load(database: &Database, keyspace: u32) -> Result<AbsentKeys, StoreError> {
        let mut rows = database.rows(tagged_row_range(keyspace, ROW_TAG));
        let mut table = AbsentKeys::default();
        while let Some((key, value)) = rows.next_row()? {
            let (id, registration) = decode_row(&key[PREFIX_BYTES..], value)
                .ok_or_else(|| StoreError::corrupted("the row of a watched key is malformed"))?;
            table.replace(id, Some(registration));
        }
        Ok(table)
    }

    pub fn begin(&mut self) {
        self.undo_log = Vec::new();
    }

    /// Reverts all changes since `begin`. The caller reverts the rows.
    pub fn undo(&mut self) {
        while let Some((id, old)) = self.undo_log.pop() {
            self.replace(id, old);
        }
    }

    /// Returns the revision since which `key` is known to have been absent.
    pub fn since(&self, key: &[u8]) -> Option<u64> {
        let prefix = id_prefix(key);
        // Returns before computing the SHA-256 if no registered key has this CRC.
        self.by_id.range(prefix..=prefix | DIGEST_MASK).next()?;
        Some(self.by_id.get(&id_of(key))?.since)
    }

    pub fn register(&mut self, rows: &mut Overlay, key: &[u8], revision: u64) {
        let id = id_of(key);
        let registration = Registration {
            since: self.by_id.get(&id).map_or(revision, |old| old.since),
            last_watched: revision,
        };
        self.write(rows, id, Some(registration));
        if self.by_id.len() > KEYS_MAX
            && let Some(&(_, oldest)) = self.by_last_watched.first()
        {
            self.write(rows, oldest, None);
        }
    }

    /// Ends the registrations of the keys that `data` has put from `first_write` on.
    #[inline]
    pub fn on_writes(&mut self, rows: &mut Overlay, data: &Overlay, first_write: usize) {
        if self.by_id.is_empty() {
            return;
        }
        for write in &data.writes()[first_write..] {
            if !matches!(write.value, Value::Absent) && self.since(data.key(write)).is_some() {
                self.write(rows, id_of(data.key(write)), None);
            }
        }
    }

    fn write(&mut self, rows: &mut Overlay, id: KeyId, new: Option<Registration>) {
        let suffix = [&[ROW_TAG][..], &id.to_be_bytes()].concat();
        match new.map(|new| [new.since, new.last_watched].map(u64::to_le_bytes)) {
            Some(row) => rows.put_row(&suffix, [row.as_flattened()]),
            None => rows.delete_row(&suffix),
        }
        let old = self.replace(id, new);
        self.undo_log.push((id, old));
    }

    fn replace(&mut self, id: KeyId, new: Option<Registration>) -> Option<Registration> {
        let old = self.by_id.remove(&id);
        if let Some(old) = old {
            self.by_last_watched.remove(&(old.last_watched, id));
        }
        if let Some(new) = new {
            self.by_id.insert(id, new);
            self.by_last_watched.insert((new.last_watched, id));
        }
        old
    }
}

fn decode_row(suffix: &[u8], value: &[u8]) -> Option<(KeyId, Registration)> {
    let id = KeyId::from_be_bytes(suffix.strip_prefix(&[ROW_TAG])?.try_into().ok()?);
    let registration = (value.len() == 16).then(|| Registration {
        since: u64_at(value, 0),
        last_watched: u64_at(value, 8),
    })?;
    Some((id, registration))
}

pub(in crate::store) fn is_valid_absent_key_row(suffix: &[u8], value: &[u8]) -> bool {
    decode_row(suffix, value).is_some()
}
