//! Keys with a time to live: how they expire, and how the leader finds the expired ones to delete.
//! Start reading at `ttl.rs`.

pub(super) mod clock;
pub(super) mod expiry_index;
pub(super) mod expiry_search;
pub(super) mod timer;
pub(super) mod ttl;
