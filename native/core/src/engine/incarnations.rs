//! The incarnations file: this data directory's recent starts, and the node's record of its peers.
//!
//! An incarnation's id is made of a counter and 40 random bits.
//! ts/multiraft/membership/incarnations.ts uses these ids for rollback detection.
//!
//! ```text
//! 0       8         12      16              20              24
//! | magic | version | count | record length | reason length | …
//! | ids u64 … | membership record … | rollback reason … | suspected groups u32 … | crc32c |
//! ```
//! Little-endian; `count` is the number of ids, and lengths are in bytes. A corrupt or missing file
//! counts as empty, so peers treat the node as rolled back.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use parking_lot::{Mutex, MutexGuard};

use super::data_dir::DataDir;
use super::error::EngineError;
use super::groups::{Groups, META_GROUP};
use super::options::Options;
use super::os_error::{io_error, unless_missing, write_error};
use crate::bytes::{u32_at, u64_at};
use crate::sys::{self, FileSystem};

pub const INCARNATIONS_FILE: &str = "incarnations";
/// An arbitrary signature of the file format.
const MAGIC: [u8; 8] = *b"eraft op";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = 24;
/// The number of low bits of an incarnation id that are random.
const RANDOM_BITS: u32 = 40;
/// The number of incarnations kept. No peer is expected to miss this many restarts.
const INCARNATIONS_MAX: usize = 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Incarnations {
    /// Incarnation ids, oldest first.
    ids: Vec<u64>,
    /// This node's information about the other nodes, such as their latest incarnations. It is not
    /// a Raft configuration. TypeScript defines its format.
    pub membership_record: Vec<u8>,
    /// The reason to suspect that this directory was rolled back. It is cleared with the last of
    /// `suspected_groups`.
    pub rollback_reason: Option<String>,
    /// The groups whose logs may lack entries because of that rollback, until each is repaired or
    /// removed.
    suspected_groups: BTreeSet<u32>,
}

impl Incarnations {
    /// Reads the file in `dir`. Fails only on an I/O error (`ERAFT_IO`).
    pub fn read(fs: &dyn FileSystem, dir: &Path) -> Result<Incarnations, EngineError> {
        let path = dir.join(INCARNATIONS_FILE);
        let bytes = unless_missing(&path, sys::read_file(fs, &path))?;
        Ok(bytes
            .and_then(|bytes| Incarnations::decode(&bytes))
            .unwrap_or_default())
    }

    /// Durably replaces the file.
    pub fn write(&self, fs: &dyn FileSystem, dir: &Path) -> io::Result<()> {
        sys::write_file_durably(fs, &dir.join(INCARNATIONS_FILE), &self.encode())
    }

    /// Adds a new incarnation, whose random bits are the high bits of `random`.
    pub fn begin(&mut self, random: u64) {
        let previous_counter = self.ids.last().map_or(0, |last| last >> RANDOM_BITS);
        let counter = (previous_counter + 1).min(u64::MAX >> RANDOM_BITS);
        self.ids
            .push(counter << RANDOM_BITS | random >> (u64::BITS - RANDOM_BITS));
        let excess = self.ids.len().saturating_sub(INCARNATIONS_MAX);
        self.ids.drain(..excess);
    }

    /// Returns the current incarnation id. Panics before the first `begin`.
    pub fn current(&self) -> u64 {
        *self.ids.last().expect("an incarnation has begun")
    }

    /// Returns true if the incarnation belongs to this directory. Also true for any incarnation
    /// older than the oldest one retained, because that can no longer be checked.
    pub fn contains(&self, incarnation: u64) -> bool {
        let oldest_counter = self.ids.first().map_or(0, |first| first >> RANDOM_BITS);
        incarnation >> RANDOM_BITS < oldest_counter || self.ids.contains(&incarnation)
    }

    /// Suspects the meta group and `groups`, in addition to those that are suspected already.
    pub(super) fn suspect_rollback(&mut self, reason: &str, groups: impl IntoIterator<Item = u32>) {
        self.rollback_reason = Some(reason.to_owned());
        self.suspected_groups.insert(META_GROUP);
        self.suspected_groups.extend(groups);
    }

