//! The second step of apply: closes the open apply batches of several groups, and writes them to
//! RocksDB as one write batch.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::agenda::Agenda;
use super::fronts::Front;
use super::history::History;
use super::keys::{NEVER, data_prefix, timer_prefix};
use super::overlay::Overlay;
use super::place::Place;
use super::published::Pending;
use super::representation::Representation;
use super::split::{Off, Parted, put_birth, put_state};
use super::{Applied, Store, StoreError};

/// The state that the `Store::writer` lock protects.
#[derive(Default)]
pub(super) struct Writing {
    batch: Representation,
    /// The closed, unwritten apply batches whose writes are in `batch`. There is at most one per
    /// group.
    pub(super) closed: Vec<Closed>,
    /// An empty overlay, kept so that its memory is reused.
    spare: Overlay,
}

pub(super) struct Closed {
    pub(super) group: u32,
    pub(super) applied: Applied,
    pub(super) place: Arc<Place>,
    /// Set if the apply batch ends with a split.
    pub(super) off: Option<Off>,
    /// The initial change log of the split child, if there is one.
    history: History,
    timers: Overlay,
}

impl Closed {
    fn progress(&self) -> (u32, Arc<Place>, Applied) {
        (self.group, self.place.clone(), self.applied)
    }
}

impl Store {
    /// Calls `write_all` for one group, and returns its new applied position.
    pub fn write(&self, group: u32, no_slowdown: bool) -> Result<Applied, StoreError> {
        self.write_all(&[group], no_slowdown)?;
        Ok(self.applied(group))
    }

    /// Writes everything that these groups executed before the call, in one write batch. Concurrent
    /// calls are serialized.
    ///
    /// A write can fail with a disk error, or with `Busy` if `no_slowdown` is set. The apply
    /// batches then stay closed, and the next call for any group retries them. They cannot be
    /// discarded, because their results may already have been sent.
    pub fn write_all(&self, groups: &[u32], no_slowdown: bool) -> Result<(), StoreError> {
        let writing = &mut *self.writing.lock();
        self.write_closed(writing, no_slowdown)?;
        writing.batch.clear();
        for group in groups {
            self.close(*group, writing);
        }
        self.write_closed(writing, no_slowdown)
    }

    /// Closes the group's open apply batch, unless it is empty, and adds its writes to the write
    /// batch. Later records go into a new apply batch.
    fn close(&self, group: u32, writing: &mut Writing) {
        let (before, mut closed, overlay) = {
            let Some(slot) = self.fronts.find(group) else {
                return;
            };
            let front = &mut *slot.lock();
            if front.open.applied.index == front.closed {
                return;
            }
            let mut open = std::mem::take(&mut front.open);
            let (before, applied) = (front.place.clone(), open.applied);
            if !Arc::ptr_eq(&open.loans, &before.loans) {
                front.place = Place::clone(&before).with(open.loans.clone());
            }
            let off = open.split.take().map(|split| {
                let mut published = self.published.lock();
                let Parted { place, off } = published.part(group, &front.place, applied, split);
                (open.loans, front.place) = (place.loans.clone(), place);
                off
            });
            put_state(&mut writing.batch, group, &front.place, applied);
            let (timers, history) = (std::mem::take(&mut open.timers), open.history.of_part());
            slot.agenda.lock().closed();
            let spare = std::mem::take(&mut writing.spare);
            let (next, overlay) = open.close(
                &mut front.sessions,
                before.home.number(),
                &mut writing.batch,
                spare,
            );
            front.open = next;
            self.fronts.count(&slot, front.open.bytes());
            front.closed = applied.index;
            let closed = Closed {
                group,
                applied,
                place: front.place.clone(),
                off,
                history,
                timers,
            };
            (before, closed, overlay)
        };
        if let Some(Off::Made(place, birth)) = &closed.off {
            put_birth(&mut writing.batch, place, birth);
            closed
                .history
                .close(place.home.number(), &mut writing.batch);
        }
        closed
            .place
            .loans
            .write(&before.loans, before.home.number(), &mut writing.batch);
        let prefix = data_prefix(before.data.number());
        writing.batch.overlay(&prefix, &overlay);
        let prefix = timer_prefix(before.data.number());
        writing.batch.overlay(&prefix, &closed.timers);
        writing.closed.push(closed);
        writing.spare = overlay;
        writing.spare.clear();
    }

    pub(super) fn write_closed(
        &self,
        writing: &mut Writing,
        no_slowdown: bool,
    ) -> Result<(), StoreError> {
        if !writing.closed.is_empty() {
            self.write_batch(&writing.closed, &mut writing.batch, no_slowdown)?;
            self.publish(std::mem::take(&mut writing.closed));
        }
        Ok(())
    }

    /// Writes the write batch to RocksDB.
    ///
    /// SAFETY: a read snapshot's revision matches its contents exactly, even during a concurrent
    /// write.
    /// Claim:   a snapshot from `read_snapshot` contains all commands up to its revision, and no
    ///          others.
    /// Why:     every apply batch is written here, and each write in it consumes one RocksDB
    ///          sequence number. The sequence number at which the batch becomes visible is
    ///          therefore known in advance. A snapshot taken under the `published` lock either has
    ///          reached that number or precedes the whole batch. The `PendingWrite` remains until
    ///          the batch is published.
    /// Assumes: RocksDB makes a batch visible atomically. The `writer` lock allows one writer at a
    ///          time.
    /// Tested:  the assertion below; `tests/store/concurrent.rs`, read snapshots during writes.
    fn write_batch(
        &self,
        closed: &[Closed],
        batch: &mut Representation,
        no_slowdown: bool,
    ) -> Result<(), StoreError> {
        let visible_from = self.database.db.latest_sequence_number() + u64::from(batch.count());
        self.published.lock().pending = Some(Pending {
            visible_from,
            groups: closed.iter().map(Closed::progress).collect(),
        });
        self.recent.note(batch.hashes(), visible_from);
        let written = self.database.write(batch.finish(), no_slowdown);
        if written.is_err() {
            self.published.lock().pending = None;
        }
        written?;
        assert_eq!(
            self.database.db.latest_sequence_number(),
            visible_from,
            "RocksDB was written to without holding the writer lock"
        );
        self.deletions
            .fetch_add(batch.deletions(), Ordering::Relaxed);
        self.written
            .fetch_add(batch.bytes() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Makes the written apply batches, and any split children that they created, visible to
    /// readers atomically.
    fn publish(&self, mut closed: Vec<Closed>) {
        for closed in &mut closed {
            let slot = self.fronts.find(closed.group);
            let due_at = slot
                .as_ref()
                .map_or(NEVER, |slot| slot.agenda.lock().written(&closed.timers));
            if let Some(slot) = slot.filter(|_| closed.off.is_some() && due_at != NEVER) {
                slot.agenda.lock().parted(&closed.place.scope.end);
            }
            if let Some(Off::Made(place, birth)) = &closed.off {
                let history = std::mem::take(&mut closed.history);
                let front = Front::new(place.clone(), birth.applied, history);
                self.fronts
                    .insert(birth.group, (front, Agenda::new(due_at != NEVER)));
            }
        }
        let mut published = self.published.lock();
        published.pending = None;
        for closed in closed {
            published.written(closed);
        }
    }

    /// Returns true if `take_split_children` would return a group.
    pub fn has_births(&self) -> bool {
        !self.published.lock().births.is_empty()
    }

    /// Returns the groups that splits have created since the last call. Groups that existed when
    /// the store was opened are not included.
    pub fn take_births(&self) -> Vec<super::Birth> {
        std::mem::take(&mut self.published.lock().births)
    }
}
