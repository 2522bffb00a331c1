//! The read leases that this node holds, in a form that any thread can check. `ts/multiraft`
//! decides when a lease starts and ends. The rule numbers refer to docs/internals/read-leases.md.
//!
//! SAFETY: a read that meets the `ReadCondition` from `Leases::condition` is linearizable.
//! Claim:   it returns what its keys held in the committed log at some moment during the read.
//! Why:     when the clock is checked, the lease is usable, so every committed entry has been
//!          submitted and recorded here. The keys are looked up after that. An applied state that
//!          has reached `applied_index_min` thus lacks no entry that was committed at the check and
//!          changes them, and it has only committed entries. The recorded indexes never decrease,
//!          so a hash collision or a truncated log only makes the condition stricter. The clock and
//!          the keys are checked under one lock, so both belong to the same lease.
//! Assumes: one thread submits entries and starts leases. It submits an entry before it sends or
//!          acknowledges it, and before it starts a lease that depends on it.
//! Tested:  test/integration/storage/leases.test.ts

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use parking_lot::RwLock;
use rustc_hash::FxHashMap;

use super::clock::Clock;
use crate::command::{Action, BatchView, batches, parse_batch};
use crate::record::{self, KIND_COMMANDS, RecordView};
use crate::store::{KeyedHasher, ReadCondition};

/// The size of `Lease::slots`. If 100 keys have unapplied writes, hash collisions cause a false
/// positive for about one in 400 of the other keys.
const SLOT_COUNT: usize = 4096;

/// Whether a linearizable read can be served under a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseCheck {
    Ready,
    /// The unapplied entry at this index may change one of the keys.
    AfterApplying(u64),
    Refused,
}

pub(crate) struct Leases {
    by_group: RwLock<FxHashMap<u32, Lease>>,
    hasher: KeyedHasher,
    clock: Clock,
    /// The number of keys that `EngineHandle::get_leased` has read.
    pub read_count: AtomicU64,
}

struct Lease {
    expires_at_ms: f64,
    /// The highest log time of a submitted entry, or of the leader at the end of the lease.
    log_time_horizon: AtomicU64,
    /// An estimate of the leader's log time, minus the time on the lease clock.
    log_time_offset: AtomicI64,
    /// The index of the last entry that may change any key.
    all_keys_index: AtomicU64,
    /// For each hash, the index of the last entry that changes a key with that hash. As in a Bloom
    /// filter, a write raises two slots, and a read uses the lower of the two.
    slots: Box<[AtomicU64]>,
    /// True if a read has tried to use the lease since the last `take_was_read`.
    was_read: AtomicBool,
}

impl Leases {
    pub fn new(clock: Clock, seed: u64) -> Leases {
        Leases {
            by_group: RwLock::default(),
            hasher: KeyedHasher::new(seed),
            clock,
            read_count: AtomicU64::new(0),
        }
    }

    /// Begins or extends a lease. `log_time` estimates the leader's current log time.
    /// `last_index` is the last index of the group's log.
    pub fn start(
        &self,
        group: u32,
        expires_at_ms: f64,
        log_time_horizon: u64,
        log_time: u64,
        last_index: u64,
    ) {
        let mut by_group = self.by_group.write();
        let lease = by_group.entry(group).or_insert_with(|| Lease {
            expires_at_ms,
            log_time_horizon: AtomicU64::new(0),
            log_time_offset: AtomicI64::new(0),
            // The keys of the earlier entries were not recorded.
            all_keys_index: AtomicU64::new(last_index),
            slots: (0..SLOT_COUNT).map(|_| AtomicU64::new(0)).collect(),
            was_read: AtomicBool::new(false),
        });
        lease.expires_at_ms = expires_at_ms;
        *lease.log_time_offset.get_mut() = self.offset_of(log_time);
        raise(&lease.log_time_horizon, log_time_horizon);
    }

    pub fn end(&self, group: u32) {
        self.by_group.write().remove(&group);
    }

    pub fn end_all(&self) {
        self.by_group.write().clear();
    }

    /// Returns the log time from which a read under the lease computes remaining TTLs, or `None` if
    /// the group has no usable lease.
    pub fn log_time(&self, group: u32) -> Option<f64> {
        let by_group = self.by_group.read();
        let (lease, now) = (by_group.get(&group)?, self.clock.lease_ms());
        let offset = lease.log_time_offset.load(Ordering::Relaxed);
        (now < lease.expires_at_ms).then(|| (now.floor() + offset as f64).max(0.0))
    }

