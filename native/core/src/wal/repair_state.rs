//! The repair state of a corrupted WAL, stored in the file `damage`. It records which part of the
//! WAL is intact, which segments (WAL files) are quarantined (set aside under another name), and
//! which votes and entries each group may have acknowledged.
//!
//! The file is made durable before repair changes any segment, and is kept until every group is
//! repaired. A healthy WAL does not have this file. The number before each field is its byte
//! offset:
//!
//! ```text
//!  0 crc32c u32 of the rest | 4 magic "eDMG" | 8 version u32 2 | 12 stage u32 1 planned, 2
//!  quarantined
//! 16 id u64 | 24 first segment u64 | 32 last segment u64 (0 if none is intact) | 40 offset u64 |
//! 48 sequence u64 56 last checksum u32 | 60 group count u32 | 64 quarantined segment count u32 |
//! 68 zero u32 72 numbers of the quarantined segments, u64 each; then a `GroupRepairState` for each
//! group:
//!    0 group u32 | 4 damage: is_exact u32, then highest_index, highest_term, highest_term_vote,
//!    u64 each
//!   32 term u64 | 40 vote u64 | 48 base: index, term, time, next revision, u64 each
//!   80 configuration index u64 | 88 its length u32 | 92 description length u32 | 96 repaired u32 |
//!   100 zero u32
//!  104 description, padded to 8, then the configuration, padded to 8
//! ```

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::WalError;
use super::layout::{get_u32, get_u64, put_u32, put_u64};
use super::types::{Base, Damage};
use crate::sys::{self, FileSystem};

const MAGIC: u32 = u32::from_le_bytes(*b"eDMG");
const VERSION: u32 = 2;
const HEADER_BYTES: usize = 72;
const GROUP_HEADER_BYTES: usize = 104;
/// A longer description is truncated.
const DESCRIPTION_CHARS_MAX: usize = 1024;

/// Progress of the repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The segments to quarantine may still have their original names.
    Planned = 1,
    /// Quarantine is complete. Any segment after the intact range was created since then.
    Quarantined = 2,
}

/// The prefix of the WAL that precedes the first corruption: a chain of frames, the numbered and
/// checksummed units that the WAL writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IntactRange {
    pub first_segment: u64,
    /// Zero if no segment is intact.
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
    pub damage: Damage,
    /// The highest term found, and the vote in it. The recovered hard state is never lower. Unlike
    /// the same values in `damage`, these still apply after this group is repaired.
    pub term: u64,
    pub vote: u64,
    /// The last compacted entry: its index, term and log time (the replicated clock for key
    /// expiry), and the next key revision after it. The recovered log must not start before it. All
    /// zeros if the log was never compacted.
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
    /// Identifies this repair in the names of quarantined files.
    pub id: u64,
    pub intact: IntactRange,
    /// Numbers of the segments to quarantine. The last segment of the intact range is copied,
    /// because its intact part stays in use. All later segments are renamed.
    pub quarantined: Vec<u64>,
    pub groups: Vec<GroupRepairState>,
}

pub fn repair_state_path(dir: &Path) -> PathBuf {
    dir.join("damage")
}

/// Returns the path of a quarantined segment. The file is kept for manual inspection; eraft never
/// reads it again.
pub fn quarantine_path(dir: &Path, segment: u64, id: u64) -> PathBuf {
    dir.join(format!("{segment:016x}-{id:016x}.damaged"))
}

