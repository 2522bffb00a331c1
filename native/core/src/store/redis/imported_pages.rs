//! The pages of other shards' collections, as one Redis request reads and changes them. A page is
//! copied from its lock on first use, and reaches the write set only if the request succeeds.
//!
//! SAFETY: a partial read set cannot cause a wrong result.
//! Claim:   a request that succeeds has seen the current version of every page that it read.
//! Why:     pages change only together with their key, so the key's lock covers them. The
//!          participant reads them under that lock, and a lookup prefers the writes of this and
//!          earlier requests. A page that was not sent is never taken as empty: it rolls the
//!          request back.
//! Assumes: reclamation skips locked keys, whose new pages may arrive before their header.
//! Tested:  test/integration/redis/cross-shard.test.ts

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::ops::Range;

use eraft_redis::{PAGE_BYTES_MAX, child_pages};

use super::page_buffer::splice;
use super::page_hint::{HINT_WALKS_MAX, PageWalk, Walk, WalkKind, decode_walks, general_walks};
use crate::store::expiry::clock::ExpiryClock;
use crate::store::txn::cross_shard::KeyOwnership;
use crate::store::txn::payload::{Content, TxnItem};

/// The bytes of leaves that a hint requests for each subtree, if the execution has read nothing.
const SUBTREE_BASE_BYTES: usize = 48 * 1024;
/// The limit on the leaves that one hint requests around its missing pages.
const SURROUNDING_BYTES_MAX: usize = 8 * 1024 * 1024;

#[derive(Default)]
struct Page {
    is_written: bool,
    bytes: Vec<u8>,
}

/// The pages of one key.
#[derive(Default)]
pub(in crate::store) struct KeyPages {
    pages: BTreeMap<u64, Page>,
    /// The pages that were found in the lock, and their total size.
    read: Vec<u64>,
    read_bytes: usize,
    missing: BTreeSet<u64>,
}

impl KeyPages {
    /// Returns `None`, and records the page as missing, if the participant did not send it.
    pub fn get(&mut self, ownership: &KeyOwnership<'_>, key: &[u8], number: u64) -> Option<&[u8]> {
        let page = match self.pages.entry(number) {
            btree_map::Entry::Occupied(entry) => entry.into_mut(),
            btree_map::Entry::Vacant(entry) => {
                let imported = ownership.txn_locks.find_imported(key, ownership.term);
                let Some(bytes) = imported.and_then(|imported| imported.lock.page(key, number))
                else {
                    self.missing.insert(number);
                    return None;
                };
                self.read.push(number);
                self.read_bytes += bytes.len();
                entry.insert(Page {
                    is_written: false,
                    bytes: bytes.to_vec(),
                })
            }
        };
        Some(&page.bytes)
    }

    /// Replaces a page, or deletes it if `bytes` is empty.
    pub fn replace(&mut self, number: u64, bytes: &[u8]) {
        let page = self.pages.entry(number).or_default();
        (page.is_written, page.bytes) = (true, bytes.to_vec());
    }

    /// Edits a page that was read or replaced. Returns `None` if the range or the size is invalid.
    pub fn splice(&mut self, number: u64, range: Range<usize>, bytes: &[u8]) -> Option<()> {
        let page = self.pages.get_mut(&number)?;
        page.bytes.get(range.clone())?;
        page.is_written = true;
        splice(&mut page.bytes, range, bytes);
        (page.bytes.len() <= PAGE_BYTES_MAX).then_some(())
    }

    /// Returns the page hint for the next execution, or `None` if the `previous` one was
    /// sufficient. The hint names the pages used so far, so that the next execution gets further.
    /// It also asks for the descendants and siblings of the missing pages, about four times as many
    /// bytes as this execution has read. A command that reads a whole collection thus needs few
    /// executions.
    pub(super) fn next_hint(&self, previous: &[u8]) -> Option<Vec<u8>> {
        if self.missing.is_empty() {
            return None;
        }
        let failures = decode_walks(previous)
            .find_map(|hinted| match hinted {
                Walk::Edges { failures, .. } => Some(failures),
                _ => None,
            })
            .unwrap_or(0);
        let general = general_walks(failures.saturating_add(1), self.read_bytes);
        let is_parent = |page: &Page| {
            child_pages(&page.bytes)
                .iter()
                .any(|child| self.missing.contains(child))
        };
        let parents = self
            .pages
            .iter()
            .filter(|(_, page)| is_parent(page))
            .map(|(number, _)| number);
        let subtrees: Vec<_> = self.missing.iter().chain(parents).collect();
        let leaf_bytes = (SUBTREE_BASE_BYTES + 4 * self.read_bytes / subtrees.len())
            .min(SURROUNDING_BYTES_MAX / subtrees.len());
        let used = self.missing.iter().chain(&self.read);
        let walks = used
            .map(|&page| PageWalk::new(WalkKind::Single, page, 0))
            .chain(
                subtrees
                    .iter()
                    .map(|&&page| PageWalk::new(WalkKind::Forward, page, leaf_bytes)),
            )
            .map(Walk::FromPage)
            .take(HINT_WALKS_MAX - general.len());
        Some(walks.chain(general).flat_map(Walk::encode).collect())
    }
}

#[derive(Default)]
pub(in crate::store) struct ImportedPages {
    pub(super) by_key: BTreeMap<Vec<u8>, KeyPages>,
}

impl ImportedPages {
    pub fn of(&mut self, key: &[u8]) -> &mut KeyPages {
        self.by_key.entry(key.to_vec()).or_default()
    }

    /// Adds the changed pages to the write sets. They are sent whole, because a backup may apply a
    /// write set twice (see `txn/pinned.rs`).
    pub fn commit(self, ownership: &mut KeyOwnership<'_>, clock: ExpiryClock) {
        for (key, KeyPages { pages, .. }) in &self.by_key {
            for (&number, page) in pages.iter().filter(|(_, page)| page.is_written) {
                let content = Content::Page {
                    number,
                    bytes: &page.bytes,
                    is_written: true,
                };
                ownership.push_write(TxnItem::new(key, content), clock);
            }
        }
    }
}
