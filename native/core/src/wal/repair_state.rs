//! The repair state of a corrupted WAL, stored in the file `damage`. It records which part of the
//! WAL is intact, which segments are set aside, and which votes and entries each group may have
//! acknowledged.
//!
//! The file is made durable before repair changes any segment, and is kept until every group is
//! repaired. A healthy WAL does not have this file. docs/internals/log-format.md specifies its
//! bytes.

use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::WalError;
use super::items::{decode_base, encode_base};
use super::layout::FORMAT_VERSION;
use super::types::{Base, Damage, Vote};
use crate::bytes::{nonzero, put_u32, put_u64, u32_at, u64_at};
use crate::sys::{self, FileSystem};

const MAGIC: u32 = u32::from_le_bytes(*b"eDMG");
const HEADER_BYTES: usize = 72;
const GROUP_HEADER_BYTES: usize = 88;
/// A longer description is truncated.
const DESCRIPTION_CHARS_MAX: usize = 1024;

/// Progress of the repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The segments to set aside may still have their original names.
    Planned = 1,
    /// The segments are set aside. Any segment after the intact range was created since then.
    SetAside = 2,
}

/// The prefix of the WAL that precedes the first corruption.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IntactRange {
    pub first_segment: u64,
    pub last_segment: u64,
    /// End of the last intact frame, in `last_segment`.
    pub end_offset: u64,
    /// Sequence number of the first frame after the range.
    pub next_sequence: u64,
    /// Checksum of the last intact frame, which the next frame's header must repeat.
    pub last_checksum: u32,
}

/// The state of one group, as far as it could be read from the corrupted WAL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupRepairState {
    pub group: u32,
    /// The highest index and term found in the WAL, before or after the corruption, and the vote in
    /// that term. `is_exact` is true if the group cannot have acknowledged anything beyond them.
    /// The recovered term and vote are never lower than these, even after the group is repaired.
    pub damage: Damage,
    /// The last compacted entry. The recovered log must not start before it.
    pub base: Base,
    /// The index and bytes of a Raft configuration, used if the intact range has none for the
    /// group.
    pub conf: Option<(u64, Vec<u8>)>,
    /// True once the group has again received every entry that it may have acknowledged.
    pub repaired: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairState {
    pub stage: Stage,
    /// Identifies this repair in the names of the segments that it sets aside.
    pub id: u64,
    /// `None` if no segment is intact.
    pub intact: Option<IntactRange>,
    /// Numbers of the segments to set aside. The last segment of the intact range is copied,
    /// because its intact part stays in use. All later segments are renamed.
    pub segments_to_set_aside: Vec<u64>,
    pub groups: Vec<GroupRepairState>,
}

pub fn repair_state_path(dir: &Path) -> PathBuf {
    dir.join("damage")
}

/// Returns the path of a segment that was set aside. The file is kept for manual inspection; eraft
/// never reads it again.
pub fn set_aside_path(dir: &Path, segment: u64, id: u64) -> PathBuf {
    dir.join(format!("{segment:016x}-{id:016x}.damaged"))
}

impl RepairState {
    pub fn last_intact_segment(&self) -> Option<u64> {
        self.intact.map(|intact| intact.last_segment)
    }

    /// Reads the repair state of the WAL in `dir`. Returns `None` if there is none.
    pub fn read(fs: &dyn FileSystem, dir: &Path) -> Result<Option<Self>, WalError> {
        let path = repair_state_path(dir);
        let bytes = sys::unless_missing(sys::read_file(fs, &path));
        let Some(bytes) = bytes.map_err(WalError::io("read", &path))? else {
            return Ok(None);
        };
        match (Self::decode(&bytes), verified_version(&bytes)) {
            (Some(repair_state), _) => Ok(Some(repair_state)),
            (None, Some(found)) if found != FORMAT_VERSION => {
                Err(WalError::UnsupportedFormat { file: path, found })
            }
            (None, _) => Err(WalError::Corrupted {
                file: path,
                offset: 0,
                group: None,
                first_index: 1,
                last_index: None,
                reason: "the repair state of an earlier corruption is itself corrupted",
            }),
        }
    }

