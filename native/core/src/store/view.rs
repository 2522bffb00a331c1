//! One state of one group, held for those who read.

use std::sync::Arc;

use rocksdb::{DBPinnableSlice, DBRawIterator, ReadOptions, Snapshot};

use super::database::{Database, snapshot_options};
use super::keys::{Prefix, Rows};
use super::place::Place;
use super::{Applied, Store, StoreError};
use crate::command::ReadRequest;

/// One state of one group, unchanged as long as it is held. Clones share it, also across threads.
#[derive(Clone)]
pub struct ReadView(Arc<ViewState>);

struct ViewState {
    snapshot: PinnedSnapshot,
    group: u32,
    place: Arc<Place>,
    applied: Applied,
    /// The snapshot's sequence number.
    number: u64,
}

/// A snapshot together with the database it is of. Fields are dropped in this order.
pub(super) struct PinnedSnapshot {
    memory: ReadOptions,
    all: ReadOptions,
    snapshot: Snapshot<'static>,
    database: Arc<Database>,
}

impl PinnedSnapshot {
    pub(super) fn sequence_number(&self) -> u64 {
        self.snapshot.sequence_number()
    }
}

impl ReadView {
    pub(super) fn pin(database: &Arc<Database>) -> PinnedSnapshot {
        let database = Arc::clone(database);
        let snapshot = database.db.snapshot();
        // SAFETY: the snapshot borrows `database.db` for longer than the compiler can see.
        // Claim:   the reference within `snapshot` is valid until `snapshot` is dropped.
        // Why:     it points into the allocation of the `Arc`, which moving the `Arc` does not move, and which lives at
        //          least as long as the clone in `database`, the field that is dropped last.
        // Rests:   the order of the fields of `PinnedSnapshot`; `snapshot` is private and never handed out as 'static.
        // Checked: `tests/store/reads.rs`, a view that outlives its store.
        let snapshot = unsafe { std::mem::transmute::<Snapshot<'_>, Snapshot<'static>>(snapshot) };
        let (memory, all) = snapshot_options(&snapshot);
        PinnedSnapshot {
            memory,
            all,
            snapshot,
            database,
        }
    }

    pub(super) fn new(
        snapshot: PinnedSnapshot,
        group: u32,
        place: Arc<Place>,
        applied: Applied,
    ) -> ReadView {
        ReadView(Arc::new(ViewState {
            number: snapshot.sequence_number(),
            snapshot,
            group,
            place,
            applied,
        }))
    }

    /// Every command up to it is contained, and none beyond.
    pub fn revision(&self) -> u64 {
        self.0.applied.revision
    }

    /// The last record that is contained.
    pub(super) fn applied(&self) -> Applied {
        self.0.applied
    }

    pub fn group(&self) -> u32 {
        self.0.group
    }

    /// Where the group's rows stand, and which they are.
    pub(super) fn place(&self) -> &Place {
        &self.0.place
    }

    /// `NotHere`: another group has some of these keys, or rows of this kind. `Lent`: for a moment.
    pub(super) fn check(&self, request: &ReadRequest<'_>) -> Result<(), StoreError> {
        let loans = &self.place().loans;
        let may_change = |key| loans.may_change(key, request.needs);
        match self.place().has_keys(request.system, request.keys()) {
            true if loans.has_lent() && request.keys().any(may_change) => Err(StoreError::Lent),
            true => Ok(()),
            false => Err(StoreError::NotHere),
        }
    }

    /// The snapshot's sequence number.
    pub(super) fn number(&self) -> u64 {
        self.0.number
    }

    /// To look into memory alone.
    pub(super) fn in_memory(&self) -> &ReadOptions {
        &self.0.snapshot.memory
    }

    /// To look at the disk, too.
    pub(super) fn anywhere(&self) -> &ReadOptions {
        &self.0.snapshot.all
    }

    pub(super) fn get(
        &self,
        prefix: &Prefix,
        key: &[u8],
    ) -> Result<Option<DBPinnableSlice<'_>>, StoreError> {
        self.database()
            .get(&[&prefix[..], key].concat(), self.anywhere())
    }

    /// An iterator that stands nowhere yet.
    pub(super) fn rows(&self, (from, end): Rows) -> DBRawIterator<'_> {
        let mut options = ReadOptions::default();
        options.set_snapshot(self.snapshot());
        options.set_iterate_lower_bound(from);
        options.set_iterate_upper_bound(end);
        self.database().db.raw_iterator_opt(options)
    }

    pub(super) fn snapshot(&self) -> &Snapshot<'_> {
        &self.0.snapshot.snapshot
    }

    pub(super) fn database(&self) -> &Database {
        &self.0.snapshot.database
    }
}

impl Store {
    /// One snapshot of the present, with the revision that it contains. For the reads of one turn: keep it while any of
    /// them is under way, also on another thread, then drop it.
    ///
    /// One that was made before the group's state was replaced goes on to see the old one. None: the group has no state here, which is
    /// not to be taken for an empty one.
    pub fn view(&self, group: u32) -> Option<ReadView> {
        let published = self.published.lock();
        let snapshot = ReadView::pin(&self.database);
        let number = snapshot.sequence_number();
        let pending = published.pending.as_ref();
        let seen = pending.filter(|pending| number >= pending.visible_from);
        let (place, applied) = match seen.and_then(|pending| pending.of(group)) {
            Some(written) => written,
            None => {
                let state = published.state(group)?;
                (state.place.clone(), state.applied)
            }
        };
        Some(ReadView::new(snapshot, group, place, applied))
    }
}
