//! Serves watches: builds pages from a group's change log, and from the existing keys that a
//! watcher receives first.
//!
//! SAFETY: there is no gap between the initial keys and the stream of changes.
//! Claim:   a watcher that applies all pages in order has every key below `next_unsent_key` in its
//!          state at the page's position.
//! Why:     a page includes changes only for those keys. More initial keys are added only to a page
//!          that reached the end of the change log, and they come from the same read snapshot.
//! Assumes: a split ends a page, so the group still serves the range when keys are added.
//! Tested:  tests/store/history.rs

use flatbuffers::FlatBufferBuilder;

use super::history::{CHANGE_HEADER_BYTES, Change, Head, PAGE_BYTES, change, open_page};
use super::keys::{HISTORY_HEAD, PREFIX_BYTES, Stored, history_page, range_rows, session_prefix};
use super::{ReadView, Store, StoreError};
use crate::command::limits::{KEY_BYTES_MAX, REPLY_BYTES_MAX};
use crate::command::{ChangePlan, parse_changes};
use crate::generated::command::eraft::command as fbs;

/// The most bytes of changes or keys that are scanned for one page.
const LOOK_BYTES_MAX: usize = 1024 * 1024;
/// A page may grow to this size to keep the changes of one command together.
const CHANGES_BYTES_MAX: usize = REPLY_BYTES_MAX - 2 * KEY_BYTES_MAX;

impl Store {
    /// Handles a `ChangeRequest` and appends a `ChangePage` to `out`. May read from disk. The page
    /// is empty if this replica has not reached the requested position.
    ///
    /// Fails with `HistoryLost` if the position is too old or invalid, and with `WrongShard` if the
    /// group has no state on this node.
    pub fn changes(&self, group: u32, request: &[u8], out: &mut Vec<u8>) -> Result<(), StoreError> {
        let plan = parse_changes(request)?;
        let view = self.view(group).ok_or(StoreError::NotHere)?;
        let home = session_prefix(view.place().home.number());
        let head = Head::decode(view.get(&home, &[HISTORY_HEAD])?.as_deref())?;
        if plan.position < head.floor {
            return Err(StoreError::HistoryLost);
        }
        let mut page = Page {
            plan,
            position: plan.position,
            unsent: plan.unsent.to_vec(),
            changes: Vec::new(),
        };
        let mut stream = Stream::open(&view, plan.position, head.end)?;
        let is_current = plan.kinds != 0 && page.add_changes(&mut stream)?;
        if is_current && !plan.unsent.is_empty() {
            page.add_keys(&view)?;
        }
        page.finish(head.end, out);
        Ok(())
    }
}

struct Page<'r> {
    plan: ChangePlan<'r>,
    position: u64,
    unsent: Vec<u8>,
    changes: Vec<u8>,
}

