//! The state of a shard's replica as a whole: its key range and metadata, Raft snapshots, splits,
//! merges and removal. Start reading at `descriptor.rs`.

pub(super) mod descriptor;
pub(super) mod digest;
pub(super) mod export;
pub(super) mod group_state;
pub(super) mod key_range;
pub(super) mod live_bytes;
pub(super) mod log_base;
pub(super) mod merge;
pub(super) mod position;
pub(super) mod published;
pub(super) mod replace;
pub(super) mod scrub;
pub(super) mod split;
