//! The storage engine: the WAL and the store together in one data directory.

mod apply;
mod crash;
mod disks;
mod evaluate;
mod failures;
mod flushes;
mod folder;
mod groups;
mod install;
mod install_refused;
mod lock;
mod open;
mod reads;
mod recover;
mod remove;
mod repair;
mod restore;
mod snapshot;
mod split;
mod stream;
mod union;
