//! From evaluated records to RocksDB: the open bursts of groups are closed, and written as one batch.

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

/// What the one that writes owns.
#[derive(Default)]
pub(super) struct Writing {
    batch: Representation,
    /// Whose bursts `batch` holds: closed, and not written yet. Each group once.
    pub(super) closed: Vec<Closed>,
    /// Empty; its memory is used again.
    spare: Overlay,
}

pub(super) struct Closed {
    pub(super) group: u32,
    pub(super) applied: Applied,
    pub(super) place: Arc<Place>,
    /// What the group parts with.
    pub(super) off: Option<Off>,
    /// With which the group begins that is made of that.
    history: History,
    timers: Overlay,
}

impl Closed {
    fn progress(&self) -> (u32, Arc<Place>, Applied) {
        (self.group, self.place.clone(), self.applied)
    }
}

impl Store {
    /// `write_all` for one group; tells how far it is applied then.
    pub fn write(&self, group: u32, no_slowdown: bool) -> Result<Applied, StoreError> {
        self.write_all(&[group], no_slowdown)?;
        Ok(self.applied(group))
    }

    /// Writes all that has been evaluated in these groups before the call, in one batch. Calls wait for each other.
    ///
    /// On an error, `Busy` (only with `no_slowdown`) or one of the disk, the bursts stay closed, and the next call tries
    /// again, for whichever groups: they are a matter of record by then, their results may be out.
    pub fn write_all(&self, groups: &[u32], no_slowdown: bool) -> Result<(), StoreError> {
        let writing = &mut *self.writing.lock();
        self.write_closed(writing, no_slowdown)?;
        writing.batch.clear();
        for group in groups {
            self.close(*group, writing);
        }
        self.write_closed(writing, no_slowdown)
    }

    /// Closes the group's open burst, if there is anything in it, and adds it to the batch. From here on, records are evaluated into the next one.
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

    /// Writes the batch.
    ///
    /// SAFETY: a view's revision is exactly what its snapshot contains, while another thread writes.
    /// Claim:   `view` never names a revision whose commands the snapshot lacks, or lacks one that it contains.
    /// Why:     every write goes through here, and each of its records takes one sequence number of RocksDB. So the
    ///          number from which on the write is visible is known before it begins, and a snapshot that is taken under
    ///          the lock of `published` either has that number or is from before. What is pending stays until it is published.
    /// Rests:   RocksDB makes a batch visible as a whole; one writer at a time, by the lock of `writing`.
    /// Checked: the assertion; `tests/store/concurrent.rs`, views during writes.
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
            "somebody else writes into the store"
        );
        self.deletions
            .fetch_add(batch.deletions(), Ordering::Relaxed);
        self.written
            .fetch_add(batch.bytes() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Everybody sees what was written, all of it at once; and the groups that it has made.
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

    /// Whether `take_births` has any.
    pub fn has_births(&self) -> bool {
        !self.published.lock().births.is_empty()
    }

    /// Groups that splits have made since the last call. Those that an opened store had are not among them.
    pub fn take_births(&self) -> Vec<super::Birth> {
        std::mem::take(&mut self.published.lock().births)
    }
}
