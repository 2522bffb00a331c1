//! One store: what is evaluated and what is written, by whom it is read, and in which order.
//!
//! Applying has two steps. *Evaluate* takes records into the open burst of their group and tells what comes of each. *Write*
//! closes the burst and writes it to RocksDB. Evaluation goes on meanwhile, into the next burst.
//!
//! SAFETY: results are given out before anything is written.
//! Claim:   a result, once out, is what every replica makes of the record, also this one after a crash.
//! Why:     the state machine is RocksDB with the closed burst upon it and the open one upon that. Evaluation looks from the
//!          top: into the open burst, then into RocksDB, and refuses (`Busy`) to look further while a closed burst stands
//!          between them. So it sees all records before its own and nothing else, wherever bursts end. A burst is
//!          written with the applied index in one batch: a crash loses it as a whole, and it is evaluated again from the
//!          log, to the same end.
//! Rests:   records are handed over when they are committed and on this disk (the engine); nothing that decides a
//!          result comes from elsewhere than log and state.
//! Checked: `tests/store/model.rs`, where bursts, writes and crashes fall anywhere; `tests/store/evaluate.rs`.
//!
//! `writing.rs` has the second step. Locks, in this order: `writing`, for as long as a write lasts; that of the group in `fronts`, for a call of evaluate; `published`, for moments.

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

/// How far a group is applied: index, term and log time (ms) of the last record. `revision` is the last one that any applied
/// record has taken. `cluster` is the id of the cluster: what its first blank record carries; zeros until that is applied.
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
    /// Encode what becomes of each batch. Without, nothing is encoded but what sessions store.
    pub results: bool,
    /// Never wait for a disk: where RocksDB would stall, or a value is not in memory, `Busy`.
    pub no_slowdown: bool,
}

/// The state machine of all groups of a replica. Share it as `Arc<Store>`: reads go on beside evaluation and writing.
///
/// Dropping it does not flush; what is not flushed is applied again from the log. A `ReadView` keeps the files open.
pub struct Store {
    views: Mutex<Views>,
    pub(super) cuts: Mutex<Cuts>,
    pub(super) writing: Mutex<Writing>,
    pub(super) fronts: Fronts,
    pub(super) published: Mutex<Published>,
    pub(super) database: Arc<Database>,
    pub(super) recent: RecentValues,
    pub(super) digested: Mutex<Option<Digested>>,
    /// Keys deleted since the last flush.
    pub(super) deletions: AtomicU32,
    /// Bytes written since then.
    pub(super) written: AtomicU64,
    /// Of the database, when it was last asked how far each group is flushed.
    pub(super) flushed_version: AtomicU64,
    limits: StoreLimits,
}

impl Store {
    /// Opens the store in `path`, or creates it. Reads the session tables of all groups.
    ///
    /// `identity` says whose it is: cluster and replica, 1 to 64 bytes, written into a new store and compared with that
    /// of an existing one (`Identity`). `Version`, `Damaged`, `DiskFull` and `Io` leave everything as it was.
    pub fn open(path: &Path, identity: &[u8], options: StoreOptions) -> Result<Store, StoreError> {
        assert!(
            (1..=64).contains(&identity.len()),
            "an identity of {} bytes",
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

    /// Those that have a state, ascending.
    pub fn groups(&self) -> Vec<u32> {
        let published = self.published.lock();
        let groups = published.groups.iter();
        let applied = groups.filter(|(_, progress)| progress.applied.index > 0);
        let mut groups: Vec<u32> = applied.map(|(group, _)| *group).collect();
        groups.sort_unstable();
        groups
    }

    /// How far the group is applied: evaluated, written, and seen by reads. No I/O.
    pub fn applied(&self, group: u32) -> Applied {
        self.published.lock().applied(group)
    }

    /// The applied index that a crash would leave, as last seen by `open`, `flush` or `refresh_flushed`. No I/O.
    pub fn flushed(&self, group: u32) -> u64 {
        self.published
            .lock()
            .groups
            .get(&group)
            .map_or(0, |progress| progress.flushed)
    }

    /// Evaluates records that follow each other and what was evaluated before; tells how far that is now.
    ///
    /// May end early, at the end of a record, when the open burst has grown large: compare the index that comes back, write,
    /// and call again with the rest. With `mode.results`, appends one block for each record to `results` (see
    /// `Burst::record`): final, whatever happens to the write.
    ///
    /// On an error nothing has changed, `results` included. `Busy`: a record needs what a closed burst holds, or, with
    /// `no_slowdown`, what is on a disk; or the last record has split the group, which is to be written first. `Log`: a record cannot be applied, now or ever; a panic is such an error, too.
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
                format!("a defect in eraft: {panic}"),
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

    /// The memory that is held by what is evaluated and not closed, about.
    pub fn open_bytes(&self, group: u32) -> usize {
        self.fronts.open_bytes(group)
    }

    /// The last record has split the group: that is to be written now.
    pub fn is_splitting(&self, group: u32) -> bool {
        let slot = self.fronts.find(group);
        slot.is_some_and(|slot| slot.lock().open.split.is_some())
    }

    /// The memory that is held by the open bursts of all groups but `others`.
    pub fn open_bytes_without(&self, others: &[u32]) -> usize {
        self.fronts.open_bytes_without(others)
    }

    /// The group that holds most of it, except `others`.
    pub fn fullest_without(&self, others: &[u32]) -> Option<u32> {
        self.fronts.fullest_without(others)
    }

    /// Evaluates, then writes: for whoever does not need the results before. Errors are those of either.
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

    /// To be called every second or so: compactions rest as long as that holds nobody up. Some microseconds.
    pub fn pace_compactions(&self) {
        self.database.haste.judge(&self.database);
    }

    /// Sizes and states, for metrics. Some microseconds.
    pub fn status(&self) -> StoreStatus {
        let sessions = self.fronts.sessions();
        let views = self.views.lock().len() + self.cuts.lock().len();
        status(&self.database, views, sessions)
    }

    /// RocksDB slows writes down, or has stopped them, because flushes or compactions lag.
    pub fn is_stalled(&self) -> bool {
        super::status::is_stalled(&self.database)
    }
}
