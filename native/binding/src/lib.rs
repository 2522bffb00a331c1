//! The Node.js addon: the only crate that uses N-API.
//!
//! Input: numbers, and buffers that are borrowed from JavaScript for the duration of one call.
//! Output: numbers, and bytes written into borrowed buffers. Hot paths create no objects.
//! Out of scope: storage logic. Each export is a thin wrapper around
//! `eraft_core::engine::EngineHandle`.
//! May import: `eraft_core`.
//!
//! No reference to a JavaScript value is kept in a static or on another thread, except for each
//! `EngineHandle`'s progress callback, a weak threadsafe function. The `code` property of a thrown
//! error is one of those in `ts/base/errors.ts`. Start reading at `engine.rs`.

pub mod allocator; // public to avoid dead-code warnings
pub mod backup_filter; // public to avoid dead-code warnings
mod convert;
pub mod cpu; // public to avoid dead-code warnings
mod engine;
#[cfg(target_os = "linux")]
mod errno_shim;
mod objects;
mod options;
pub mod panics; // public to avoid dead-code warnings
pub mod sockets; // public to avoid dead-code warnings
#[cfg(target_os = "linux")]
mod static_destructors;
mod tasks;
