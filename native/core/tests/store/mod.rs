//! The state machine on RocksDB.

mod burst;
mod commands;
mod compactions;
mod concurrent;
mod digest;
mod evaluate;
mod expiry;
mod history;
mod layout;
mod limits;
mod loans;
mod locks;
mod model;
mod open;
mod reads;
mod removal;
mod replace;
mod sessions;
mod split;
mod split_model;
mod transact;
mod views;
