//! `Engine`: groups come and go.

use eraft_core::engine::ErrorCode;
use eraft_core::store::{Birth, OpenLoan, Scope};
use napi::Result;
use napi::bindgen_prelude::Uint8Array;
use napi_derive::napi;

use crate::convert::{integer, number, to_js};
use crate::engine::Engine;

/// A group that a split has made here.
#[napi(object)]
pub struct EngineBirth {
    pub group: u32,
    /// The group that was split.
    pub parent: u32,
    /// Of the split record: the new log begins behind it.
    pub index: f64,
    pub term: f64,
    /// Its log time, ms.
    pub time: f64,
    /// The last revision that was taken before.
    pub revision: f64,
    /// The ConfState with which the group begins.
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

/// Which keys a group has.
#[napi(object)]
pub struct EnginePlace {
    /// The first key; empty: from the first of all.
    pub start: Uint8Array,
    /// Behind the last key; empty: to the last of all.
    pub end: Uint8Array,
    /// The rows are the cluster's own, and not those of clients.
    pub system: bool,
    /// What keys and values take on disk, about.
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

/// Keys that a group has lent or borrowed.
#[napi(object)]
pub struct EngineLoan {
    pub name: Uint8Array,
    /// The group that has borrowed them.
    pub home: u32,
    /// The least of them, as far as this group knows them.
    pub first: Uint8Array,
    /// The greatest.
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

/// A replica that was removed from this node.
#[napi(object)]
pub struct EngineRemoved {
    pub group: u32,
    /// Its id; those of the group with lower ones are gone as well.
    pub replica: f64,
}

#[napi]
impl Engine {
    /// Which keys the group has; null: it has no state here. Allocates.
    #[napi(catch_unwind)]
    pub fn place(&self, group: u32) -> Result<Option<EnginePlace>, ErrorCode> {
        let place = self.attachment.place(group).map_err(to_js)?;
        Ok(place.map(EnginePlace::from))
    }

    /// What the group has lent and borrowed, as applied. Allocates.
    #[napi(catch_unwind)]
    pub fn loans(&self, group: u32) -> Result<Vec<EngineLoan>, ErrorCode> {
        let loans = self.attachment.loans(group).map_err(to_js)?;
        Ok(loans.into_iter().map(EngineLoan::from).collect())
    }

    /// Groups that splits have made since the opening, each told once. Allocates.
    #[napi(catch_unwind)]
    pub fn births(&self) -> Result<Vec<EngineBirth>, ErrorCode> {
        let births = self.attachment.births().map_err(to_js)?;
        Ok(births.into_iter().map(EngineBirth::from).collect())
    }

    /// Has a split that `place` may have shown made a group that `births` has not told yet?
    #[napi(catch_unwind)]
    pub fn is_birth_due(&self) -> Result<bool, ErrorCode> {
        self.attachment.is_birth_due().map_err(to_js)
    }

    /// This node's replica of the group is gone for ever, and all with lower ids. An answer without bytes comes under `tag` when that is
    /// durable.
    #[napi(catch_unwind)]
    pub fn remove_group(&self, group: u32, replica: f64, tag: u32) -> Result<(), ErrorCode> {
        self.attachment
            .remove_group(group, integer("replica", replica)?, tag)
            .map_err(to_js)
    }

    /// All that were ever removed. Allocates.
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
