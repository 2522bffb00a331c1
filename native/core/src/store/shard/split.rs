//! Shard splits. The parent group hands the keys from the split key on to a new child group. The
//! rows stay under the same keyspace, so nothing is copied. A split passes through three steps:
//!
//! ```text
//! execute   the split record is validated, and becomes the last record of its apply batch
//! write     one RocksDB write holds the apply batch, the metadata (`GroupState`) of both groups,
//!           and the point at which the child's Raft log begins (`LogBase`)
//! publish   the child becomes readable, and `take_split_children` reports it
//! ```
//! SAFETY: every key belongs to exactly one group at all times.
//! Claim:   a crash leaves either the unsplit parent or both halves, and the effect of the record
//!          depends only on the log.
//! Why:     both group states are in one write batch. The split is validated against the key range
//!          that the preceding records produced. One thing differs between nodes: a node does not
//!          create the child's replica if it has already received that replica by snapshot, or has
//!          removed it. The parent gives up the keys regardless.
//! Assumes: the parent executes no further records until the split is written. Group states are
//!          created and deleted only under `Store::writer`, the lock for RocksDB writes. If an
//!          earlier write could create the same child, it finishes before this split is planned.
//! Tested:  tests/store/split.rs; tests/engine/split.rs, which simulates a power failure at every
//!          file operation.

use std::sync::Arc;

use super::descriptor::RangeDescriptor;
use super::group_state::put_group_state;
use super::log_base::LogBase;
use crate::command::Split;
use crate::store::db::keys::{RowRange, client_row_ranges, log_base_key};
use crate::store::db::keyspace::{Keyspace, Keyspaces};
use crate::store::db::write_batch::WriteBatchBuilder;
use crate::store::txn::lock_table::TxnLocks;
use crate::store::watch::change::{Change, ChangeKind};
use crate::store::watch::change_log::ChangeLog;
use crate::store::{AppliedPosition, KeyRange};

/// A group that a split created on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitChild {
    pub group: u32,
    pub parent: u32,
    /// The parent's position at the split record. The child's log begins after that record, and its
    /// clock and revision counter continue from the parent's.
    pub applied: AppliedPosition,
    /// The child's initial Raft configuration, encoded.
    pub conf: Vec<u8>,
}

impl SplitChild {
    /// Returns the start of the child's log. Its configuration takes effect at the split record.
    pub fn log_base(&self) -> LogBase {
        LogBase::after(&self.applied, Some((self.applied.index, self.conf.clone())))
    }
}

/// The destination of the keys that the parent gives up.
pub(in crate::store) enum SplitOff {
    /// The keys form a new group on this node.
    NewGroup(Arc<RangeDescriptor>, SplitChild),
    /// This node already has, or once had, a replica of the child. The parent's copy of the child's
    /// rows is deleted: the ranges of its data, timer and page rows in this keyspace.
    Discarded(Keyspace, [RowRange; 3]),
}

/// Executes a split record. The split is ignored if it is malformed, if the child has this
/// group's id, or if the range cannot be split at its key, for example because of an earlier
/// split.
pub(in crate::store) fn execute_split(
    change_log: &mut ChangeLog,
    log_time: u64,
    group: u32,
    key_range: &KeyRange,
    payload: &[u8],
) -> Option<Split> {
    let split = Split::decode(payload)
        .filter(|split| split.group != group && key_range.split(&split.key).is_some())?;
    // Tell watchers which group serves the keys from now on.
    let child_group = split.group;
    let event = Change::new(ChangeKind::Split { child_group }, &split.key, &[]);
    change_log.push(event, log_time);
    Some(split)
}

/// Computes the descriptors that result from a validated split of `parent`. `descriptor` is the
/// parent's descriptor before the split, and the first result is that after it.
pub(in crate::store) fn plan_split(
    keyspaces: &mut Keyspaces,
    child_exists_or_existed: bool,
    parent: u32,
    descriptor: &RangeDescriptor,
    applied: AppliedPosition,
    split: Split,
) -> (Arc<RangeDescriptor>, SplitOff) {
    let (parent_range, child_range) = descriptor
        .key_range
        .split(&split.key)
        .expect("the split was validated during execution");
    let (parent_locks, child_locks) = descriptor.txn_locks.split(&parent_range, &child_range);
    let parent_data_keyspace = match parent_range.has_all_keys() {
        // Only the cluster's first split leaves the parent with an unbounded range. The child takes
        // all client keys, with their keyspace. The parent then serves all system keys instead, in
        // a new keyspace.
        true => keyspaces.allocate(),
        false => descriptor.data_keyspace.clone(),
    };
    let split_off = if child_exists_or_existed {
        let rows = client_row_ranges(descriptor.data_keyspace.id(), &child_range);
        SplitOff::Discarded(descriptor.data_keyspace.clone(), rows)
    } else {
        // Client sessions, locks and other per-group rows have a keyspace of their own.
        let group_keyspace = keyspaces.allocate();
        let child = SplitChild {
            group: split.group,
            parent,
            applied,
            conf: split.conf,
        };
        let data_keyspace = descriptor.data_keyspace.clone();
        let descriptor =
            RangeDescriptor::new(data_keyspace, group_keyspace, child_range, child_locks);
        SplitOff::NewGroup(descriptor, child)
    };
    let group_keyspace = descriptor.group_keyspace.clone();
    let parent = RangeDescriptor::new(
        parent_data_keyspace,
        group_keyspace,
        parent_range,
        parent_locks,
    );
    (parent, split_off)
}

/// Adds a split child's group state, transaction locks and log base to `batch`.
pub(in crate::store) fn put_split_child(
    batch: &mut WriteBatchBuilder,
    descriptor: &RangeDescriptor,
    child: &SplitChild,
) {
    put_group_state(batch, child.group, descriptor, child.applied);
    // The difference from an empty lock table is all of the child's locks.
    descriptor
        .txn_locks
        .write_diff(&TxnLocks::default(), descriptor.group_keyspace.id(), batch);
    batch.put_metadata(&log_base_key(child.group), &child.log_base().encode());
}
