//! Shard splits. The parent hands some or all of its keys to a child group. The rows stay in the
//! same keyspace, so nothing is copied.
//!
//! ```text
//! execute   the split record ends the apply batch
//! write     one write batch holds the apply batch, both group states and the child's log base
//! publish   the child becomes readable, and `take_split_children` reports it
//! ```
//! SAFETY: every key belongs to exactly one group at all times.
//! Claim:   a crash leaves either the unsplit parent or both halves, and the effect of the record
//!          depends only on the log.
//! Why:     both group states are in one write batch. The split is validated against the key range
//!          that the preceding records produced. Only the local creation of the child depends on
//!          this node, where the child may already exist from a snapshot or have a tombstone. The
//!          parent gives up the keys in either case.
//! Assumes: no record after a split is executed until the split is written (`Busy`). Group states
//!          are created and deleted only under the `writer` lock, and only when no closed apply
//!          batch could create the same group (`write_closed`).
//! Tested:  tests/store/split.rs; tests/engine/split.rs, which simulates a power failure at every
//!          file operation.

use std::sync::Arc;

use super::burst::Burst;
use super::history::change;
use super::keys::{METADATA, Rows, installed_key, keyed_rows, state_key};
use super::loans::Loans;
use super::log_base::LogBase;
use super::place::Place;
use super::published::Published;
use super::representation::Representation;
use super::spaces::Space;
use super::state::State;
use super::{Applied, Scope};
use crate::command::Split;

/// A group that a split created on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Birth {
    pub group: u32,
    pub parent: u32,
    /// The position of the split record. The child's log begins after it.
    pub applied: Applied,
    /// The child's initial `ConfState`, encoded.
    pub conf: Vec<u8>,
}

/// The effects of a split.
pub(super) struct Parted {
    /// The parent's descriptor after the split.
    pub(super) place: Arc<Place>,
    pub(super) off: Off,
}

/// The destination of the keys that the parent gives up.
pub(super) enum Off {
    /// The keys form a new group on this node.
    Made(Arc<Place>, Birth),
    /// This node already has, or once had, a replica of the child. The parent's copy of the rows is
    /// deleted.
    Given(Space, [Rows; 2]),
}

impl Burst<'_> {
    /// Executes a split record. An invalid split is ignored, and is not an error.
    pub(super) fn split(&mut self, payload: &[u8]) {
        let (group, scope) = (self.context.group, &self.context.place.scope);
        let split = Split::decode(payload);
        let split = split.filter(|split| split.group != group && scope.split(&split.key).is_some());
        if let Some(split) = &split {
            self.announce(change::SPLIT, split.group.into(), &split.key, &[]);
        }
        self.open.split = split;
    }
}

impl Published {
    /// Computes the descriptors that result from a validated split of `parent`.
    pub(super) fn part(
        &mut self,
        parent: u32,
        place: &Place,
        applied: Applied,
        split: Split,
    ) -> Parted {
        let (rest, off) = place.scope.split(&split.key).expect("the split was validated during execution");
        let (staying, going) = place.loans.split(&off);
        let data = match rest.has_all_keys() {
            true => self.spaces.draw(), // the child takes over the old keyspace
            false => place.data.clone(),
        };
        let is_known =
            self.applied(split.group).index > 0 || self.tombstones.contains_key(&split.group);
        let off = if is_known {
            let rows = keyed_rows(place.data.number(), &off);
            Off::Given(place.data.clone(), rows)
        } else {
            let home = self.spaces.draw();
            let birth = Birth {
                group: split.group,
                parent,
                applied,
                conf: split.conf,
            };
            Off::Made(Place::new(place.data.clone(), home, off).with(going), birth)
        };
        Parted {
            place: Place::new(data, place.home.clone(), rest).with(staying),
            off,
        }
    }
}

/// Adds the row with a group's `GroupState` to `batch`.
pub(super) fn put_state(batch: &mut Representation, group: u32, place: &Place, applied: Applied) {
    let state = State {
        data: place.data.number(),
        home: place.home.number(),
        scope: Scope::clone(&place.scope),
        applied,
    };
    batch.put(&METADATA, &state_key(group), &state.encode(), &[]);
}

/// Adds a split child's group state, transaction locks and log base to `batch`.
pub(super) fn put_birth(batch: &mut Representation, place: &Place, birth: &Birth) {
    put_state(batch, birth.group, place, birth.applied);
    place
        .loans
        .write(&Loans::default(), place.home.number(), batch);
    let conf = (birth.applied.index, birth.conf.clone());
    let note = LogBase::behind(&birth.applied, conf).encode();
    batch.put(&METADATA, &installed_key(birth.group), &note, &[]);
}
