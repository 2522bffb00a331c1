//! Holds the engine's store, which is replaced by an empty one after its files were damaged.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{RwLock, RwLockReadGuard};

use super::damage::{DamageFile, DamageRecord};
use super::error::EngineError;
use super::os_error::store_open_error;
use crate::store::{MemoryDisk, Store, StoreError, StoreOptions};

pub(crate) struct StoreSlot {
    store: RwLock<Store>,
    pub files: StoreFiles,
    pub damage: Arc<DamageFile>,
}

impl StoreSlot {
    pub fn new(store: Store, files: StoreFiles, damage: DamageFile) -> Self {
        Self {
            store: RwLock::new(store),
            files,
            damage: Arc::new(damage),
        }
    }

    /// Calls may be nested, because no thread ever waits for the write lock.
    pub fn get(&self) -> RwLockReadGuard<'_, Store> {
        self.store.read()
    }

    /// Exchanges the store with `other`. Returns false if a thread is using it at the moment.
    pub fn try_swap(&self, other: &mut Store) -> bool {
        let Some(mut store) = self.store.try_write() else {
            return false;
        };
        std::mem::swap(&mut *store, other);
        true
    }
}

/// Where a store is, and how to open it.
pub(crate) struct StoreFiles {
    pub path: PathBuf,
    /// Identifies the store's owner, so that a store from another data directory is rejected.
    pub owner: Vec<u8>,
    pub options: StoreOptions,
}

impl StoreFiles {
    pub fn open(&self, adjust: impl FnOnce(&mut StoreOptions)) -> Result<Store, StoreError> {
        let mut options = self.options.clone();
        adjust(&mut options);
        Store::open(&self.path, &self.owner, options)
    }

    /// Opens an empty store in memory, which stands in while the files cannot be used.
    pub fn open_placeholder(&self) -> Result<Store, StoreError> {
        let options = StoreOptions {
            memory_disk: Some(MemoryDisk::new()?),
            // The seed determines the tokens by which clients check whether a key has changed. A
            // read that was queued before the swap must not get one that the old store has issued.
            random_seed: !self.options.random_seed,
            ..self.options.clone()
        };
        Store::open(Path::new("placeholder"), &self.owner, options)
    }

    /// Opens the store at startup, and brings the record of its damage up to date.
    pub fn recover(&self, damage: &DamageFile) -> Result<Store, EngineError> {
        let store = self.open_and_verify(damage);
        let store = store.map_err(|error| store_open_error(&self.path, error))?;
        damage.update(|record| {
            store.mark_discarded(&record.missing);
            record.missing.retain(|group| store.is_discarded(*group));
            // `stopped` lists the groups that met a damaged row and apply no more entries, each
            // with the last index whose effects a client may have seen. If the restart has put a
            // group behind that index, it leaves the list and tries to apply its entries again.
            let stopped = &mut record.stopped;
            stopped.retain(|group, index| store.applied(*group).index >= *index);
        });
        damage.save()?;
        Ok(store)
    }

    /// Opens the store, after completing an interrupted discard. A store that is still damaged is
    /// opened without compactions, because a compaction that meets the damage makes RocksDB
    /// read-only. For any other store, the recorded damage is cleared.
    fn open_and_verify(&self, damage: &DamageFile) -> Result<Store, StoreError> {
        if damage.record().is_discarding {
            Store::destroy(&self.path, &self.options)?;
        } else if damage.is_store_damaged() {
            let store = self.open(|options| options.compacts = false)?;
            // The fault may have been transient, or the operator may have put a good file back.
            if !store.is_readable() {
                return Ok(store);
            }
        }
        damage.update(DamageRecord::clear_store_damage);
        self.open(|_| ())
    }
}
