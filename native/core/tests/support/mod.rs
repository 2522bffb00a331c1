//! Builders, reference models and drivers that the tests share.

pub mod batches;
pub mod deferred_free_fs;
pub mod engines;
pub mod install_fixtures;
pub mod model;
mod replies;
pub mod seeds;
pub mod shards;
pub mod snapshots;
pub mod split_scenario;
pub mod stores;
pub mod strategies;
pub mod time_and_watch;
pub mod waiting;
mod wal_actions;
pub mod wal_corruption;
pub mod wal_driver;
pub mod wals;
