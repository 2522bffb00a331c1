//! Builders, reference models and drivers that the tests share.

mod actions;
pub mod batches;
pub mod damaged;
pub mod drafts;
pub mod driver;
pub mod engines;
pub mod installs;
pub mod lasting;
pub mod lingering;
pub mod logs;
pub mod model;
mod replies;
pub mod seeds;
pub mod shards;
pub mod snapshots;
pub mod stores;
pub mod stories;
pub mod waiting;