    /// Returns the reason to suspect that the group's log was rolled back, if there is one.
    pub fn suspicion_of(&self, group: u32) -> Option<&String> {
        let reason = self.rollback_reason.as_ref();
        reason.filter(|_| self.suspected_groups.contains(&group))
    }

    // SAFETY: a node restarts while some of its replicas are still suspected of a rollback.
    // Claim:   every replica that may lack an acknowledged entry is still suspected.
    // Why:     a replica that was created after the detection can lack one only after another
    //          rollback. The node detects that like the first, and suspects all groups again,
    //          unless it is repairing the meta group. A start during that repair therefore
    //          suspects all groups (`mark_suspected_groups` in open.rs).
    // Assumes: the rollback is one that ts/multiraft/membership/incarnations.ts can detect.
    // Tested:  the tests below, test/unit/kv/replica-creation.test.ts
    /// Drops the suspected groups that a start has not found. While the meta group is suspected, or
    /// the file names no group, adds all that it has found. Returns true if anything changed.
    pub(super) fn update_suspected_groups(&mut self, mut found: BTreeSet<u32>) -> bool {
        if self.rollback_reason.is_none() {
            return false;
        }
        let suspected = &self.suspected_groups;
        if suspected.is_empty() || suspected.contains(&META_GROUP) {
            found.insert(META_GROUP);
        } else {
            // This start may have completed a removal that a crash had interrupted.
            found.retain(|group| suspected.contains(group));
        }
        let has_changed = found != *suspected;
        self.suspected_groups = found;
        self.rollback_reason
            .take_if(|_| self.suspected_groups.is_empty());
        has_changed
    }

    /// Returns false if the group was not suspected.
    fn clear_suspicion(&mut self, group: u32) -> bool {
        let was_suspected = self.suspected_groups.remove(&group);
        self.rollback_reason
            .take_if(|_| was_suspected && self.suspected_groups.is_empty());
        was_suspected
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        let reason = self.rollback_reason.as_deref().unwrap_or_default();
        bytes.extend(VERSION.to_le_bytes());
        for length in [self.ids.len(), self.membership_record.len(), reason.len()] {
            bytes.extend((length as u32).to_le_bytes());
        }
        bytes.extend(self.ids.iter().flat_map(|id| id.to_le_bytes()));
        bytes.extend(&self.membership_record);
        bytes.extend(reason.as_bytes());
        bytes.extend(self.suspected_groups.iter().flat_map(|id| id.to_le_bytes()));
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Option<Incarnations> {
        let (body, checksum) = bytes.split_last_chunk::<4>()?;
        let (header, rest) = body.split_at_checked(HEADER_BYTES)?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*checksum)
            || !body.starts_with(&MAGIC)
            || u32_at(header, 8) != VERSION
        {
            return None;
        }
        let [count, record_length, reason_length] =
            [12, 16, 20].map(|offset| u32_at(header, offset) as usize);
        let (ids, rest) = rest.split_at_checked(count * 8)?;
        let (record, rest) = rest.split_at_checked(record_length)?;
        let (reason, groups) = rest.split_at_checked(reason_length)?;
        (groups.len() % 4 == 0).then(|| Incarnations {
            ids: ids.chunks_exact(8).map(|id| u64_at(id, 0)).collect(),
            membership_record: record.to_vec(),
            rollback_reason: (!reason.is_empty())
                .then(|| String::from_utf8_lossy(reason).into_owned()),
            suspected_groups: groups.chunks_exact(4).map(|id| u32_at(id, 0)).collect(),
        })
    }
}

/// Begins a new incarnation, and records it durably if `track_incarnations` is set. Call this
/// before the node sends any message.
pub(super) fn begin_incarnation(
    fs: &dyn FileSystem,
    dir: &Path,
    options: &Options,
) -> Result<Incarnations, EngineError> {
    let mut incarnations = match options.track_incarnations {
        true => Incarnations::read(fs, dir)?,
        false => Incarnations::default(),
    };
    // The WAL's salt is also `entropy_seed`. The rotation gives this id a different value.
    incarnations.begin(options.entropy_seed().rotate_left(16));
    if options.track_incarnations {
        let written = incarnations.write(fs, dir);
        written.map_err(|e| io_error(&dir.join(INCARNATIONS_FILE), &e))?;
    }
    Ok(incarnations)
}

