//! A file system abstraction that lets tests inject faults.
//!
//! `RealFileSystem` calls the operating system. `MemoryFileSystem` keeps everything in memory,
//! loses unsynced data in a simulated crash, and fails operations on request. Both return plain
//! `io::Error`s and know nothing about file contents. Start reading at the `File` and `FileSystem`
//! traits.
//!
//! `space`, `quota` and `permissions` bypass the abstraction, and apply only to real disks.
//!
//! May import: nothing of this crate.

mod file_shrinker;
mod file_system;
mod memory;
mod memory_state;
mod permissions;
mod prng;
mod quota;
mod real;
mod space;

pub(crate) use file_shrinker::{FileShrinker, IO_CHUNK_BYTES};
pub(crate) use file_system::unless_missing;
pub use file_system::{
    DIRECT_ALIGN, File, FileSystem, Lock, OpenMode, is_resource_exhaustion, read_exact_at,
    read_file, write_all_at, write_file_durably,
};
pub use memory::MemoryFileSystem;
pub use memory_state::Fault;
pub(crate) use permissions::{
    effective_user, find_file_of_other_user, make_private, owner_locked_out, restrict_to_owner,
};
pub use prng::Prng;
pub use quota::Quota;
pub(crate) use quota::used_bytes;
pub use real::RealFileSystem;
pub(crate) use real::lock_without_writing;
pub(crate) use space::Space;
