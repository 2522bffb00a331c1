//! The pages of Redis collections that a group has recently read or written. A page is edited in
//! place, and goes to RocksDB once per apply batch. A list of the *edits* serves to undo them, and
//! to record them in the change log for incremental backups.
//!
//! SAFETY: the buffer outlives its apply batch, as a cache.
//! Claim:   a buffered page is never out of date, and affects no result.
//! Why:     every write of a group's pages goes through its buffer, and an access is charged the
//!          same whether or not the page is buffered.
//! Assumes: a snapshot replaces the whole `ApplyState`; keys that were split off never return.
//!          `StoredRows` fails with `Busy` until a closed batch is written, so that batch's pages
//!          may be evicted at once.
//! Tested:  test/sim/redis/collection-pages.test.ts
//!
//! No stored page is empty, so an empty page stands for an absent one.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

use crate::store::StoreError;
use crate::store::apply::stored_rows::StoredRows;
use crate::store::db::keys::{PREFIX_BYTES, page_prefix, push_page_key};
use crate::store::db::write_batch::WriteBatchBuilder;
use crate::store::keyed_hash::ProcessHasher;

/// The estimated memory of a buffered page, without its contents and its two copies of the key.
pub(super) const SLOT_OVERHEAD_BYTES: usize = 192;
/// Enough for what a page's row key adds to a client's key: the prefix, an end mark and a number.
const ROW_KEY_OVERHEAD_BYTES: usize = 16;
/// A page's capacity grows in steps of this size. Doubling it would waste a third of the cache.
const CAPACITY_STEP_BYTES: usize = 128;

/// Identifies a page in the buffer, until the apply batch is closed.
#[derive(Clone, Copy)]
pub(in crate::store) struct PageSlot(usize);

/// A collection and a page number. Keys are interned in `PageBuffer::keys`, and each page keeps its
/// key alive, so the address of a key identifies its collection.
type PageId = (usize, u64);

struct BufferedPage {
    id: PageId,
    key: Arc<[u8]>,
    /// The full RocksDB key.
    row_key: Vec<u8>,
    /// `None` until the page is read or replaced.
    bytes: Option<Vec<u8>>,
    /// The number of edits in the open apply batch that were not undone.
    edit_count: usize,
    /// This page's part of `PageBuffer::cached_bytes`.
    counted_bytes: usize,
    /// True if the page was used again since eviction last considered it.
    is_referenced: bool,
    /// The `PageBuffer::request_number` of the last call of `mark_used`.
    last_request: Option<u64>,
}

struct RecordedEdit {
    slot: PageSlot,
    /// The position of the new bytes in `PageBuffer::edit_bytes`.
    inserted: Range<usize>,
    previous: Previous,
}

/// What an edit has replaced, so that it can be undone.
enum Previous {
    Page(Option<Vec<u8>>),
    /// The bytes that began at `offset`, as a position in `PageBuffer::edit_bytes`.
    Part {
        offset: usize,
        removed: Range<usize>,
    },
}

/// A change of one page.
pub(in crate::store) struct PageEdit<'e> {
    /// The page's row key, without its prefix.
    pub page_key: &'e [u8],
    /// `None` if the whole page is replaced.
    pub range: Option<Range<usize>>,
    pub bytes: &'e [u8],
}

#[derive(Default)]
pub(in crate::store) struct PageBuffer {
    pages: Vec<BufferedPage>,
    /// The interned keys of the pages' collections.
    keys: HashSet<Arc<[u8]>, ProcessHasher>,
    /// The most recently used of `keys`, which saves a lookup.
    last_key: Option<Arc<[u8]>>,
    slots: HashMap<PageId, PageSlot, ProcessHasher>,
    /// The number of pages that the buffer had before the open apply batch.
    old_page_count: usize,
    next_to_evict: usize,
    edited_slots: Vec<PageSlot>,
    edits: Vec<RecordedEdit>,
    edit_bytes: Vec<u8>,
    /// The bytes that the open apply batch has allocated, loaded or inserted, even if undone.
    added_bytes: usize,
    /// The sum of all `counted_bytes`.
    cached_bytes: usize,
    /// The sizes that the pages had when they were added to `edited_slots`.
    edited_bytes: usize,
    request_number: u64,
}

