//! The snapshot format: the state of one group at one index, used for lagging followers,
//! backups and inspection.
//!
//! Input: a header and rows (`Encoder` produces bytes, `Writer` a file), or parts from a file or a
//! peer (`Reader`, `Verifier`).
//! Output: verified parts, and files that get their final name only once they are complete and
//! durable.
//! Out of scope: reading and writing rows (`store`), and deciding when to create or install a
//! snapshot (`engine`).
//! May import: `bytes`, `command` (its limits), `record`, `sys`.
//!
//! The header is part 0. A transfer sends one part at a time.
//! `docs/internals/snapshot-format.md` specifies the bytes. Start reading at `header.rs`.

mod compress;
mod encoder;
mod error;
mod format;
mod header;
mod reader;
mod rows;
mod verify;
mod writer;

pub use encoder::Encoder;
pub use error::SnapshotError;
pub use format::{
    CHUNK_BYTES_MAX, CHUNK_TARGET_BYTES, PART_BYTES_MAX, SnapshotKey, Summary, TRAILER_BYTES,
    snapshot_name,
};
pub use header::{
    CONF_BYTES_MAX, DecodedHeader, HEADER_BYTES_MIN, Header, Origin, SnapshotId, SnapshotKind,
    VERSION, part_bytes,
};
pub use reader::Reader;
pub use rows::{Row, Rows};
pub use verify::Verifier;
pub use writer::Writer;

/// The private decoders that `native/fuzz` tests.
#[doc(hidden)]
pub mod internals {
    pub use super::format::{CHUNK_HEADER_BYTES, chunk_checksum, is_trailer};
}