    /// Durably replaces the file.
    pub fn write(&self, fs: &dyn FileSystem, dir: &Path) -> Result<(), WalError> {
        let path = repair_state_path(dir);
        sys::write_file_durably(fs, &path, &self.encode()).map_err(WalError::io("write", &path))
    }

    /// Durably removes the file.
    pub fn remove(fs: &dyn FileSystem, dir: &Path) -> Result<(), WalError> {
        let path = repair_state_path(dir);
        fs.remove(&path).map_err(WalError::io("remove", &path))?;
        fs.sync_dir(dir).map_err(WalError::io("sync", dir))
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![0; HEADER_BYTES];
        put_u32(&mut bytes, 4, MAGIC);
        put_u32(&mut bytes, 8, FORMAT_VERSION);
        put_u32(&mut bytes, 12, self.stage as u32);
        put_u64(&mut bytes, 16, self.id);
        let intact = self.intact.unwrap_or_default();
        put_u64(&mut bytes, 24, intact.first_segment);
        put_u64(&mut bytes, 32, intact.last_segment);
        put_u64(&mut bytes, 40, intact.end_offset);
        put_u64(&mut bytes, 48, intact.next_sequence);
        put_u32(&mut bytes, 56, intact.last_checksum);
        put_u32(&mut bytes, 60, self.groups.len() as u32);
        put_u32(&mut bytes, 64, self.segments_to_set_aside.len() as u32);
        for segment in &self.segments_to_set_aside {
            bytes.extend_from_slice(&segment.to_le_bytes());
        }
        for group in &self.groups {
            group.encode(&mut bytes);
        }
        let checksum = crc32c::crc32c(&bytes[4..]);
        put_u32(&mut bytes, 0, checksum);
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        if verified_version(bytes)? != FORMAT_VERSION {
            return None;
        }
        let stage = match u32_at(bytes, 12) {
            1 => Stage::Planned,
            2 => Stage::SetAside,
            _ => return None,
        };
        let segment_count = u32_at(bytes, 64) as usize;
        let (numbers, mut rest) = bytes[HEADER_BYTES..].split_at_checked(segment_count * 8)?;
        let mut groups = Vec::new();
        for _ in 0..u32_at(bytes, 60) {
            let (group, length) = GroupRepairState::decode(rest)?;
            groups.push(group);
            rest = rest.get(length..)?;
        }
        Some(Self {
            stage,
            id: u64_at(bytes, 16),
            intact: nonzero(u64_at(bytes, 32)).map(|last_segment| IntactRange {
                first_segment: u64_at(bytes, 24),
                last_segment,
                end_offset: u64_at(bytes, 40),
                next_sequence: u64_at(bytes, 48),
                last_checksum: u32_at(bytes, 56),
            }),
            segments_to_set_aside: numbers
                .chunks_exact(8)
                .map(|number| u64_at(number, 0))
                .collect(),
            groups,
        })
    }
}

/// Returns the file's format version, unless its checksum or magic number is wrong.
fn verified_version(bytes: &[u8]) -> Option<u32> {
    let is_valid = bytes.len() >= HEADER_BYTES
        && u32_at(bytes, 0) == crc32c::crc32c(&bytes[4..])
        && u32_at(bytes, 4) == MAGIC;
    is_valid.then(|| u32_at(bytes, 8))
}