impl Page<'_> {
    /// Adds matching changes until the page is full. Returns true if it reached the end of the
    /// change log.
    fn add_changes(&mut self, stream: &mut Stream<'_>) -> Result<bool, StoreError> {
        let mut last_told = None;
        while self.position < stream.end {
            let found = stream.change_at(self.position)?;
            let looked = (self.position - self.plan.position) as usize;
            let is_enough = looked >= LOOK_BYTES_MAX || self.is_full();
            let belongs = last_told == Some(found.revision) && !self.plan.keys_only;
            if (is_enough && !belongs) || self.changes.len() + found.bytes() > CHANGES_BYTES_MAX {
                return Ok(false);
            }
            let is_wanted = self.wants(&found);
            if is_wanted {
                self.add(found, self.position);
                last_told = Some(found.revision);
            }
            self.position += found.bytes() as u64;
            if is_wanted && found.kind == change::SPLIT {
                return Ok(false);
            }
        }
        Ok(self.position == stream.end)
    }

    fn wants(&self, found: &Change<'_>) -> bool {
        let ChangePlan {
            first,
            end,
            unsent,
            kinds,
            ..
        } = self.plan;
        let is_below = |bound: &[u8]| bound.is_empty() || found.key < bound;
        if found.kind == change::SPLIT {
            return true;
        }
        let is_of_kind = kinds.unbounded_shr(found.kind.into()) & 1 == 1;
        is_of_kind && found.key >= first && is_below(end) && is_below(unsent)
    }

    fn add_keys(&mut self, view: &ReadView) -> Result<(), StoreError> {
        let (place, ChangePlan { unsent, end, .. }) = (view.place(), self.plan);
        if place.scope.system || !place.scope.covers(unsent, end) {
            return Err(StoreError::HistoryLost);
        }
        let mut rows = view.rows(range_rows(place.data.number(), unsent, end));
        rows.seek_to_first();
        let mut looked = self.changes.len();
        while let Some((key, row)) = rows.item() {
            let key = &key[PREFIX_BYTES..];
            if looked >= LOOK_BYTES_MAX || self.is_full() {
                self.unsent = key.to_vec();
                return Ok(());
            }
            looked += CHANGE_HEADER_BYTES + key.len() + row.len();
            if let Some(Stored {
                revision,
                bytes: value,
                ..
            }) = Stored::open_at(row, view.applied().time)?
            {
                self.add(
                    Change {
                        kind: change::PUT,
                        cause: 0,
                        revision,
                        key,
                        value,
                    },
                    0,
                );
            }
            rows.next();
        }
        self.unsent.clear();
        Ok(rows.status()?)
    }

    fn is_full(&self) -> bool {
        self.changes.len() > self.plan.page_bytes
    }

    fn add(&mut self, change: Change<'_>, position: u64) {
        let value = if self.plan.keys_only {
            &[]
        } else {
            change.value
        };
        Change { value, ..change }.encode(position, &mut self.changes);
    }

    fn finish(&self, last: u64, out: &mut Vec<u8>) {
        let mut builder =
            FlatBufferBuilder::with_capacity(self.changes.len() + self.unsent.len() + 128);
        let fields = fbs::ChangePageArgs {
            position: self.position,
            last,
            unsent: Some(builder.create_vector(&self.unsent)),
            changes: Some(builder.create_vector(&self.changes)),
        };
        let page = fbs::ChangePage::create(&mut builder, &fields);
        builder.finish_minimal(page);
        out.extend_from_slice(builder.finished_data());
    }
}

/// Reads a change log sequentially.
struct Stream<'v> {
    view: &'v ReadView,
    end: u64,
    /// The position of `bytes[0]`. It is always at a page boundary.
    from: u64,
    bytes: Vec<u8>,
}

impl<'v> Stream<'v> {
    /// Fails with `HistoryLost` unless a change begins at `position`. A value can contain bytes
    /// that resemble a change header, so this walks forward from the first change of the page.
    fn open(view: &'v ReadView, position: u64, end: u64) -> Result<Stream<'v>, StoreError> {
        let mut stream = Stream {
            view,
            end,
            from: position - position % PAGE_BYTES,
            bytes: Vec::new(),
        };
        if position >= end {
            return Ok(stream);
        }
        let mut at = stream.add_page()?.ok_or(StoreError::HistoryLost)?;
        while at < position {
            at += stream.change_at(at)?.bytes() as u64;
        }
        (at == position)
            .then_some(stream)
            .ok_or(StoreError::HistoryLost)
    }

    fn change_at(&mut self, position: u64) -> Result<Change<'_>, StoreError> {
        let header = self.read(position, CHANGE_HEADER_BYTES)?;
        let header = fbs::ChangeHeader(header.try_into().expect("read() returns the requested length"));
        let key = usize::from(header.key_length());
        let length = CHANGE_HEADER_BYTES + key + header.value_length() as usize;
        if header.position() != position || length > CHANGES_BYTES_MAX {
            return Err(StoreError::HistoryLost);
        }
        let (key, value) = self.read(position, length)?[CHANGE_HEADER_BYTES..].split_at(key);
        Ok(Change {
            kind: header.kind(),
            cause: header.cause(),
            revision: header.revision(),
            key,
            value,
        })
    }

    fn read(&mut self, position: u64, length: usize) -> Result<&[u8], StoreError> {
        if position + length as u64 > self.end {
            return Err(StoreError::HistoryLost);
        }
        let at = (position % PAGE_BYTES) as usize;
        let passed = position - at as u64 - self.from;
        self.bytes.drain(..self.bytes.len().min(passed as usize));
        self.from += passed;
        while self.bytes.len() < at + length {
            self.add_page()?;
        }
        Ok(&self.bytes[at..at + length])
    }

    /// Appends the next page to the buffer. Returns the position of the first change that begins in
    /// that page, if any.
    fn add_page(&mut self) -> Result<Option<u64>, StoreError> {
        let home = session_prefix(self.view.place().home.number());
        let number = (self.from + self.bytes.len() as u64) / PAGE_BYTES;
        let row = self.view.get(&home, &history_page(number))?;
        let (start, bytes) = open_page(number, row.as_deref(), self.end)?;
        self.bytes.extend_from_slice(bytes);
        Ok(start)
    }
}
