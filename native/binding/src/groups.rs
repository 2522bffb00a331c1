//! The `Engine` methods for key ranges, transaction locks, splits and replica removal.

use eraft_core::engine::ErrorCode;
use eraft_core::store::{Birth, OpenLoan, Scope};
use napi::Result;
use napi::bindgen_prelude::Uint8Array;
use napi_derive::napi;

use crate::convert::{integer, number, to_js};
use crate::engine::Engine;

/// A group that a split has created on this node.
#[napi(object)]
pub struct EngineBirth {
    pub group: u32,
    /// The group that was split.
    pub parent: u32,
    /// The index of the split entry. The child's log starts after it.
    pub index: f64,
    pub term: f64,
    /// The log time of the split entry, in milliseconds.
    pub time: f64,
    /// The last revision assigned before the split.
    pub revision: f64,
    /// The child's initial ConfState.
    pub conf: Uint8Array,
}

impl From<Birth> for EngineBirth {
    fn from(birth: Birth) -> EngineBirth {
        EngineBirth {
            group: birth.group,
            parent: birth.parent,
            index: number(birth.applied.index),
            term: number(birth.applied.term),
            time: number(birth.applied.time),
            revision: number(birth.applied.revision),
            conf: Uint8Array::new(birth.conf),
        }
    }
}

/// A group's key range and size.
#[napi(object)]
pub struct EnginePlace {
    /// The inclusive lower bound. Empty means unbounded.
    pub start: Uint8Array,
    /// The exclusive upper bound. Empty means unbounded.
    pub end: Uint8Array,
    /// True if the group holds system keys rather than client data.
    pub system: bool,
    /// The approximate size of the keys and values on disk.
    pub bytes: f64,
}

impl From<(Scope, u64)> for EnginePlace {
    fn from((scope, bytes): (Scope, u64)) -> EnginePlace {
        EnginePlace {
            start: Uint8Array::new(scope.start),
            end: Uint8Array::new(scope.end),
            system: scope.system,
            bytes: number(bytes),
        }
    }
}

/// A transaction lock in which a group is the participant or the coordinator.
#[napi(object)]
pub struct EngineLoan {
    pub name: Uint8Array,
    /// The coordinator's group id.
    pub home: u32,
    /// The lowest locked key recorded in this group.
    pub first: Uint8Array,
    /// The highest locked key recorded in this group.
    pub last: Uint8Array,
}

impl From<OpenLoan> for EngineLoan {
    fn from(loan: OpenLoan) -> EngineLoan {
        let [first, last] = loan.edges.map(Uint8Array::new);
        EngineLoan {
            name: Uint8Array::new(loan.name.to_vec()),
            home: loan.home,
            first,
            last,
        }
    }
}

/// The tombstone of a replica that was removed from this node.
#[napi(object)]
pub struct EngineRemoved {
    pub group: u32,
    /// The replica's id. The tombstone also covers the group's lower replica ids.
    pub replica: f64,
}

#[napi]
impl Engine {
    /// Returns the group's key range and size, or null if it has no state on this node. Allocates.
    #[napi(catch_unwind)]
    pub fn place(&self, group: u32) -> Result<Option<EnginePlace>, ErrorCode> {
        let place = self.attachment.place(group).map_err(to_js)?;
        Ok(place.map(EnginePlace::from))
    }

    /// Returns the group's applied transaction locks. Allocates.
    #[napi(catch_unwind)]
    pub fn loans(&self, group: u32) -> Result<Vec<EngineLoan>, ErrorCode> {
        let loans = self.attachment.loans(group).map_err(to_js)?;
        Ok(loans.into_iter().map(EngineLoan::from).collect())
    }

    /// Returns the groups that splits have created since the previous call. Allocates.
    #[napi(catch_unwind)]
    pub fn births(&self) -> Result<Vec<EngineBirth>, ErrorCode> {
        let births = self.attachment.births().map_err(to_js)?;
        Ok(births.into_iter().map(EngineBirth::from).collect())
    }

    /// Returns true if a split, which `descriptor` may already reflect, has created a group that
    /// `takeSplitChildren` has not returned yet.
    #[napi(catch_unwind)]
    pub fn is_birth_due(&self) -> Result<bool, ErrorCode> {
        self.attachment.is_birth_due().map_err(to_js)
    }

    /// Permanently removes this node's replica of the group, and tombstones all replica ids up to
    /// the given one. An empty response with `tag` arrives when the removal is durable.
    #[napi(catch_unwind)]
    pub fn remove_group(&self, group: u32, replica: f64, tag: u32) -> Result<(), ErrorCode> {
        self.attachment
            .remove_group(group, integer("replica", replica)?, tag)
            .map_err(to_js)
    }

    /// Returns the tombstones of all removed replicas. Allocates.
    #[napi(catch_unwind)]
    pub fn removed_groups(&self) -> Result<Vec<EngineRemoved>, ErrorCode> {
        let removed = self.attachment.removed().map_err(to_js)?;
        let removed = removed.into_iter().map(|(group, replica)| EngineRemoved {
            group,
            replica: number(replica),
        });
        Ok(removed.collect())
    }
}
