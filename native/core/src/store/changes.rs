//! Pages of a group's history, and of the keys that a watcher begins with.
//!
//! SAFETY: no gap between what is there and what changes.
//! Claim:   who applies all pages in order has the keys below `unsent` as they were at the page's position.
//! Why:     changes are told for those keys alone. Further keys are added only to a page that has reached the end of the history,
//!          out of the same view.
//! Rests:   a split ends a page, so the group still has the range then.
//! Checked: tests/store/history.rs

use flatbuffers::FlatBufferBuilder;

use super::history::{CHANGE_HEADER_BYTES, Change, Head, PAGE_BYTES, change, open_page};
use super::keys::{HISTORY_HEAD, PREFIX_BYTES, Stored, history_page, range_rows, session_prefix};
use super::{ReadView, Store, StoreError};
use crate::command::limits::{KEY_BYTES_MAX, REPLY_BYTES_MAX};
use crate::command::{ChangePlan, parse_changes};
use crate::generated::command::eraft::command as fbs;

/// Of the history or of the keys, looked at for one page.
const LOOK_BYTES_MAX: usize = 1024 * 1024;
/// The changes of one command stay together up to here.
const CHANGES_BYTES_MAX: usize = REPLY_BYTES_MAX - 2 * KEY_BYTES_MAX;

impl Store {
    /// Answers a `ChangeRequest`: appends a `ChangePage` to `out`. May read from the disk. A position that this replica has not reached
    /// gets an empty page.
    ///
    /// `HistoryLost`: the position is too old, or none at all. `NotHere`: the group has no state here.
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
    /// True: there are no more.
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

/// Reads a history forwards.
struct Stream<'v> {
    view: &'v ReadView,
    end: u64,
    /// Whole pages, from this position on.
    from: u64,
    bytes: Vec<u8>,
}

impl<'v> Stream<'v> {
    /// `HistoryLost`: no change begins at `position`. What stands there proves nothing: a value may look like a change.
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
        let header = fbs::ChangeHeader(header.try_into().expect("so many were read"));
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

    /// Returns where its first change begins.
    fn add_page(&mut self) -> Result<Option<u64>, StoreError> {
        let home = session_prefix(self.view.place().home.number());
        let number = (self.from + self.bytes.len() as u64) / PAGE_BYTES;
        let row = self.view.get(&home, &history_page(number))?;
        let (start, bytes) = open_page(number, row.as_deref(), self.end)?;
        self.bytes.extend_from_slice(bytes);
        Ok(start)
    }
}
