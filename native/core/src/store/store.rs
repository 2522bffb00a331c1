//! The `Store` type, and the first of the two steps that apply records.
//!
//! *Execute* computes the results of records, and collects their effects in the group's open apply
//! batch. *Write* (`Store::write_all`) closes that apply batch and writes it to RocksDB. During the
//! write, execution continues into the next apply batch.
//!
//! SAFETY: results are returned before anything is written.
//! Claim:   a returned result is the one that every replica computes for the record, including this
//!          replica after a crash.
//! Why:     the state consists of three layers: RocksDB, the closed apply batch and the open one. A
//!          lookup checks the open apply batch, then RocksDB, and fails with `Busy` if a closed
//!          apply batch lies between them. A record therefore sees exactly the records before it,
//!          regardless of apply batch boundaries. An apply batch is written atomically with the
//!          applied index, so a crash loses all of it, and replaying the log produces the same
//!          results.
//! Assumes: the storage engine passes in only records that are committed and locally durable
//!          (safety rule 4). Results depend only on the log and the state.
//! Tested:  `tests/store/model.rs`, with random apply batch boundaries, writes and crashes;
//!          `tests/store/evaluate.rs`.
//!
//! Lock order: `writer` (held for a whole write), then the group's lock in `apply_states` (held for
//! a call of `execute`), then `published` (held briefly).

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64};

use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use super::burst::{Burst, Context};
use super::cuts::Cuts;
use super::database::Database;
use super::digest::Digested;
use super::fronts::{Front, Fronts};
use super::history::History;
use super::loans::Loans;
use super::options::StoreLimits;
use super::place::Place;
use super::published::{Progress, Published};
use super::recent::RecentValues;
use super::spaces::{Left, Space};
use super::state::{groups_of, tombstones_of};
use super::status::{StoreStatus, status};
use super::unowned::unowned;
use super::views::Views;
use super::writing::Writing;
use super::{StoreError, StoreOptions};
use crate::panics::caught;
use crate::record::RecordView;

/// How far a group has applied its log. `index`, `term` and `time` (log time in ms) are those of
/// the last record, and `revision` is the last revision assigned. `cluster_id` comes from the first
/// no-op entry, and is all zeros until that entry is applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    pub index: u64,
    pub term: u64,
    pub time: u64,
    pub revision: u64,
    pub cluster: [u8; 16],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApplyMode {
    /// If true, a result is encoded for each client batch. If false, only the results that sessions
    /// store are encoded.
    pub results: bool,
    /// If true, an operation fails with `Busy` instead of waiting for a RocksDB stall or a disk
    /// read. This is for inline execution on a latency-sensitive thread.
    pub no_slowdown: bool,
}

/// The state machine of all groups of a node. Share it as `Arc<Store>`: reads run concurrently with
/// execution and writes.
///
/// Dropping the store does not flush it; unflushed records are applied again from the log. A
/// `ReadSnapshot` keeps the database open.
pub struct Store {
    views: Mutex<Views>,
    pub(super) cuts: Mutex<Cuts>,
    pub(super) writing: Mutex<Writing>,
    pub(super) fronts: Fronts,
    pub(super) published: Mutex<Published>,
    pub(super) database: Arc<Database>,
    pub(super) recent: RecentValues,
    pub(super) digested: Mutex<Option<Digested>>,
    pub(super) deletions: AtomicU32,
    pub(super) written: AtomicU64,
    /// RocksDB's super version when the flushed indexes were last refreshed.
    pub(super) flushed_version: AtomicU64,
    limits: StoreLimits,
}

impl Store {
    /// Opens or creates the store in `path`, and loads the session tables of all groups.
    ///
    /// `identity` has 1 to 64 bytes and identifies the cluster and the node. It is written into a
    /// new store. An existing store with another identity fails with `IdentityMismatch`. The errors
    /// `UnsupportedFormat`, `Corrupted`, `DiskFull` and `Io` leave the store unchanged.
    pub fn open(path: &Path, identity: &[u8], options: StoreOptions) -> Result<Store, StoreError> {
        assert!(
            (1..=64).contains(&identity.len()),
            "the store identity must have 1 to 64 bytes, but has {}",
            identity.len()
        );
        let database = Arc::new(Database::open(path, identity, &options)?);
        let groups = groups_of(&database.db)?;
        let mut published = Published {
            tombstones: tombstones_of(&database.db)?.into_iter().collect(),
            ..Published::default()
        };
        for (number, rows) in unowned(&database.db, &groups)? {
            let space = published.spaces.found(number);
            published.spaces.leave(Left {
                space,
                rows,
                is_settled: true,
            });
        }
        let fronts = Fronts::default();
        let mut spaces: FxHashMap<u32, Space> = FxHashMap::default();
        for (group, state) in groups {
            let [data, home] = [state.data, state.home].map(|number| {
                let found = || published.spaces.found(number);
                spaces.entry(number).or_insert_with(found).clone()
            });
            let loans = Loans::load(&database, state.home)?;
            let (place, applied) = (
                Place::new(data, home, state.scope).with(loans),
                state.applied,
            );
            fronts.insert(group, Front::load(&database, place.clone(), applied)?);
            let progress = Progress {
                place,
                applied,
                flushed: applied.index,
            };
            published.groups.insert(group, progress);
        }
        Ok(Store {
            views: Mutex::new(Views::new(options.view_seed, options.limits)),
            cuts: Mutex::default(),
            writing: Mutex::default(),
            fronts,
            published: Mutex::new(published),
            database,
            recent: RecentValues::new(options.recent_bytes(), options.view_seed),
            digested: Mutex::default(),
            deletions: AtomicU32::new(0),
            written: AtomicU64::new(0),
            flushed_version: AtomicU64::new(0),
            limits: options.limits,
        })
    }

