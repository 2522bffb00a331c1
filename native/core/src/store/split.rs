//! A group parts with some of its keys, or with all: another one has them from then on, in the same space. Nothing is copied.
//!
//! ```text
//! evaluated   the burst ends with the record, and notes the split
//! written     one batch with the burst, the states of both groups, and where the log of the new one begins
//! published   the new group can be read, and is told as a birth
//! ```
//! SAFETY: every key belongs to one group at every moment.
//! Claim:   a crash leaves the group whole, or both parts; and what comes of the record follows from the log alone.
//! Why:     both states are in one batch. The record is judged by the bounds that the records before have left. Whether the new
//!          group is made here depends on this replica: it may have come by a snapshot, or have gone already. The old
//!          one gives up the keys all the same.
//! Rests:   no record is evaluated behind a split before that is written (`Busy`). States come and go under the lock of `writing`
//!          alone, and only when no closed burst could make the same group (`write_closed`).
//! Checked: tests/store/split.rs; tests/engine/split.rs, where the power fails at every file operation.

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

/// A group that a split has made here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Birth {
    pub group: u32,
    pub parent: u32,
    /// As of the split record: the log of the new group begins behind it.
    pub applied: Applied,
    /// The `ConfState` with which it begins.
    pub conf: Vec<u8>,
}

/// What becomes of a group that is split.
pub(super) struct Parted {
    /// From here on.
    pub(super) place: Arc<Place>,
    pub(super) off: Off,
}

/// The keys that it parts with.
pub(super) enum Off {
    /// They make another group.
    Made(Arc<Place>, Birth),
    /// Another replica of that group is here, or was: the rows go.
    Given(Space, [Rows; 2]),
}

impl Burst<'_> {
    /// A split that cannot be done is no error: nothing happens.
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
    /// What is to be written for a split of `parent` that was found possible.
    pub(super) fn part(
        &mut self,
        parent: u32,
        place: &Place,
        applied: Applied,
        split: Split,
    ) -> Parted {
        let (rest, off) = place.scope.split(&split.key).expect("it is possible");
        let (staying, going) = place.loans.split(&off);
        let data = match rest.has_all_keys() {
            true => self.spaces.draw(), // the other group has the old one for itself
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

/// Adds a group's state.
pub(super) fn put_state(batch: &mut Representation, group: u32, place: &Place, applied: Applied) {
    let state = State {
        data: place.data.number(),
        home: place.home.number(),
        scope: Scope::clone(&place.scope),
        applied,
    };
    batch.put(&METADATA, &state_key(group), &state.encode(), &[]);
}

/// Adds a group that a split makes, and where its log begins.
pub(super) fn put_birth(batch: &mut Representation, place: &Place, birth: &Birth) {
    put_state(batch, birth.group, place, birth.applied);
    place
        .loans
        .write(&Loans::default(), place.home.number(), batch);
    let conf = (birth.applied.index, birth.conf.clone());
    let note = LogBase::behind(&birth.applied, conf).encode();
    batch.put(&METADATA, &installed_key(birth.group), &note, &[]);
}