/// The incarnations file of an open engine. Locks are taken in the order of the fields.
pub(crate) struct IncarnationsFile {
    dir: DataDir,
    /// Serializes the writes of the maintenance thread, the snapshot thread and JavaScript threads.
    file_lock: Mutex<()>,
    contents: Mutex<Incarnations>,
}

impl IncarnationsFile {
    pub fn new(dir: DataDir, contents: Incarnations) -> Self {
        Self {
            dir,
            contents: Mutex::new(contents),
            file_lock: Default::default(),
        }
    }

    /// Locks the copy in memory. A change becomes durable with the next `write`.
    pub fn lock(&self) -> MutexGuard<'_, Incarnations> {
        self.contents.lock()
    }

    pub fn write(&self) -> io::Result<()> {
        let _file_lock = self.file_lock.lock();
        let incarnations = self.lock().clone();
        incarnations.write(self.dir.fs(), self.dir.path())
    }

    pub fn suspect_rollback(&self, reason: &str, groups: &Groups) {
        self.lock().suspect_rollback(reason, groups.ids());
    }

    /// Durably records that the group has been repaired or removed.
    ///
    /// @throws ERAFT_IO, ERAFT_DISK_FULL
    pub fn clear_rollback_suspicion(&self, group: u32) -> Result<(), EngineError> {
        let _file_lock = self.file_lock.lock();
        // Clear the suspicion in a copy first, so that it remains if the write fails.
        let mut incarnations = self.lock().clone();
        if incarnations.clear_suspicion(group) {
            let written = incarnations.write(self.dir.fs(), self.dir.path());
            written.map_err(|error| write_error(self.dir.path(), &error))?;
            self.lock().clear_suspicion(group);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_suspects_new_groups_only_while_the_meta_group_is_suspected() {
        // The groups that were suspected, that the start finds, and that are then suspected.
        let cases: [[&[u32]; 3]; 5] = [
            [&[META_GROUP, 2], &[META_GROUP, 2, 3], &[META_GROUP, 2, 3]],
            [&[META_GROUP, 2], &[], &[META_GROUP]],
            [&[2], &[META_GROUP, 2, 3], &[2]],
            [&[2, 3], &[META_GROUP, 3], &[3]],
            [&[2], &[META_GROUP, 3], &[]],
        ];
        for case in cases {
            let [before, found, after] = case.map(|ids| BTreeSet::from_iter(ids.iter().copied()));
            let saved = Incarnations {
                rollback_reason: Some("an old copy".to_owned()),
                suspected_groups: before.clone(),
                ..Incarnations::default()
            };
            let mut started = Incarnations::decode(&saved.encode()).unwrap();
            assert_eq!(started.update_suspected_groups(found), before != after);
            assert_eq!(started.suspected_groups, after);
            assert_eq!(started.rollback_reason.is_none(), after.is_empty());
        }
    }

    /// Goes beyond `INCARNATIONS_MAX`, which a crash-looping node can reach within an hour or two.
    #[test]
    fn an_old_copy_is_detected_after_any_number_of_restarts() {
        let mut original = Incarnations::default();
        for start in 0..3 * INCARNATIONS_MAX as u64 {
            let mut copy = original.clone();
            // The copy misses this start, and then has a start of its own. The two arguments differ
            // in their high bits, so the two ids differ.
            original.begin(start << 50);
            copy.begin(!start);
            assert!(original.contains(original.current()) && !copy.contains(original.current()));
            assert!(original.ids.iter().all(|&id| original.contains(id)));
        }
        assert!(
            // An id with counter 1, from the first start.
            original.contains(1 << RANDOM_BITS),
            "an incarnation older than the retained ones is accepted"
        );
        assert_eq!(Incarnations::decode(&original.encode()), Some(original));
    }
}