impl PageBuffer {
    /// Returns the slot of a page, and creates it if necessary. The page is not read until `load`.
    pub fn slot(&mut self, keyspace: u32, key: &[u8], number: u64) -> PageSlot {
        self.last_key.take_if(|last| **last != *key);
        let key = self.last_key.get_or_insert_with(|| {
            let shared = self.keys.get(key).cloned().unwrap_or_else(|| key.into());
            self.keys.insert(shared.clone());
            shared
        });
        let id = (key.as_ptr().addr(), number);
        let entry = self
            .slots
            .entry(id)
            .and_modify(|slot| self.pages[slot.0].is_referenced = true);
        *entry.or_insert_with(|| {
            let mut row_key = Vec::with_capacity(key.len() + ROW_KEY_OVERHEAD_BYTES);
            row_key.extend(page_prefix(keyspace));
            push_page_key(&mut row_key, key, number);
            self.added_bytes += SLOT_OVERHEAD_BYTES + 2 * row_key.len();
            self.pages.push(BufferedPage {
                id,
                key: key.clone(),
                row_key,
                bytes: None,
                edit_count: 0,
                counted_bytes: 0,
                is_referenced: false,
                last_request: None,
            });
            PageSlot(self.pages.len() - 1)
        })
    }

    pub fn begin_request(&mut self) {
        self.request_number += 1;
    }

    /// Returns true if this is the first use of the page since `begin_request`. That does not
    /// depend on whether the page was buffered before.
    pub fn mark_used(&mut self, slot: PageSlot) -> bool {
        self.pages[slot.0].last_request.replace(self.request_number) != Some(self.request_number)
    }

    /// Reads the page from RocksDB, unless the buffer has it.
    #[inline]
    pub fn load(&mut self, slot: PageSlot, stored: StoredRows<'_>) -> Result<(), StoreError> {
        let page = &mut self.pages[slot.0];
        if page.bytes.is_none() {
            let row = stored.get(&page.row_key)?;
            let bytes = row.as_deref().unwrap_or_default();
            self.added_bytes += bytes.len();
            page.bytes = Some(bytes.to_vec());
        }
        Ok(())
    }

    /// Returns `None` unless the page was loaded or replaced.
    pub fn bytes(&self, slot: PageSlot) -> Option<&[u8]> {
        self.pages[slot.0].bytes.as_deref()
    }

    /// Replaces the page, or deletes it if `bytes` is empty.
    pub fn replace(&mut self, slot: PageSlot, bytes: &[u8]) {
        let previous = self.pages[slot.0].bytes.replace(bytes.to_vec());
        self.record(slot, bytes, Previous::Page(previous));
    }

    /// Replaces a valid range of a loaded page.
    pub fn splice(&mut self, slot: PageSlot, range: Range<usize>, bytes: &[u8]) {
        let page = self.pages[slot.0].bytes.get_or_insert_default();
        let offset = range.start;
        let removed = append(&mut self.edit_bytes, &page[range.clone()]);
        splice(page, range, bytes);
        self.record(slot, bytes, Previous::Part { offset, removed });
    }

    fn record(&mut self, slot: PageSlot, bytes: &[u8], previous: Previous) {
        let page = &mut self.pages[slot.0];
        if page.edit_count == 0 {
            self.edited_slots.push(slot);
            self.edited_bytes += page.row_key.len() + page.bytes.as_ref().map_or(0, Vec::len);
        }
        page.edit_count += 1;
        self.added_bytes += bytes.len();
        let inserted = append(&mut self.edit_bytes, bytes);
        self.edits.push(RecordedEdit {
            slot,
            inserted,
            previous,
        });
    }

    /// Makes the edits so far final. Earlier savepoints become invalid.
    pub fn forget_edits(&mut self) {
        self.edits.clear();
        self.edit_bytes.clear();
    }

    #[inline]
    pub fn savepoint(&self) -> usize {
        self.edits.len()
    }

