//! The users file: the latest user table that this node has loaded. Its space is allocated once and
//! then overwritten, so a revocation becomes durable even if the log and the store accept nothing.
//!
//! ```text
//! 0        4        8          16
//! | crc32c | length | revision | table … |
//! ```
//! Little-endian; the checksum covers the directory id and the rest of the record. The file has two
//! *slots*, each with a copy of the record. They are written and synced in turn, so a crash leaves
//! one copy intact.

use std::io::{self, IoSlice};

use parking_lot::Mutex;

use super::data_dir::DataDir;
use super::error::EngineError;
use super::os_error::unless_missing;
use crate::bytes::{put_u32, put_u64, u32_at, u64_at};
use crate::command::limits::VALUE_BYTES_MAX;
use crate::sys::{self, OpenMode};

pub(super) const USERS_FILE: &str = "users";
const HEADER_BYTES: usize = 16;
const SLOT_BYTES: usize = (HEADER_BYTES + VALUE_BYTES_MAX).next_multiple_of(sys::DIRECT_ALIGN);

/// A user table, which is opaque to the engine.
#[derive(Clone, Default)]
pub struct SavedUsers {
    pub revision: u64,
    pub table: Vec<u8>,
}

fn checksum(directory_id: u64, record: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&directory_id.to_le_bytes()), &record[4..])
}

impl SavedUsers {
    pub fn encode(&self, directory_id: u64) -> Vec<u8> {
        let mut record = [&[0; HEADER_BYTES][..], &self.table].concat();
        put_u32(&mut record, 4, self.table.len() as u32);
        put_u64(&mut record, 8, self.revision);
        let checksum = checksum(directory_id, &record);
        put_u32(&mut record, 0, checksum);
        record
    }

    pub fn decode(slot: &[u8], directory_id: u64) -> Option<SavedUsers> {
        let header = slot.get(..HEADER_BYTES)?;
        let record = slot.get(..HEADER_BYTES + u32_at(header, 4) as usize)?;
        (checksum(directory_id, record) == u32_at(header, 0)).then(|| SavedUsers {
            revision: u64_at(header, 8),
            table: record[HEADER_BYTES..].to_vec(),
        })
    }
}

pub(crate) struct UsersFile {
    dir: DataDir,
    directory_id: u64,
    /// The table that the file had at the start, and then the last one that was synced.
    pub saved: Mutex<Option<SavedUsers>>,
    /// The table that `write_pending` has yet to make durable.
    pending: Mutex<Option<SavedUsers>>,
    /// The slot to write next. The other one has the newest intact record.
    next_slot: Mutex<usize>,
}

impl UsersFile {
    /// Reads the newest intact record, and rewrites both slots with it. `saved` is `None` if there
    /// is no file, and has an empty `table` if the file is damaged or is from another directory.
    pub fn load(dir: DataDir, directory_id: u64) -> Result<UsersFile, EngineError> {
        let path = dir.path().join(USERS_FILE);
        let bytes = unless_missing(&path, sys::read_file(dir.fs(), &path))?;
        let records = bytes
            .as_deref()
            .unwrap_or_default()
            .chunks(SLOT_BYTES)
            .map(|slot| SavedUsers::decode(slot, directory_id))
            .enumerate();
        let newest = records.max_by_key(|(_, users)| users.as_ref().map(|users| users.revision));
        let (slot, saved) = newest.unwrap_or_default();
        let saved = bytes.map(|_| saved.unwrap_or_default());
        let file = UsersFile {
            dir,
            directory_id,
            // The process may have stopped before it had synced the record, or written its copy.
            pending: Mutex::new(saved.clone()),
            saved: Mutex::new(saved),
            next_slot: Mutex::new((slot + 1) % 2),
        };
        file.write_pending();
        Ok(file)
    }

    /// Sets the table for the next call of `write_pending`.
    pub fn set_pending(&self, users: SavedUsers) -> Result<(), EngineError> {
        if HEADER_BYTES + users.table.len() > SLOT_BYTES {
            return Err(EngineError::bad_request("the user table is too large"));
        }
        *self.pending.lock() = Some(users);
        Ok(())
    }

    pub fn has_pending(&self) -> bool {
        self.pending.lock().is_some()
    }

    /// Returns true if it has saved a table. After a failure, the table stays pending.
    pub fn write_pending(&self) -> bool {
        let Some(users) = self.pending.lock().take() else {
            return false;
        };
        if self.write(&users.encode(self.directory_id)).is_err() {
            self.pending.lock().get_or_insert(users);
            return false;
        }
        *self.saved.lock() = Some(users);
        true
    }

    fn write(&self, record: &[u8]) -> io::Result<()> {
        let (fs, path) = (self.dir.fs(), self.dir.path().join(USERS_FILE));
        if sys::unless_missing(fs.id(&path))?.is_none() {
            // The file must never exist without a record, because it would count as damaged.
            let mut slot = record.to_vec();
            slot.resize(SLOT_BYTES, 0);
            return sys::write_file_durably(fs, &path, &slot.repeat(2));
        }
        let file = fs.open(&path, OpenMode::Write)?;
        let mut slot = self.next_slot.lock();
        for _ in 0..2 {
            let offset = (*slot * SLOT_BYTES) as u64;
            sys::write_all_at(&*file, offset, &mut [IoSlice::new(record)])?;
            file.sync()?;
            *slot = 1 - *slot;
        }
        fs.sync_dir(self.dir.path()) // this sync may have failed when the file was created
    }
}
