//! Read snapshots: a RocksDB snapshot together with the group state that it contains.

use std::sync::Arc;

use rocksdb::{DBPinnableSlice, DBRawIterator, ReadOptions, Snapshot};

use super::database::{Database, snapshot_options};
use super::keys::{Prefix, Rows};
use super::place::Place;
use super::{Applied, Store, StoreError};
use crate::command::ReadRequest;

/// An immutable view of one group's state. Clones share the snapshot, and may be sent to other
/// threads.
#[derive(Clone)]
pub struct ReadView(Arc<ViewState>);

struct ViewState {
    snapshot: PinnedSnapshot,
    group: u32,
    place: Arc<Place>,
    applied: Applied,
    number: u64,
}

/// A RocksDB snapshot that keeps its database alive. The field order matters, because fields are
/// dropped in this order.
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
        // SAFETY: this extends the lifetime of the snapshot's borrow of `database.db` to 'static.
        // Claim:   the reference inside `snapshot` is valid until `snapshot` is dropped.
        // Why:     it points into the `Arc`'s allocation, which does not move. The clone in the
        //          `database` field keeps that allocation alive, and is dropped last.
        // Assumes: the field order of `OwnedSnapshot`. `snapshot` is private, and is never exposed
        //          with the 'static lifetime.
        // Tested:  `tests/store/reads.rs`, a read snapshot that outlives its store.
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

    /// Returns the revision of the snapshot. It contains all commands up to this revision, and no
    /// later ones.
    pub fn revision(&self) -> u64 {
        self.0.applied.revision
    }

    /// Returns the position of the last record that the snapshot contains.
    pub(super) fn applied(&self) -> Applied {
        self.0.applied
    }

    pub fn group(&self) -> u32 {
        self.0.group
    }

    pub(super) fn place(&self) -> &Place {
        &self.0.place
    }

    /// Fails with `WrongShard` if the group does not serve the requested keys, and with `KeyLocked`
    /// if a transaction lock blocks one of them.
    pub(super) fn check(&self, request: &ReadRequest<'_>) -> Result<(), StoreError> {
        let loans = &self.place().loans;
        let may_change = |key| loans.may_change(key, request.needs);
        match self.place().has_keys(request.system, request.keys()) {
            true if loans.has_lent() && request.keys().any(may_change) => Err(StoreError::Lent),
            true => Ok(()),
            false => Err(StoreError::NotHere),
        }
    }

    /// Returns RocksDB's sequence number of the snapshot.
    pub(super) fn number(&self) -> u64 {
        self.0.number
    }

    /// Returns options for reads that must not access the disk.
    pub(super) fn in_memory(&self) -> &ReadOptions {
        &self.0.snapshot.memory
    }

    /// Returns options for reads that may access the disk.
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

    /// Returns an iterator over a range of rows. The caller must seek it first.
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
    /// Takes a snapshot of the group's applied state. The reads of one turn share it: keep it while
    /// any of them is running, on any thread, and then drop it. If the group's state is replaced
    /// later, the snapshot still sees the old state.
    ///
    /// Returns `None` if the group has no state on this node. Do not treat that as an empty group.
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
