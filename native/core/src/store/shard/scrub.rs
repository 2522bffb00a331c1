//! Reads all rows of a group, so that RocksDB verifies their checksums. If a row is unreadable, a
//! second pass from the end of the shard narrows down which keys are affected.

use crate::store::db::keys::{KIND_DATA, PREFIX_BYTES, client_row_ranges};
use crate::store::db::rows::uncached;
use crate::store::{Export, KeyRange, ReadSnapshot, StoreError};

/// The bytes of rows that one step reads.
const STEP_BYTES: usize = 256 * 1024;

pub struct Scrub {
    snapshot: ReadSnapshot,
    export: Export,
    /// The keys outside this range have been read.
    unread: KeyRange,
    /// The error that ended the first pass.
    damage: Option<StoreError>,
}

pub enum ScrubStep {
    Unfinished,
    Intact,
    /// The range contains all client keys that the damage may affect.
    Damaged(KeyRange, StoreError),
}

impl Scrub {
    pub fn new(snapshot: ReadSnapshot) -> Scrub {
        let export = Export::new(snapshot.clone());
        Scrub {
            unread: export.key_range().clone(),
            snapshot,
            export,
            damage: None,
        }
    }

    /// Reads the next `STEP_BYTES` of rows. A damaged file is reported as `Damaged`, not as an
    /// error.
    pub fn advance(&mut self) -> Result<ScrubStep, StoreError> {
        let Some(damage) = self.damage.clone() else {
            match self.read_forward() {
                Ok(true) => return Ok(ScrubStep::Intact),
                Ok(false) => {}
                Err(error) if error.is_file_damaged() => self.damage = Some(error),
                Err(error) => return Err(error),
            }
            return Ok(ScrubStep::Unfinished);
        };
        Ok(match self.read_backward() {
            Ok(false) => ScrubStep::Unfinished,
            // The damage is in other rows, such as sessions or the pages of collections.
            Ok(true) => ScrubStep::Damaged(self.export.key_range().clone(), damage),
            // Both passes have stopped at the damage, so it lies between them.
            Err(_) => ScrubStep::Damaged(self.unread.clone(), damage),
        })
    }

    /// Does one step of the first pass. Returns true after the last row.
    fn read_forward(&mut self) -> Result<bool, StoreError> {
        let mut bytes = 0;
        self.export.visit_rows(&mut |row_key, value| {
            if let [KIND_DATA, key @ ..] = row_key {
                key.clone_into(&mut self.unread.start);
            }
            bytes += row_key.len() + value.len();
            bytes >= STEP_BYTES
        })
    }

    /// Does one step of the second pass. Returns true once all client keys have been read.
    fn read_backward(&mut self) -> Result<bool, StoreError> {
        let keyspace = self.snapshot.descriptor().data_keyspace.id();
        let [range, ..] = client_row_ranges(keyspace, &self.unread);
        let mut rows = self.snapshot.rows(range, uncached(), /* reverse */ true);
        let mut bytes = 0;
        while bytes < STEP_BYTES {
            let Some((row_key, value)) = rows.next_row()? else {
                return Ok(true);
            };
            row_key[PREFIX_BYTES..].clone_into(&mut self.unread.end);
            bytes += row_key.len() + value.len();
        }
        Ok(false)
    }
}
