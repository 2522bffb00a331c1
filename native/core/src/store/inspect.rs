//! Read-only inspection of a store that is not running.

use std::path::Path;

use rocksdb::{DB, InfoLogger, LogLevel, ReadOptions};

use super::compactions::Haste;
use super::keys::{PREFIX_BYTES, SESSION_HEAD, data_rows, session_rows};
use super::options::StoreOptions;
use super::state::{State, groups_of};
use super::{Applied, Scope, StoreError};

/// A summary of one group's flushed state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredGroup {
    pub group: u32,
    pub scope: Scope,
    pub applied: Applied,
    pub keys: u64,
    pub sessions: u64,
    /// The uncompressed size of keys and values.
    pub bytes: u64,
}

/// Opens the store read-only and scans every group. Writes no file, not even RocksDB's info log.
pub fn inspect_store(path: &Path) -> Result<Vec<StoredGroup>, StoreError> {
    let mut options = StoreOptions::default().database(&Haste::default())?;
    options.create_if_missing(false);
    options.set_info_logger(InfoLogger::new_callback_logger(LogLevel::Fatal, |_, _| ()));
    let db = DB::open_for_read_only(&options, path, false)?;
    groups_of(&db)?
        .into_iter()
        .map(|(group, state)| look(&db, group, state))
        .collect()
}

fn look(db: &DB, group: u32, state: State) -> Result<StoredGroup, StoreError> {
    let mut found = StoredGroup {
        group,
        applied: state.applied,
        ..StoredGroup::default()
    };
    let sessions = session_rows(state.home);
    let data = data_rows(state.data, &state.scope);
    for (is_data, (from, end)) in [(false, sessions), (true, data)] {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_iterate_lower_bound(from);
        options.set_iterate_upper_bound(end);
        let mut rows = db.raw_iterator_opt(options);
        rows.seek_to_first();
        while let Some((key, value)) = rows.item() {
            found.bytes += (key.len() + value.len()) as u64;
            let is_head = !is_data && key.get(PREFIX_BYTES) == Some(&SESSION_HEAD);
            found.keys += u64::from(is_data);
            found.sessions += u64::from(is_head);
            rows.next();
        }
        rows.status()?;
    }
    found.scope = state.scope;
    Ok(found)
}
