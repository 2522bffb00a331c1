//! Finds keys whose timers are due, a bounded number at a time, so that the leader can propose
//! their deletion.

use flatbuffers::FlatBufferBuilder;

use super::agenda::{Key, Stretch};
use super::keys::{NEVER, PREFIX_BYTES, Stored, timer_rows};
use super::{ReadView, Store, StoreError};
use crate::command::kind;
use crate::generated::command::eraft::command as fbs;

/// The target size of a span. Finding one due timer reads this many, and each span takes about a
/// hundred bytes of memory.
const STRETCH_TIMERS: usize = 64;
/// The limits of one search: timers read, keys found, and bytes of those keys.
const LOOKS_MAX: usize = 32 * 1024;
const KEYS_MAX: usize = 8 * 1024;
const BYTES_MAX: usize = 256 * 1024;
/// The base number of keys per search. It is small because deleting the keys delays other commands.
/// Twice the arrival rate of new timers is added to it, so that expiry keeps up with writers.
const KEYS_MIN: usize = 128;

impl Store {
    /// Returns a log time before which no key of the group expires, considering all executed
    /// records. Returns `None` if the group has no timers. Does no I/O.
    pub fn due_at(&self, group: u32) -> Option<u64> {
        let due = self.fronts.find(group)?.agenda.lock().due_at();
        (due != NEVER).then_some(due)
    }

    /// Appends a `CommandBatch` of expire commands for keys that are due at the applied log time.
    /// Appends nothing if there are none. More keys may be due as long as `earliest_expiry` has
    /// passed. Reads from disk.
    pub fn expired(&self, group: u32, out: &mut Vec<u8>) -> Result<(), StoreError> {
        let slot = self.fronts.find(group).ok_or(StoreError::NotHere)?;
        let _alone = slot.search.lock();
        let inflow = slot.agenda.lock().take_inflow();
        let mut search = Search {
            keys_max: KEYS_MAX.min(KEYS_MIN + 2 * inflow),
            time: self.applied(group).time,
            ..Search::default()
        };
        let (mut walked, mut outcome) = (Vec::new(), Ok(()));
        while !search.is_enough() && outcome.is_ok() {
            let Some(stretch) = slot.agenda.lock().take(search.time) else {
                break;
            };
            // Take the snapshot after the check-out. Each timer is then either in the snapshot, or
            // added to the index later.
            let view = self.view(group).ok_or(StoreError::NotHere);
            let found = view.and_then(|view| search.walk(&view, &stretch));
            let found = found.unwrap_or_else(|error| {
                outcome = Err(error);
                (stretch.due, Vec::new())
            });
            walked.push((stretch.first, found));
        }
        // Check the spans in by ascending key, so that none is merged into a span that is still
        // checked out.
        walked.sort_by(|(a, _), (b, _)| a.cmp(b));
        let mut agenda = slot.agenda.lock();
        for (first, (front, others)) in walked {
            agenda.give_back(&first, front, others);
        }
        search.finish(out);
        outcome
    }
}

#[derive(Default)]
struct Search {
    time: u64,
    keys_max: usize,
    looks: usize,
    commands: Vec<fbs::CommandHeader>,
    keys: Vec<u8>,
}

impl Search {
    fn is_enough(&self) -> bool {
        self.looks >= LOOKS_MAX
            || self.commands.len() >= self.keys_max
            || self.keys.len() >= BYTES_MAX
    }

    /// Collects the due keys of a span, and returns the arguments for `ExpiryIndex::check_in`.
    /// Their spans stay due, because the proposal that deletes the keys may be lost.
    fn walk(
        &mut self,
        view: &ReadView,
        stretch: &Stretch,
    ) -> Result<(u64, Vec<(Key, u64)>), StoreError> {
        let scope = &view.place().scope;
        let space = view.place().data.number();
        let (own, asked) = (
            timer_rows(space, &scope.start, &scope.end),
            timer_rows(space, &stretch.first, &stretch.end),
        );
        let end = own.1.min(asked.1);
        let mut timers = view.rows((own.0.max(asked.0).min(end.clone()), end));
        timers.seek_to_first();
        self.looks += STRETCH_TIMERS;
        let (mut pieces, mut count) = (vec![(stretch.first.clone(), NEVER)], 0);
        while let Some((key, row)) = timers.item() {
            let (key, due) = (&key[PREFIX_BYTES..], Stored::open(row)?.revision);
            if count > 0 && count % STRETCH_TIMERS == 0 {
                if self.is_enough() {
                    pieces.push((key.into(), stretch.due));
                    break;
                }
                pieces.push((key.into(), NEVER));
            }
            let (_, first_due) = pieces.last_mut().expect("the list starts with one span");
            *first_due = due.min(*first_due);
            if due <= self.time {
                self.commands.push(fbs::CommandHeader::new(
                    kind::EXPIRE,
                    0,
                    0,
                    key.len() as u32,
                    0,
                    0,
                    0,
                ));
                self.keys.extend_from_slice(key);
            }
            (count, self.looks) = (count + 1, self.looks + 1);
            timers.next();
        }
        timers.status()?;
        let is_small = count < STRETCH_TIMERS / 4 && pieces[0].1 > self.time;
        Ok(if is_small {
            (pieces[0].1, Vec::new())
        } else {
            (NEVER, pieces)
        })
    }

    fn finish(&self, out: &mut Vec<u8>) {
        if self.commands.is_empty() {
            return;
        }
        let mut builder = FlatBufferBuilder::new();
        let fields = fbs::CommandBatchArgs {
            commands: Some(builder.create_vector(&self.commands)),
            data: Some(builder.create_vector(&self.keys)),
            ..Default::default()
        };
        let batch = fbs::CommandBatch::create(&mut builder, &fields);
        builder.finish_minimal(batch);
        out.extend_from_slice(builder.finished_data());
    }
}