    fn offset_of(&self, log_time: u64) -> i64 {
        log_time as i64 - self.clock.lease_ms() as i64
    }

    pub fn take_was_read(&self, group: u32) -> bool {
        let by_group = self.by_group.read();
        let lease = by_group.get(&group);
        lease.is_some_and(|lease| lease.was_read.swap(false, Ordering::Relaxed))
    }

    /// Records which keys the records of leased groups may change (rule 8).
    pub fn on_submitted(&self, records: &[u8]) {
        let by_group = self.by_group.read();
        if by_group.is_empty() {
            return;
        }
        for record in record::records_without_checksum_check(records).map_while(Result::ok) {
            if let Some(lease) = by_group.get(&record.header().group) {
                self.add_record(lease, &record);
            }
        }
    }

    /// Returns the condition under which `keys` may be read, and the time at which the lease
    /// expires. Returns `None` if the group has no usable lease (rule 9).
    pub fn condition<'k>(
        &self,
        group: u32,
        keys: impl IntoIterator<Item = &'k [u8]>,
    ) -> Option<(ReadCondition, f64)> {
        let by_group = self.by_group.read();
        let lease = by_group.get(&group)?;
        // Writing only once keeps the cache line shared among the reading threads.
        if !lease.was_read.load(Ordering::Relaxed) {
            lease.was_read.store(true, Ordering::Relaxed);
        }
        if !self.is_before(lease.expires_at_ms) {
            return None;
        }
        let key_indexes = keys.into_iter().map(|key| {
            let [first, second] = self.slots_of(lease, key);
            u64::min(first.load(Ordering::SeqCst), second.load(Ordering::SeqCst))
        });
        let all_keys_index = lease.all_keys_index.load(Ordering::SeqCst);
        let condition = ReadCondition {
            applied_index_min: key_indexes.fold(all_keys_index, u64::max),
            log_time_horizon: lease.log_time_horizon.load(Ordering::SeqCst),
        };
        Some((condition, lease.expires_at_ms))
    }

    /// Returns true if the lease clock has not reached `expires_at_ms`.
    pub fn is_before(&self, expires_at_ms: f64) -> bool {
        self.clock.lease_ms() < expires_at_ms
    }

    fn add_record(&self, lease: &Lease, record: &RecordView<'_>) {
        let header = record.header();
        raise(&lease.log_time_horizon, header.time);
        let offset = self.offset_of(header.time);
        lease.log_time_offset.fetch_max(offset, Ordering::Relaxed);
        let names_its_keys = header.kind == KIND_COMMANDS
            && batches(record.payload()).all(|bytes| {
                let batch = bytes.ok().and_then(|(bytes, _)| parse_batch(bytes).ok());
                batch.is_some_and(|batch| self.add_batch(lease, &batch, header.index))
            });
        if !names_its_keys {
            raise(&lease.all_keys_index, header.index);
        }
    }

    /// Returns false if the batch may change, lock or move a key that it does not name.
    fn add_batch(&self, lease: &Lease, batch: &BatchView<'_>, index: u64) -> bool {
        for command in batch.commands() {
            match command.action {
                Action::Operation(..)
                | Action::Touch { .. }
                | Action::Expire
                | Action::Lock(..) => {
                    for slot in self.slots_of(lease, command.key) {
                        raise(slot, index);
                    }
                }
                Action::Transact { .. }
                | Action::Condition(_)
                | Action::Register { .. }
                | Action::RetainChanges
                | Action::BackupRecord { .. }
                | Action::ReclaimPages { .. } => {}
                _ => return false,
            }
        }
        !batch.cross_shard
    }

    fn slots_of<'l>(&self, lease: &'l Lease, key: &[u8]) -> [&'l AtomicU64; 2] {
        let hash = self.hasher.hash(key);
        [hash, hash >> 32].map(|bits| &lease.slots[bits as usize % SLOT_COUNT])
    }
}

fn raise(number: &AtomicU64, at_least: u64) {
    number.fetch_max(at_least, Ordering::SeqCst);
}
