//! Finds out what a Redis request needs from other shards. A key is *missing* if the request did
//! not declare it and it is locked or in another shard. A page is missing if the read set lacks it.
//! In both cases the request is rolled back. Before that, it continues as if missing keys did not
//! exist, so that one execution discovers as much as possible. `ts/redis/client/discovery.ts`
//! builds the next request from the *report*, a series of entries:
//!
//! ```text
//! | was missing u8 | key length u16 | hint length u32 | key | page hint |
//! ```

use std::collections::{BTreeMap, BTreeSet};

use super::imported_pages::ImportedPages;
use crate::bytes::list_items;
use crate::command::{Action, Commands};

/// Entries beyond this size are left to the next execution.
const REPORT_BYTES_MAX: usize = 512 * 1024;
/// More used keys would not fit into a report.
const USED_KEYS_BYTES_MAX: usize = REPORT_BYTES_MAX;
/// Spare capacity of the list of used keys, so that it does not grow in many small steps.
const USED_KEYS_SPARE_BYTES: usize = 512;
const ENTRY_HEADER_BYTES: usize = 7;

#[derive(Default)]
pub(in crate::store) struct Discovery {
    /// The accessible keys that were used, which matter if another shard executes the request next.
    /// Few requests need a report, so this is just an encoded list with duplicates.
    used_keys: Vec<u8>,
    missing_keys: BTreeSet<Vec<u8>>,
    pub lacks_pages: bool,
}

impl Discovery {
    /// Records a used key, unless the list already ends with its bytes. This cheap test for a
    /// repetition also skips a key that is a suffix of the previous key. At worst, that costs
    /// another execution, in which a shard that lacks the skipped key reports it as missing.
    #[inline]
    pub fn add_used(&mut self, key: &[u8]) {
        if self.used_keys.len() < USED_KEYS_BYTES_MAX && !self.used_keys.ends_with(key) {
            self.used_keys.reserve(USED_KEYS_SPARE_BYTES);
            self.used_keys
                .extend_from_slice(&(key.len() as u32).to_le_bytes());
            self.used_keys.extend_from_slice(key);
        }
    }

    /// Returns true if the key was not known to be missing.
    pub fn add_missing(&mut self, key: &[u8]) -> bool {
        self.missing_keys.insert(key.to_vec())
    }

    pub fn must_retry(&self) -> bool {
        self.lacks_pages || !self.missing_keys.is_empty()
    }

    /// Encodes the report for a request with these `sub_commands`.
    pub fn report(&self, pages: &ImportedPages, sub_commands: Commands<'_>) -> Vec<u8> {
        // The hint of each declared key. A key may be declared twice, but has at most one hint.
        let mut declared = BTreeMap::<&[u8], &[u8]>::new();
        for command in sub_commands {
            if let Action::Uses { page_hint, .. } = command.action {
                let hint = declared.entry(command.key).or_default();
                // Any hint sorts after the empty one.
                *hint = page_hint.max(hint);
            }
        }
        let mut report = Vec::new();
        for (key, pages) in &pages.by_key {
            if let Some(hint) = pages.next_hint(declared.get(&key[..]).copied().unwrap_or_default())
            {
                push_entry(&mut report, /* was_missing */ true, key, &hint);
            }
        }
        for key in &self.missing_keys {
            push_entry(&mut report, /* was_missing */ true, key, &[]);
        }
        for key in list_items(&self.used_keys) {
            if declared.insert(key, &[]).is_none() {
                push_entry(&mut report, /* was_missing */ false, key, &[]);
            }
        }
        report
    }
}

fn push_entry(report: &mut Vec<u8>, was_missing: bool, key: &[u8], hint: &[u8]) {
    if report.len() + ENTRY_HEADER_BYTES + key.len() + hint.len() <= REPORT_BYTES_MAX {
        report.push(was_missing.into());
        report.extend_from_slice(&(key.len() as u16).to_le_bytes());
        report.extend_from_slice(&(hint.len() as u32).to_le_bytes());
        report.extend_from_slice(key);
        report.extend_from_slice(hint);
    }
}
