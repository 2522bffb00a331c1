//! What this node knows about damage to its data. docs/internals/store-repair.md describes how the
//! damage is repaired.
//!
//! The damage file exists only on a node that has had damage, or has removed a replica. It holds a
//! `DamageRecord` as JSON, followed by its CRC-32C in little-endian order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, from_value, json};

use super::cause::Cause;
use super::data_dir::DataDir;
use super::error::{EngineError, ErrorCode};
use super::groups::META_GROUP;
use super::os_error::{unless_missing, write_error};
use crate::sys;

pub(super) const DAMAGE_FILE: &str = "damage";

/// `DamageRecord` in ts/storage/damage-store.ts documents most fields. Maps are keyed by group.
#[derive(Clone, Default, PartialEq)]
pub struct DamageRecord {
    pub reason: Option<String>,
    pub is_read_only: bool,
    pub stopped: BTreeMap<u32, u64>,
    /// True while the store's files are being deleted. Startup then repeats the deletion.
    pub is_discarding: bool,
    pub missing: BTreeSet<u32>,
    /// The highest id of each group's removed replicas. It must outlast a damaged store.
    pub tombstones: BTreeMap<u32, u64>,
    pub conflicts: BTreeMap<u32, String>,
}

impl DamageRecord {
    /// Forgets the damage of a store that was replaced, or has turned out to be readable.
    pub fn clear_store_damage(&mut self) {
        self.reason = None;
        self.is_read_only = false;
        self.is_discarding = false;
        self.stopped.clear();
    }

    /// Records that no group has state, given the last index of each log. A shard with an empty log
    /// has never had any.
    pub fn add_missing(&mut self, logs: impl IntoIterator<Item = (u32, u64)>) {
        self.missing.insert(META_GROUP);
        let with_entries = logs.into_iter().filter(|(_, last_index)| *last_index > 0);
        self.missing.extend(with_entries.map(|(group, _)| group));
    }

    pub fn add_tombstone(&mut self, group: u32, replica_id: u64) {
        let highest = self.tombstones.entry(group).or_default();
        *highest = replica_id.max(*highest);
    }

    fn to_json(&self) -> Value {
        json!({
            "reason": self.reason, "isReadOnly": self.is_read_only, "stopped": self.stopped,
            "isDiscarding": self.is_discarding, "missing": self.missing,
            "tombstones": self.tombstones,
            "conflicts": self.conflicts,
        })
    }

    pub fn decode(bytes: &[u8]) -> Option<DamageRecord> {
        let (body, checksum) = bytes.split_last_chunk()?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
            return None;
        }
        let fields: Value = serde_json::from_slice(body).ok()?;
        let field = |name: &str| fields[name].clone();
        Some(DamageRecord {
            reason: from_value(field("reason")).ok()?,
            is_read_only: false, // RocksDB accepts writes again when it is reopened
            stopped: from_value(field("stopped")).ok()?,
            is_discarding: from_value(field("isDiscarding")).ok()?,
            missing: from_value(field("missing")).ok()?,
            tombstones: from_value(field("tombstones")).ok()?,
            conflicts: from_value(field("conflicts")).ok()?,
        })
    }
}

/// The record of an open engine. Locks are taken in the order of the fields.
pub(crate) struct DamageFile {
    dir: DataDir,
    /// The record as of the last `save` or `skip_save`.
    saved: Mutex<DamageRecord>,
    record: Mutex<DamageRecord>,
    /// The number of changes of `record`.
    version: AtomicU32,
}

impl DamageFile {
    pub fn load(dir: DataDir) -> Result<DamageFile, EngineError> {
        let path = dir.path().join(DAMAGE_FILE);
        let bytes = unless_missing(&path, sys::read_file(dir.fs(), &path))?;
        let record = bytes.map_or(Some(Default::default()), |bytes| {
            DamageRecord::decode(&bytes)
        });
        let record = record.ok_or_else(|| {
            let advice = "replace this node (eraft node replace), or restore a backup";
            let message = format!("{} is corrupt; {advice}", path.display());
            EngineError::new(ErrorCode::DataDamaged, message)
        })?;
        Ok(DamageFile {
            dir,
            saved: Mutex::new(record.clone()),
            record: Mutex::new(record),
            version: AtomicU32::new(0),
        })
    }

    /// For reading. Changes must go through `update`.
    pub fn record(&self) -> MutexGuard<'_, DamageRecord> {
        self.record.lock()
    }

    pub fn version(&self) -> u32 {
        self.version.load(Ordering::Acquire)
    }

    pub fn to_json(&self) -> String {
        self.record().to_json().to_string()
    }

    /// The change becomes durable with the next `save`.
    pub fn update(&self, change: impl FnOnce(&mut DamageRecord)) {
        let mut record = self.record();
        let before = record.clone();
        change(&mut record);
        if *record != before {
            self.version.fetch_add(1, Ordering::Release);
        }
    }

    /// If `error` shows that a file of the store is damaged, records that together with its
    /// `consequence`, and returns true.
    pub fn report(&self, error: &EngineError, consequence: impl FnOnce(&mut DamageRecord)) -> bool {
        let is_damage = error.cause == Some(Cause::StoreDamaged);
        if is_damage {
            self.update(|record| {
                record.reason.get_or_insert_with(|| error.message.clone());
                consequence(record);
            });
        }
        is_damage
    }

    pub fn is_store_damaged(&self) -> bool {
        self.record().reason.is_some()
    }

    pub fn is_apply_stopped(&self, group: u32) -> bool {
        let record = self.record();
        record.is_read_only || record.stopped.contains_key(&group)
    }

    /// Leaves the file as it is until the record changes again.
    pub fn skip_save(&self) {
        self.saved.lock().clone_from(&self.record());
    }

    /// Writes the file if the record has changed.
    pub fn save(&self) -> Result<(), EngineError> {
        let mut saved = self.saved.lock();
        let record = self.record().clone();
        if *saved != record {
            let mut bytes = record.to_json().to_string().into_bytes();
            bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
            let path = self.dir.path().join(DAMAGE_FILE);
            sys::write_file_durably(self.dir.fs(), &path, &bytes)
                .map_err(|error| write_error(&path, &error))?;
            *saved = record;
        }
        Ok(())
    }
}
