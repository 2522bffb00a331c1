//! The pages of Redis collections that an apply batch has read or written. A page is edited in
//! place, and goes to RocksDB once per apply batch. A list of the *edits* serves to undo them, and
//! to record them in the change log for incremental backups.
//!
//! No stored page is empty, so an empty page stands for an absent one.

use std::collections::HashMap;
use std::ops::Range;

use super::staged_data::StoredRows;
use crate::store::StoreError;
use crate::store::db::keys::{PREFIX_BYTES, page_prefix, push_page_key};
use crate::store::db::write_batch::WriteBatchBuilder;
use crate::store::keyed_hash::ProcessHasher;

const SLOT_OVERHEAD_BYTES: usize = 128;

/// Identifies a page in the buffer, until the apply batch is closed.
#[derive(Clone, Copy)]
pub(in crate::store) struct PageSlot(usize);

struct BufferedPage {
    /// The full RocksDB key.
    row_key: Vec<u8>,
    /// `None` until the page is read or replaced.
    bytes: Option<Vec<u8>>,
    /// The number of edits that were not undone.
    edit_count: usize,
}

struct RecordedEdit {
    slot: PageSlot,
    /// The position of the new bytes in `PageBuffer::edit_bytes`.
    inserted: Range<usize>,
    previous: Previous,
}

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
    slots: HashMap<Vec<u8>, PageSlot, ProcessHasher>,
    edits: Vec<RecordedEdit>,
    edit_bytes: Vec<u8>,
    memory_bytes: usize,
    key_buffer: Vec<u8>,
}

impl PageBuffer {
    /// Returns the slot of a page, which it does not read.
    pub fn slot(&mut self, keyspace: u32, key: &[u8], number: u64) -> PageSlot {
        page_prefix(keyspace)[..].clone_into(&mut self.key_buffer);
        push_page_key(&mut self.key_buffer, key, number);
        if let Some(slot) = self.slots.get(&self.key_buffer) {
            return *slot;
        }
        let (slot, row_key) = (PageSlot(self.pages.len()), self.key_buffer.clone());
        self.memory_bytes += SLOT_OVERHEAD_BYTES + 2 * row_key.len();
        self.slots.insert(row_key.clone(), slot);
        self.pages.push(BufferedPage {
            row_key,
            bytes: None,
            edit_count: 0,
        });
        slot
    }

    /// Reads the page from RocksDB, unless the buffer has it.
    pub fn load(&mut self, slot: PageSlot, stored: StoredRows<'_>) -> Result<(), StoreError> {
        let page = &mut self.pages[slot.0];
        if page.bytes.is_none() {
            let row = stored.get(&page.row_key)?;
            self.memory_bytes += page
                .bytes
                .insert(row.as_deref().unwrap_or_default().to_vec())
                .len();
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
        let (offset, removed) = (
            range.start,
            append(&mut self.edit_bytes, &page[range.clone()]),
        );
        splice(page, range, bytes);
        self.record(slot, bytes, Previous::Part { offset, removed });
    }

    fn record(&mut self, slot: PageSlot, bytes: &[u8], previous: Previous) {
        self.pages[slot.0].edit_count += 1;
        self.memory_bytes += bytes.len();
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

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes + self.edit_bytes.len() + self.edits.len() * size_of::<RecordedEdit>()
    }

    /// Adds the edited pages to `batch`, in key order.
    pub fn add_to_write_batch(mut self, keyspace: u32, batch: &mut WriteBatchBuilder) {
        self.pages.retain(|page| page.edit_count > 0);
        self.pages
            .sort_unstable_by(|a, b| a.row_key.cmp(&b.row_key));
        for page in self.pages {
            batch.set_page(
                keyspace,
                &page.row_key[PREFIX_BYTES..],
                &page.bytes.unwrap_or_default(),
            );
        }
    }
}

fn append(buffer: &mut Vec<u8>, bytes: &[u8]) -> Range<usize> {
    buffer.extend_from_slice(bytes);
    buffer.len() - bytes.len()..buffer.len()
}

/// Like `Vec::splice`, which would copy byte by byte.
pub(in crate::store) fn splice(page: &mut Vec<u8>, range: Range<usize>, bytes: &[u8]) {
    let (old_length, end) = (page.len(), range.start + bytes.len());
    if end != range.end {
        let length = old_length - range.len() + bytes.len();
        page.resize(length.max(old_length), 0);
        page.copy_within(range.end..old_length, end);
        page.truncate(length);
    }
    page[range.start..end].copy_from_slice(bytes);
}
