//! The incarnations file: this data directory's recent starts, and the node's record of its peers.
//!
//! Each start has an id made of a counter and 40 random bits. Nodes exchange these ids and remember
//! the latest one of each peer. If a directory is replaced by an older copy of itself, its peers
//! remember an incarnation that the copy does not contain, which shows that it may have lost votes
//! and entries. ts/host/members/openings.ts handles that case.
//!
//! ```text
//! 0       8         12      16              20              24
//! | magic | version | count | record length | reason length | ids u64 …, membership record …, rollback reason … | crc32c |
//! ```
//! Little-endian; lengths are in bytes. A corrupt or missing file counts as empty, so peers treat
//! the node as rolled back.

use std::io;
use std::path::Path;

use super::error::EngineError;
use super::lock::io_error;
use crate::sys::{self, FileSystem};

pub const OPENINGS_FILE: &str = "openings";
const MAGIC: [u8; 8] = *b"eraft op";
const VERSION: u32 = 1;
const HEAD_BYTES: usize = 24;
/// The number of low bits of an incarnation id that are random.
const RANDOM_BITS: u32 = 40;
/// Older incarnations are dropped. No peer is expected to miss this many restarts.
const OPENINGS_MAX: usize = 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Openings {
    /// Incarnation ids, oldest first.
    own: Vec<u64>,
    /// The multi-Raft layer's opaque record about the other nodes.
    pub notes: Vec<u8>,
    /// The reason to suspect that this directory was rolled back. Empty if there is none, or once
    /// all groups are repaired.
    pub doubt: String,
}

impl Openings {
    /// @throws ERAFT_IO
    pub fn read(fs: &dyn FileSystem, dir: &Path) -> Result<Openings, EngineError> {
        let path = dir.join(OPENINGS_FILE);
        match sys::read_file(fs, &path) {
            Ok(bytes) => Ok(Openings::decode(&bytes).unwrap_or_default()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Openings::default()),
            Err(error) => Err(io_error(&path, &error)),
        }
    }

    /// Durably replaces the file.
    pub fn write(&self, fs: &dyn FileSystem, dir: &Path) -> io::Result<()> {
        sys::write_file_durably(fs, &dir.join(OPENINGS_FILE), &self.encode())
    }

    /// Adds a new incarnation.
    pub fn begin(&mut self, random: u64) {
        let before = self.own.last().map_or(0, |last| last >> RANDOM_BITS);
        let count = (before + 1).min(u64::MAX >> RANDOM_BITS);
        self.own
            .push(count << RANDOM_BITS | random >> (u64::BITS - RANDOM_BITS));
        let old = self.own.len().saturating_sub(OPENINGS_MAX);
        self.own.drain(..old);
    }

    /// Returns the current incarnation id, or 0 if there is none.
    pub fn current(&self) -> u64 {
        self.own.last().copied().unwrap_or(0)
    }

    /// Returns true if the incarnation belongs to this directory. Also true for any incarnation
    /// older than the oldest one retained.
    pub fn has(&self, opening: u64) -> bool {
        let oldest = self.own.first().map_or(0, |first| first >> RANDOM_BITS);
        opening >> RANDOM_BITS < oldest || self.own.contains(&opening)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        let lengths = [self.own.len(), self.notes.len(), self.doubt.len()];
        bytes.extend(VERSION.to_le_bytes());
        bytes.extend(
            lengths
                .iter()
                .flat_map(|length| (*length as u32).to_le_bytes()),
        );
        bytes.extend(self.own.iter().flat_map(|opening| opening.to_le_bytes()));
        bytes.extend(&self.notes);
        bytes.extend(self.doubt.as_bytes());
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Openings> {
        let (body, checksum) = bytes.split_last_chunk::<4>()?;
        let number = |at: usize| Some(u32::from_le_bytes(body.get(at..at + 4)?.try_into().ok()?));
        if crc32c::crc32c(body) != u32::from_le_bytes(*checksum)
            || !body.starts_with(&MAGIC)
            || number(8)? != VERSION
        {
            return None;
        }
        let [count, notes, doubt] = [number(12)?, number(16)?, number(20)?].map(|n| n as usize);
        let (own, rest) = body.get(HEAD_BYTES..)?.split_at_checked(count * 8)?;
        let (notes, rest) = rest.split_at_checked(notes)?;
        let of = |bytes: &[u8]| u64::from_le_bytes(bytes.try_into().expect("eight bytes"));
        (rest.len() == doubt).then(|| Openings {
            own: own.chunks_exact(8).map(of).collect(),
            notes: notes.to_vec(),
            doubt: String::from_utf8_lossy(rest).into_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A supervisor can restart a crash-looping node a thousand times within an hour or two.
    #[test]
    fn a_copy_is_found_out_however_often_its_folder_was_opened() {
        let mut folder = Openings::default();
        for start in 0..3 * OPENINGS_MAX as u64 {
            let mut copy = folder.clone();
            folder.begin(start << 50);
            copy.begin(!start);
            assert!(folder.has(folder.current()) && !copy.has(folder.current()));
            assert!(folder.own.iter().all(|&own| folder.has(own)));
        }
        assert!(
            folder.has(1 << RANDOM_BITS),
            "an incarnation older than the retained ones is accepted"
        );
        assert_eq!(Openings::decode(&folder.encode()), Some(folder));
    }
}
