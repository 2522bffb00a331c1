//! The Node.js addon: the only crate that uses N-API.
//!
//! Input: numbers, and buffers that are borrowed from JavaScript for the duration of one call.
//! Output: numbers, and bytes written into borrowed buffers. Hot paths create no objects.
//! Out of scope: storage logic. The exports are thin wrappers around `eraft_core::engine`, and
//! around a few system calls that Node.js does not offer.
//! May import: `eraft_core`.
//!
//! No reference to a JavaScript value is kept in a static or on another thread, except for each
//! `EngineHandle`'s progress callback, a weak threadsafe function. The `code` property of a thrown
//! error is one of those in `ts/base/errors.ts`. Start reading at `engine.rs`.

mod convert;
mod engine;
#[cfg(target_os = "linux")]
mod errno_shim;
mod objects;
mod options;
#[cfg(target_os = "linux")]
mod static_destructors;
mod tasks;

// Only JavaScript calls these modules. They are public to avoid dead-code warnings.
pub mod allocator;
pub mod backup_filter;
pub mod cpu;
pub mod panics;
pub mod recovery;
pub mod sockets;