impl GroupRepairState {
    /// Returns the highest term found, and the vote in it.
    pub fn highest_vote(&self) -> (u64, Vote) {
        (self.damage.highest_term, self.damage.highest_term_vote)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let description: String = self
            .damage
            .description
            .chars()
            .take(DESCRIPTION_CHARS_MAX)
            .collect();
        let start = out.len();
        out.resize(start + GROUP_HEADER_BYTES, 0);
        let bytes = &mut out[start..];
        put_u32(bytes, 0, self.group);
        put_u32(bytes, 4, u32::from(self.damage.is_exact));
        put_u64(bytes, 8, self.damage.highest_index);
        put_u64(bytes, 16, self.damage.highest_term);
        put_u64(
            bytes,
            24,
            self.damage.highest_term_vote.map_or(0, NonZeroU64::get),
        );
        bytes[32..64].copy_from_slice(&encode_base(&self.base));
        let (conf_index, conf) = self.conf.clone().unwrap_or_default();
        put_u64(bytes, 64, conf_index);
        put_u32(bytes, 72, conf.len() as u32);
        put_u32(bytes, 76, description.len() as u32);
        put_u32(bytes, 80, u32::from(self.repaired));
        for part in [description.as_bytes(), &conf] {
            out.extend_from_slice(part);
            out.resize(out.len().next_multiple_of(8), 0);
        }
    }

    /// Returns the state and its encoded length.
    fn decode(bytes: &[u8]) -> Option<(Self, usize)> {
        let header = bytes.get(..GROUP_HEADER_BYTES)?;
        let description_len = u32_at(header, 76) as usize;
        let description = bytes.get(GROUP_HEADER_BYTES..GROUP_HEADER_BYTES + description_len)?;
        let conf_index = u64_at(header, 64);
        let conf_start = GROUP_HEADER_BYTES + description_len.next_multiple_of(8);
        let conf_end = conf_start + u32_at(header, 72) as usize;
        let conf = bytes.get(conf_start..conf_end)?;
        let repair_state = Self {
            group: u32_at(header, 0),
            damage: Damage {
                description: String::from_utf8_lossy(description).into_owned(),
                highest_index: u64_at(header, 8),
                highest_term: u64_at(header, 16),
                highest_term_vote: NonZeroU64::new(u64_at(header, 24)),
                is_exact: u32_at(header, 4) != 0,
            },
            base: decode_base(&header[32..])?,
            conf: (!conf.is_empty()).then(|| (conf_index, conf.to_vec())),
            repaired: u32_at(header, 80) != 0,
        };
        Some((repair_state, conf_end.next_multiple_of(8)))
    }
}

/// The repair state of an open WAL. Each change is durable when its method returns.
pub struct RepairFile {
    pub fs: Arc<dyn FileSystem>,
    pub dir: PathBuf,
    /// Set after a corruption of the WAL, while some group has not yet recovered its lost entries.
    pub state: Option<RepairState>,
}

impl RepairFile {
    pub fn set_repaired(&mut self, group: u32) -> Result<(), WalError> {
        self.update(|groups| {
            let matching = groups.iter_mut().filter(|other| other.group == group);
            matching.for_each(|group| group.repaired = true);
        })
    }

    pub fn remove_group(&mut self, group: u32) -> Result<(), WalError> {
        let mut groups = self.state.iter().flat_map(|state| &state.groups);
        if groups.any(|other| other.group == group) {
            self.update(|groups| groups.retain(|other| other.group != group))?;
        }
        Ok(())
    }

    /// Changes a copy first, so that the state is unchanged if the write fails.
    fn update(&mut self, change: impl FnOnce(&mut Vec<GroupRepairState>)) -> Result<(), WalError> {
        if let Some(mut state) = self.state.clone() {
            change(&mut state.groups);
            state.write(&*self.fs, &self.dir)?;
            self.state = Some(state);
        }
        Ok(())
    }

    /// Deletes the file once all groups are repaired and a newer segment exists. Until that
    /// segment exists, recovery needs the intact range to know where to stop.
    pub fn remove_if_finished(&mut self, newest_segment: Option<u64>) -> Result<(), WalError> {
        if let Some(state) = &self.state
            && newest_segment > state.last_intact_segment()
            && state.groups.iter().all(|group| group.repaired)
        {
            RepairState::remove(&*self.fs, &self.dir)?;
            self.state = None;
        }
        Ok(())
    }
}
