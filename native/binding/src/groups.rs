//! The `Engine` methods for key ranges, transaction locks, splits and replica removal. Each Raft
//! group serves one key range; a split moves its upper keys to a new *child* group. "Allocates"
//! marks methods that create JavaScript objects, and so should stay off hot paths.

use eraft_core::engine::ErrorCode;
use eraft_core::store::{KeyRange, SplitChild, TxnLockInfo};
use napi::Result;
use napi::bindgen_prelude::Uint8Array;
use napi_derive::napi;

use crate::convert::{to_js_error, to_js_number, to_u64};
use crate::engine::Engine;

/// A group that a split has created on this node.
#[napi(object)]
pub struct EngineSplitChild {
    pub group: u32,
    /// The group that was split.
    pub parent: u32,
    /// The log index of the parent's entry that made the split. The child's log starts after it.
    pub index: f64,
    pub term: f64,
    /// The log time at the split entry, in milliseconds. Log time is a clock that the leader stores
    /// in each entry.
    pub time: f64,
    /// The last revision (a per-group command counter, as in etcd) assigned before the split.
    pub revision: f64,
    /// The child's initial Raft configuration, encoded.
    pub conf: Uint8Array,
}

impl From<SplitChild> for EngineSplitChild {
    fn from(child: SplitChild) -> EngineSplitChild {
        EngineSplitChild {
            group: child.group,
            parent: child.parent,
            index: to_js_number(child.applied.index),
            term: to_js_number(child.applied.term),
            time: to_js_number(child.applied.time),
            revision: to_js_number(child.applied.revision),
            conf: Uint8Array::new(child.conf),
        }
    }
}

/// A group's key range and size.
#[napi(object)]
pub struct EngineDescriptor {
    /// The inclusive lower bound. Empty means unbounded.
    pub start: Uint8Array,
    /// The exclusive upper bound. Empty means unbounded.
    pub end: Uint8Array,
    /// True if the group holds system keys (cluster metadata) rather than client data.
    pub system: bool,
    /// The approximate size of the keys and values on disk.
    pub bytes: f64,
}

impl From<(KeyRange, u64)> for EngineDescriptor {
    fn from((key_range, bytes): (KeyRange, u64)) -> EngineDescriptor {
        EngineDescriptor {
            start: Uint8Array::new(key_range.start),
            end: Uint8Array::new(key_range.end),
            system: key_range.system,
            bytes: to_js_number(bytes),
        }
    }
}

/// A lock of a cross-shard transaction (two-phase commit), in which this group is a participant or
/// the coordinator.
#[napi(object)]
pub struct EngineTxnLock {
    /// The lock's unique 16-byte id, which the TypeScript code calls its name.
    pub name: Uint8Array,
    /// The coordinator's group id.
    pub coordinator: u32,
    /// The lowest locked key. A participant's lock covers only the keys in its own range.
    pub first: Uint8Array,
    /// The highest locked key.
    pub last: Uint8Array,
}

impl From<TxnLockInfo> for EngineTxnLock {
    fn from(lock: TxnLockInfo) -> EngineTxnLock {
        let [first, last] = lock.key_bounds.map(Uint8Array::new);
        EngineTxnLock {
            name: Uint8Array::new(lock.lock_id.to_vec()),
            coordinator: lock.coordinator,
            first,
            last,
        }
    }
}

/// The tombstone of a replica: a durable mark that it was removed from this node, which keeps it
/// from being created again.
#[napi(object)]
pub struct EngineTombstone {
    pub group: u32,
    /// The removed replica's id. This is not a node id: each replica that is added to a group gets
    /// a higher id than the earlier ones. The tombstone also applies to all lower ids.
    pub replica_id: f64,
}

#[napi]
impl Engine {
    /// Returns the group's key range and size, or null if the group has not applied an entry or
    /// installed a snapshot on this node. Allocates.
    #[napi(catch_unwind)]
    pub fn descriptor(&self, group: u32) -> Result<Option<EngineDescriptor>, ErrorCode> {
        let descriptor = self.handle.key_range_and_size(group).map_err(to_js_error)?;
        Ok(descriptor.map(EngineDescriptor::from))
    }

    /// Returns the transaction locks in the group's applied state. Allocates.
    #[napi(catch_unwind)]
    pub fn transaction_locks(&self, group: u32) -> Result<Vec<EngineTxnLock>, ErrorCode> {
        let locks = self.handle.transaction_locks(group).map_err(to_js_error)?;
        Ok(locks.into_iter().map(EngineTxnLock::from).collect())
    }

    /// Returns the groups that splits have created since the previous call. Allocates.
    #[napi(catch_unwind)]
    pub fn take_split_children(&self) -> Result<Vec<EngineSplitChild>, ErrorCode> {
        let children = self.handle.take_split_children().map_err(to_js_error)?;
        Ok(children.into_iter().map(EngineSplitChild::from).collect())
    }

    /// Returns true if a split has created a group that `takeSplitChildren` has not returned yet.
    /// In that case, `descriptor` may already return the parent's reduced range.
    #[napi(catch_unwind)]
    pub fn has_unreported_split_child(&self) -> Result<bool, ErrorCode> {
        self.handle
            .has_unreported_split_child()
            .map_err(to_js_error)
    }

    /// Permanently removes this node's replica of the group, and records a tombstone for all
    /// replica ids up to `replica_id`. `tag` is a request id that the caller chooses. When the
    /// removal is durable, `takeResponses` returns an empty response with that tag.
    #[napi(catch_unwind)]
    pub fn remove_group(&self, group: u32, replica_id: f64, tag: u32) -> Result<(), ErrorCode> {
        self.handle
            .remove_group(group, to_u64("replicaId", replica_id)?, tag)
            .map_err(to_js_error)
    }

    /// Returns the tombstones of all removed replicas. Allocates.
    #[napi(catch_unwind)]
    pub fn tombstones(&self) -> Result<Vec<EngineTombstone>, ErrorCode> {
        let tombstones = self.handle.tombstones().map_err(to_js_error)?;
        let tombstones = tombstones
            .into_iter()
            .map(|(group, replica_id)| EngineTombstone {
                group,
                replica_id: to_js_number(replica_id),
            });
        Ok(tombstones.collect())
    }
}