    pub fn edits_since(&self, savepoint: usize) -> impl Iterator<Item = PageEdit<'_>> {
        self.edits[savepoint..].iter().map(|edit| PageEdit {
            page_key: &self.pages[edit.slot.0].row_key[PREFIX_BYTES..],
            range: match &edit.previous {
                Previous::Page(_) => None,
                Previous::Part { offset, removed } => Some(*offset..offset + removed.len()),
            },
            bytes: &self.edit_bytes[edit.inserted.clone()],
        })
    }

    pub fn undo(&mut self, savepoint: usize) {
        for edit in self.edits.drain(savepoint..).rev() {
            let page = &mut self.pages[edit.slot.0];
            page.edit_count -= 1;
            match edit.previous {
                Previous::Page(bytes) => page.bytes = bytes,
                Previous::Part { offset, removed } => splice(
                    page.bytes.get_or_insert_default(),
                    offset..offset + edit.inserted.len(),
                    &self.edit_bytes[removed],
                ),
            }
        }
    }

    /// Estimates the memory of the open apply batch. `added_bytes` and `edited_bytes` may count the
    /// same pages, so only the larger is used. The result is zero only if the batch has neither
    /// added nor edited a page.
    pub fn memory_bytes(&self) -> usize {
        self.added_bytes.max(self.edited_bytes)
            + self.edit_bytes.len()
            + self.edits.len() * size_of::<RecordedEdit>()
    }

    pub fn cached_bytes(&self) -> usize {
        self.cached_bytes
    }

    /// Ends the apply batch, and adds its edited pages to `batch`.
    pub fn close(&mut self, keyspace: u32, batch: &mut WriteBatchBuilder) {
        let mut slots = std::mem::take(&mut self.edited_slots);
        // RocksDB inserts sorted rows faster. Sorting by `id` would not be deterministic.
        slots.sort_unstable_by_key(|slot| &self.pages[slot.0].row_key);
        for slot in &slots {
            let page = &mut self.pages[slot.0];
            if std::mem::take(&mut page.edit_count) > 0 {
                batch.set_page(
                    keyspace,
                    &page.row_key[PREFIX_BYTES..],
                    page.bytes.as_deref().unwrap_or_default(),
                );
            }
        }
        self.edits = Vec::new();
        self.edit_bytes = Vec::new();
        self.edited_bytes = 0;
        self.added_bytes = 0;
        let mut changed: Vec<_> = slots
            .iter()
            .map(|slot| slot.0)
            .chain(self.old_page_count..self.pages.len())
            .collect();
        changed.sort_unstable();
        changed.dedup();
        // `remove` moves only the last page, so this goes backwards.
        changed
            .into_iter()
            .rev()
            .for_each(|index| self.count_or_remove(index));
        self.old_page_count = self.pages.len();
    }

    /// Updates the page's part of `cached_bytes`, or drops the page if it is absent or was never
    /// read.
    fn count_or_remove(&mut self, index: usize) {
        let page = &mut self.pages[index];
        let Some(bytes) = page.bytes.as_mut().filter(|bytes| !bytes.is_empty()) else {
            return self.remove(index);
        };
        bytes.shrink_to(2 * bytes.len());
        let size = SLOT_OVERHEAD_BYTES + 2 * page.row_key.len() + bytes.capacity();
        self.cached_bytes =
            self.cached_bytes + size - std::mem::replace(&mut page.counted_bytes, size);
    }

    /// Evicts about `bytes`, by the clock algorithm. Does nothing once the open apply batch has
    /// added or edited a page, because eviction would invalidate its `PageSlot`s.
    pub fn evict(&mut self, bytes: usize) {
        if self.memory_bytes() > 0 {
            return;
        }
        let Some(target) = self
            .cached_bytes
            .checked_sub(bytes)
            .filter(|target| *target > 0)
        else {
            *self = PageBuffer::default();
            return;
        };
        while self.cached_bytes > target {
            self.next_to_evict = (self.next_to_evict + 1) % self.pages.len();
            if !std::mem::take(&mut self.pages[self.next_to_evict].is_referenced) {
                self.remove(self.next_to_evict);
            }
        }
        self.old_page_count = self.pages.len();
    }

    fn remove(&mut self, index: usize) {
        let page = self.pages.swap_remove(index);
        self.cached_bytes -= page.counted_bytes;
        self.slots.remove(&page.id);
        if let Some(moved) = self.pages.get(index) {
            self.slots.insert(moved.id, PageSlot(index));
        }
        self.last_key = None;
        // The last two references are those of `page` and `keys`.
        if Arc::strong_count(&page.key) == 2 {
            self.keys.remove(&page.key);
        }
        if self.pages.len() < self.pages.capacity() / 4 {
            self.pages.shrink_to_fit();
            self.slots.shrink_to_fit();
            self.keys.shrink_to_fit();
        }
    }
}

fn append(buffer: &mut Vec<u8>, bytes: &[u8]) -> Range<usize> {
    buffer.extend_from_slice(bytes);
    buffer.len() - bytes.len()..buffer.len()
}

/// Replaces `range` with `bytes`. It is faster than `Vec::splice`, which copies byte by byte.
pub(in crate::store) fn splice(page: &mut Vec<u8>, range: Range<usize>, bytes: &[u8]) {
    let (old_length, end) = (page.len(), range.start + bytes.len());
    if end != range.end {
        let length = old_length - range.len() + bytes.len();
        let capacity = length.next_multiple_of(CAPACITY_STEP_BYTES);
        page.reserve_exact(capacity.saturating_sub(old_length));
        page.resize(length.max(old_length), 0);
        page.copy_within(range.end..old_length, end);
        page.truncate(length);
    }
    page[range.start..end].copy_from_slice(bytes);
}