impl RepairState {
    /// Reads the repair state of the WAL in `dir`. Returns `None` if there is none.
    pub fn read(fs: &dyn FileSystem, dir: &Path) -> Result<Option<Self>, WalError> {
        let path = repair_state_path(dir);
        let bytes = match sys::read_file(fs, &path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(WalError::io("read", &path)(error)),
        };
        let version = bytes.get(8..12).map(|_| get_u32(&bytes, 8));
        match Self::decode(&bytes) {
            Some(repair_state) => Ok(Some(repair_state)),
            None if version
                .is_some_and(|version| version > VERSION && has_valid_checksum(&bytes)) =>
            {
                Err(WalError::UnsupportedFormat {
                    file: path,
                    found: version.unwrap_or_default(),
                })
            }
            None => Err(WalError::Corrupted {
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
        put_u32(&mut bytes, 8, VERSION);
        put_u32(&mut bytes, 12, self.stage as u32);
        let IntactRange {
            first_segment,
            last_segment,
            end_offset,
            next_sequence,
            last_checksum,
        } = self.intact;
        for (position, value) in [
            self.id,
            first_segment,
            last_segment,
            end_offset,
            next_sequence,
        ]
        .iter()
        .enumerate()
        {
            put_u64(&mut bytes, 16 + 8 * position, *value);
        }
        put_u32(&mut bytes, 56, last_checksum);
        put_u32(&mut bytes, 60, self.groups.len() as u32);
        put_u32(&mut bytes, 64, self.quarantined.len() as u32);
        for segment in &self.quarantined {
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
        if !has_valid_checksum(bytes) || get_u32(bytes, 8) != VERSION {
            return None;
        }
        let stage = match get_u32(bytes, 12) {
            1 => Stage::Planned,
            2 => Stage::Quarantined,
            _ => return None,
        };
        let segment_count = get_u32(bytes, 64) as usize;
        let (quarantined, mut rest) = bytes[HEADER_BYTES..].split_at_checked(segment_count * 8)?;
        let mut groups = Vec::new();
        for _ in 0..get_u32(bytes, 60) {
            let (group, length) = GroupRepairState::decode(rest)?;
            groups.push(group);
            rest = rest.get(length..)?;
        }
        Some(Self {
            stage,
            id: get_u64(bytes, 16),
            intact: IntactRange {
                first_segment: get_u64(bytes, 24),
                last_segment: get_u64(bytes, 32),
                end_offset: get_u64(bytes, 40),
                next_sequence: get_u64(bytes, 48),
                last_checksum: get_u32(bytes, 56),
            },
            quarantined: quarantined
                .chunks_exact(8)
                .map(|number| get_u64(number, 0))
                .collect(),
            groups,
        })
    }
}

fn has_valid_checksum(bytes: &[u8]) -> bool {
    bytes.len() >= HEADER_BYTES
        && get_u32(bytes, 0) == crc32c::crc32c(&bytes[4..])
        && get_u32(bytes, 4) == MAGIC
}

impl GroupRepairState {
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
        put_u64(bytes, 24, self.damage.highest_term_vote);
        put_u64(bytes, 32, self.term);
        put_u64(bytes, 40, self.vote);
        put_u32(bytes, 92, description.len() as u32);
        put_u32(bytes, 96, u32::from(self.repaired));
        let Base {
            index,
            term,
            time,
            next_revision,
        } = self.base;
        for (position, value) in [index, term, time, next_revision].iter().enumerate() {
            put_u64(bytes, 48 + 8 * position, *value);
        }
        if let Some((index, conf)) = &self.conf {
            put_u64(bytes, 80, *index);
            put_u32(bytes, 88, conf.len() as u32);
        }
        for part in [
            description.as_bytes(),
            self.conf.as_ref().map_or(&[], |conf| &conf.1),
        ] {
            out.extend_from_slice(part);
            out.resize(out.len().next_multiple_of(8), 0);
        }
    }

    /// Returns the state and its encoded length.
    fn decode(bytes: &[u8]) -> Option<(Self, usize)> {
        let header = bytes.get(..GROUP_HEADER_BYTES)?;
        let description_len = get_u32(header, 92) as usize;
        let description = bytes.get(GROUP_HEADER_BYTES..GROUP_HEADER_BYTES + description_len)?;
        let conf_index = get_u64(header, 80);
        let conf_start = GROUP_HEADER_BYTES + description_len.next_multiple_of(8);
        let conf_end = conf_start + get_u32(header, 88) as usize;
        let conf = bytes.get(conf_start..conf_end)?;
        let repair_state = Self {
            group: get_u32(header, 0),
            damage: Damage {
                description: String::from_utf8_lossy(description).into_owned(),
                highest_index: get_u64(header, 8),
                highest_term: get_u64(header, 16),
                highest_term_vote: get_u64(header, 24),
                is_exact: get_u32(header, 4) != 0,
            },
            term: get_u64(header, 32),
            vote: get_u64(header, 40),
            base: Base {
                index: get_u64(header, 48),
                term: get_u64(header, 56),
                time: get_u64(header, 64),
                next_revision: get_u64(header, 72),
            },
            conf: (!conf.is_empty()).then(|| (conf_index, conf.to_vec())),
            repaired: get_u32(header, 96) != 0,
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
            && newest_segment > Some(state.intact.last_segment)
            && state.groups.iter().all(|group| group.repaired)
        {
            RepairState::remove(&*self.fs, &self.dir)?;
            self.state = None;
        }
        Ok(())
    }
}