    /// Returns the ids of the groups that have state, in ascending order.
    pub fn groups(&self) -> Vec<u32> {
        let published = self.published.lock();
        let groups = published.groups.iter();
        let applied = groups.filter(|(_, progress)| progress.applied.index > 0);
        let mut groups: Vec<u32> = applied.map(|(group, _)| *group).collect();
        groups.sort_unstable();
        groups
    }

    /// Returns the position up to which the group is executed, written and visible to reads. Does
    /// no I/O.
    pub fn applied(&self, group: u32) -> Applied {
        self.published.lock().applied(group)
    }

    /// Returns the applied index that would survive a crash, as last seen by `open`, `flush` or
    /// `refresh_flushed`. Does no I/O.
    pub fn flushed(&self, group: u32) -> u64 {
        self.published
            .lock()
            .groups
            .get(&group)
            .map_or(0, |progress| progress.flushed)
    }

    /// Executes consecutive records that follow the last executed one, and returns the new
    /// position.
    ///
    /// The call stops early, at a record boundary, when the open apply batch is full. Check the
    /// returned index, write the apply batch, and call again with the remaining records. If
    /// `mode.results` is set, one block per record is appended to `results` (see
    /// `Executor::execute_record`). These results are final, even if the later write fails.
    ///
    /// On an error, nothing has changed, including `results`:
    /// - `Busy`: a closed apply batch or a pending split must be written first, or `no_slowdown` is
    ///   set and the work would block.
    /// - `InvalidEntry`: a record can never be applied. A panic during execution is reported this
    ///   way too.
    pub fn evaluate<'r>(
        &self,
        group: u32,
        records: &mut dyn Iterator<Item = RecordView<'r>>,
        mode: ApplyMode,
        results: &mut Vec<u8>,
    ) -> Result<Applied, StoreError> {
        let slot = self.fronts.find_or_begin(group, || {
            let place = self.published.lock().begin(group);
            Front::new(place, Applied::default(), History::default())
        });
        let front = &mut *slot.lock();
        if front.open.split.is_some() {
            return Err(StoreError::Busy);
        }
        let context = Context {
            database: &self.database,
            sessions: &front.sessions,
            group,
            place: &front.place,
            mode,
            limits: self.limits,
            is_behind: front.closed > self.applied(group).index,
        };
        let before = results.len();
        let mark = front.open.begin();
        let timers = front.open.timers.writes().len();
        let mut burst = Burst::new(context, &mut front.open);
        let done = caught(|| {
            while !burst.is_large(results.len() - before) {
                let Some(record) = records.next() else { break };
                burst.record(record, results)?;
            }
            Ok(())
        });
        let index = front.open.applied.index + 1;
        let done = done.unwrap_or_else(|panic| {
            Err(StoreError::log(
                index,
                format!("internal error (a bug in eraft): {panic}"),
            ))
        });
        if let Err(error) = done {
            front.open.undo(mark);
            results.truncate(before);
            self.fronts.count(&slot, front.open.bytes());
            return Err(error);
        }
        self.fronts.count(&slot, front.open.bytes());
        slot.agenda
            .lock()
            .evaluated(&front.open.timers.writes()[timers..]);
        Ok(front.open.applied)
    }

    /// Returns the approximate memory use of the group's open apply batch.
    pub fn open_bytes(&self, group: u32) -> usize {
        self.fronts.open_bytes(group)
    }

    /// Returns true if the last executed record is a split, which must be written before execution
    /// continues.
    pub fn is_splitting(&self, group: u32) -> bool {
        let slot = self.fronts.find(group);
        slot.is_some_and(|slot| slot.lock().open.split.is_some())
    }

    /// Returns the memory use of the open apply batches of all groups except `excluded`.
    pub fn open_bytes_without(&self, others: &[u32]) -> usize {
        self.fronts.open_bytes_without(others)
    }

    /// Returns the group with the largest open apply batch, ignoring `excluded`.
    pub fn fullest_without(&self, others: &[u32]) -> Option<u32> {
        self.fronts.fullest_without(others)
    }

    /// Executes and then writes, for callers that do not need the results early. Returns the errors
    /// of either step.
    pub fn apply<'r>(
        &self,
        group: u32,
        records: &mut dyn Iterator<Item = RecordView<'r>>,
        mode: ApplyMode,
        results: &mut Vec<u8>,
    ) -> Result<Applied, StoreError> {
        self.evaluate(group, records, mode, results)?;
        self.write(group, mode.no_slowdown)
    }

    pub(super) fn database(&self) -> &Database {
        &self.database
    }

    pub(super) fn recent(&self) -> &RecentValues {
        &self.recent
    }

    pub(super) fn views(&self) -> &Mutex<Views> {
        &self.views
    }

    /// Turns compaction throttling on or off, depending on the compaction backlog. Call this about
    /// once per second. Takes a few microseconds.
    pub fn pace_compactions(&self) {
        self.database.haste.judge(&self.database);
    }

    /// Returns statistics for metrics. Takes a few microseconds.
    pub fn status(&self) -> StoreStatus {
        let sessions = self.fronts.sessions();
        let views = self.views.lock().len() + self.cuts.lock().len();
        status(&self.database, views, sessions)
    }

    /// Returns true if RocksDB has slowed down or stopped writes because flushes or compactions are
    /// lagging.
    pub fn is_stalled(&self) -> bool {
        super::status::is_stalled(&self.database)
    }
}
