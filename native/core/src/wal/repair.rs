//! Opens a corrupted WAL with the frames that precede the corruption, and reports what each group
//! may have lost.
//!
//! SAFETY: a replica with a corrupted WAL honors every vote that is still readable, and knows that
//! it may have lost other votes and entries.
//! Claim:   (1) Each group's recovered log equals its log at some earlier time, minus the entries
//!          that a later checkpoint marks as compacted. Entries from different times are never
//!          mixed. (2) The term and vote are at least as high as any readable hard state. (3) Every
//!          `open` reports the damage until `set_repaired` is called, even after a crash during
//!          repair. (4) No byte of the WAL is destroyed.
//! Why:     (1) Frames are read in order. The first invalid frame ends the logs of all groups,
//!          because it may have held data of any group. The WAL's start comes from the latest valid
//!          checkpoint, even one after the corruption, because older segments may already be
//!          deleted. (2) The salvage scan reads every valid frame after the corruption, and the
//!          next segment starts with the values that it found. (3) The repair state is durable
//!          before any segment is changed, and every step is idempotent. (4) Segments are renamed,
//!          not deleted. The segment in which the intact range ends is copied before it is
//!          truncated.
//! Assumes: segments after the intact range predate the repair until the stage is `Quarantined`. A
//!          replica does not vote or acknowledge entries while `GroupState::damage` is set.
//! Tested:  tests/wal/repair.rs flips every bit of a small log and crashes at every operation of a
//!          repair, and compares the result with the log's history.

use std::collections::BTreeSet;
use std::io::IoSlice;
use std::path::{Path, PathBuf};

use super::WalError;
use super::damage::{Cut, GroupNote, Note, Stage, aside_path};
use super::evidence::{Evidence, Latest};
use super::items::{self, Item};
use super::layout::{FrameHeader, FrameKind, SEGMENT_HEADER_BYTES, SegmentHeader};
use super::recovery::{Recovered, recover};
use super::scan::Scan;
use super::shared::{Shared, segment_path};
use super::types::{Base, Damage};
use crate::sys::{self, FileSystem, Open};

/// The headers of a segment file that may be corrupted.
struct Found {
    number: u64,
    path: PathBuf,
    length: u64,
    /// `None` if the header is invalid or belongs to another segment.
    header: Option<SegmentHeader>,
    /// The header of the first frame, if it is a checkpoint of this segment.
    first: Option<FrameHeader>,
}

impl Found {
    fn look(fs: &dyn FileSystem, dir: &Path, number: u64) -> Result<Self, WalError> {
        let path = segment_path(dir, number);
        let bytes = sys::read_file(fs, &path).map_err(WalError::io("read", &path))?;
        let header = SegmentHeader::decode(&bytes).ok();
        let first = bytes
            .get(SEGMENT_HEADER_BYTES..)
            .and_then(FrameHeader::decode);
        Ok(Self {
            number,
            path,
            length: bytes.len() as u64,
            header: header.filter(|header| header.segment == number),
            first: first
                .filter(|first| first.segment == number && first.kind == FrameKind::Checkpoint),
        })
    }

    /// Reads the file. The contents are not cached, because the WAL may be larger than memory.
    fn bytes(&self, fs: &dyn FileSystem) -> Result<Vec<u8>, WalError> {
        sys::read_file(fs, &self.path).map_err(WalError::io("read", &self.path))
    }

    /// Returns the salt of the segment's frames. It distinguishes them from stale bytes in a
    /// recycled file.
    fn salt(&self) -> Option<u64> {
        let of_header = self.header.map(|header| header.salt);
        of_header.or(self.first.map(|first| first.salt))
    }

    /// Returns true if the header is valid and the file has the length that the header states.
    fn is_whole(&self) -> bool {
        self.header
            .is_some_and(|header| header.segment_bytes == self.length)
    }
}

/// Finds the intact range, salvages the remaining bytes, and returns the new repair state.
///
/// `segment_numbers` lists all segments in ascending order. `previous_state` is the repair state of
/// an earlier corruption. `error` is the error with which recovery failed. `required_groups` are
/// reported as damaged even if the scan finds no trace of them.
pub fn plan(
    fs: &dyn FileSystem,
    dir: &Path,
    numbers: &[u64],
    known: Option<&Note>,
    error: &WalError,
    (told, id): (&[u32], u64),
) -> Result<Note, WalError> {
    let found = numbers.iter().map(|number| Found::look(fs, dir, *number));
    let segments = found.collect::<Result<Vec<Found>, WalError>>()?;
    let salts: BTreeSet<u64> = segments.iter().filter_map(Found::salt).collect();
    // Scan the whole WAL first. Its latest checkpoint names the first segment, from which the
    // intact range is measured.
    let mut all = Evidence::new(0, salts.clone());
    for segment in &segments {
        all.look(segment.number, &segment.bytes(fs)?, 0);
    }
    let latest = all.latest.take().unwrap_or_default();
    let cut = cut(fs, &segments, latest.oldest)?;
    let mut behind = Evidence::new(cut.sequence, salts);
    for segment in segments.iter().filter(|found| found.number >= cut.last) {
        let offset = match segment.number == cut.last {
            true => cut.offset as usize,
            false => 0,
        };
        behind.look(segment.number, &segment.bytes(fs)?, offset);
    }
    let newest = segments.last();
    let whole = newest.is_some_and(Found::is_whole);
    let cut_behind_all = newest.is_some_and(|newest| newest.number == cut.last);
    if cut_behind_all && whole && !behind.is_behind(cut.sequence) {
        // All frames have valid checksums but their contents are inconsistent. Repair cannot fix
        // that.
        return Err(error.clone());
    }
    behind.close(cut.sequence, whole);
    let aside = numbers.iter().copied().filter(|number| *number >= cut.last);
    let old = known.map_or(&[][..], |known| &known.groups);
    let named = old.iter().map(|group| &group.group).chain(told);
    let groups: BTreeSet<u32> = all.groups.keys().chain(named).copied().collect();
    let of_group = |group: u32| {
        let old = old.iter().find(|old| old.group == group);
        GroupNote::of(group, old, (&all, &behind), &latest, error)
    };
    Ok(Note {
        stage: Stage::Planned,
        id,
        cut,
        aside: aside.collect(),
        groups: groups.into_iter().map(of_group).collect(),
    })
}

/// Returns the longest unbroken chain of valid frames that starts in `first_segment`.
fn cut(fs: &dyn FileSystem, segments: &[Found], first: u64) -> Result<Cut, WalError> {
    let mut cut = Cut::default();
    let mut rest = segments.iter().filter(|segment| segment.number >= first);
    let mut number = first;
    while let Some(segment) = rest.next() {
        let Some(header) = segment.header else { break };
        let follows = cut.last == 0
            || (header.first_sequence, header.previous) == (cut.sequence, cut.previous);
        if segment.number != number || !follows {
            break;
        }
        let next = rest.clone().next().and_then(|next| next.header);
        let next = next.filter(|next| next.segment == number + 1);
        let bytes = segment.bytes(fs)?;
        let mut scan = Scan::new(&bytes, header);
        while next.is_none_or(|next| scan.sequence < next.first_sequence)
            && scan
                .next_frame()
                .is_some_and(|found| found.header.kind != FrameKind::Seal)
        {}
        if scan.offset == SEGMENT_HEADER_BYTES {
            break;
        }
        cut = Cut {
            first,
            last: number,
            offset: scan.offset as u64,
            sequence: scan.sequence,
            previous: scan.previous,
        };
        if next.is_none_or(|next| scan.sequence < next.first_sequence) {
            break;
        }
        number += 1;
    }
    Ok(cut)
}

impl GroupNote {
    /// Builds a group's repair state from the salvage scans, merged with its `previous` state from
    /// an earlier corruption.
    fn of(
        group: u32,
        old: Option<&GroupNote>,
        (all, behind): (&Evidence, &Evidence),
        latest: &Latest,
        error: &WalError,
    ) -> Self {
        let seen = all.groups.get(&group).copied().unwrap_or_default();
        let unrepaired = old.filter(|old| !old.repaired);
        let before = unrepaired.map_or(Damage::default(), |old| old.damage.clone());
        let description = match before.description.as_str() {
            "" => error.to_string(),
            before => format!("{error}; before: {before}"),
        };
        let votes = old.map_or((0, 0), |old| (old.term, old.vote));
        let (term, vote) = votes.max((seen.term, seen.vote));
        let base = latest
            .groups
            .get(&group)
            .filter(|item| item.compacted_index > 0)
            .map_or(Base::default(), |item| Base {
                index: item.compacted_index,
                term: item.compacted_term,
                time: seen.last_time,
                next_revision: seen.next_revision,
            });
        // Use the latest configuration that is known to be committed, or else the oldest one.
        let confs = all.confs.get(&group);
        let conf = confs.and_then(|confs| {
            let committed = confs.range(..=base.index).next_back();
            committed.or_else(|| confs.iter().next())
        });
        Self {
            group,
            damage: Damage {
                description,
                maybe_index: before.maybe_index.max(seen.last_index),
                maybe_term: term,
                maybe_vote: vote,
                known: behind.is_known(group) && unrepaired.is_none_or(|old| old.damage.known),
            },
            term,
            vote,
            base,
            conf: conf.map(|(index, conf)| (*index, conf.clone())),
            repaired: false,
        }
    }
}

/// Moves the segments after the intact range to their quarantine paths, and copies the segment in
/// which the range ends. Idempotent.
pub fn set_aside(fs: &dyn FileSystem, dir: &Path, note: &mut Note) -> Result<(), WalError> {
    if note.stage == Stage::SetAside {
        return Ok(());
    }
    for &segment in &note.aside {
        let from = segment_path(dir, segment);
        let to = aside_path(dir, segment, note.id);
        if segment == note.cut.last {
            copy(fs, &from, &to)?;
        } else if exists(fs, &from)? {
            fs.rename(&from, &to)
                .map_err(WalError::io("rename", &from))?;
        }
    }
    fs.sync_dir(dir).map_err(WalError::io("sync", dir))?;
    note.stage = Stage::SetAside;
    note.write(fs, dir)
}

fn exists(fs: &dyn FileSystem, path: &Path) -> Result<bool, WalError> {
    match fs.open(path, Open::Read) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(WalError::io("open", path)(error)),
    }
}

/// Copies a file and syncs the copy. Replaces any partial copy left by a crash.
fn copy(fs: &dyn FileSystem, from: &Path, to: &Path) -> Result<(), WalError> {
    let bytes = sys::read_file(fs, from).map_err(WalError::io("read", from))?;
    if exists(fs, to)? {
        fs.remove(to).map_err(WalError::io("remove", to))?;
    }
    let file = fs
        .open(to, Open::Create)
        .map_err(WalError::io("create", to))?;
    let written = sys::write_all_at(&*file, 0, &mut [IoSlice::new(&bytes)]);
    written.map_err(WalError::io("write", to))?;
    file.sync().map_err(WalError::io("sync", to))
}

/// Recovers the WAL, and repairs it if it is corrupted and `groups` is not empty. Also returns the
/// repair state, if any.
pub fn open(
    fs: &dyn FileSystem,
    dir: &Path,
    numbers: impl Fn() -> Result<Vec<u64>, WalError>,
    (groups, id): (&[u32], u64),
) -> Result<(Recovered, Option<Note>), WalError> {
    let mut note = Note::read(fs, dir)?;
    if let Some(note) = &mut note {
        set_aside(fs, dir, note)?;
    }
    let found = match recover(fs, dir, &numbers()?, note.as_ref()) {
        Err(error @ WalError::Damaged { .. }) if !groups.is_empty() => {
            let known = note.as_ref();
            let mut planned = plan(fs, dir, &numbers()?, known, &error, (groups, id))?;
            planned.write(fs, dir)?;
            set_aside(fs, dir, &mut planned)?;
            note = Some(planned);
            recover(fs, dir, &numbers()?, note.as_ref())
        }
        found => found,
    };
    let mut recovered = found?;
    if let Some(note) = &note {
        restate(&mut recovered, note);
    }
    Ok((recovered, note))
}

/// Raises the recovered terms and votes to the salvaged ones, and schedules them to be written at
/// the start of the next segment. Also restores missing configurations and marks unrepaired groups
/// as damaged.
fn restate(recovered: &mut Recovered, note: &Note) {
    let state = &mut recovered.state;
    for told in &note.groups {
        let group = state.groups.entry(told.group).or_default();
        let mut raised = group.written.hard_state;
        if (told.term, told.vote) > (raised.term, raised.vote) {
            (raised.term, raised.vote) = (told.term, told.vote);
        }
        if raised != group.written.hard_state {
            group.written.hard_state = raised;
            Item::HardState {
                group: told.group,
                state: raised,
            }
            .encode(&mut state.restated);
        }
        group.submitted = group.written.hard_state;
        if let Some((index, conf)) = told.conf.as_ref().filter(|_| group.written.conf.is_none()) {
            group.conf_item_bytes = items::conf_bytes(conf.len());
            group.written.conf = Some((*index, conf.as_slice().into()));
        }
        group.damage = (!told.repaired).then(|| told.damage.clone());
    }
}

/// See `Wal::set_repaired`.
pub fn set_repaired(shared: &Shared, group: u32) -> Result<(), WalError> {
    {
        let mut held = shared.note.lock();
        let Some(mut note) = held.clone() else {
            return Ok(());
        };
        for told in note.groups.iter_mut().filter(|told| told.group == group) {
            told.repaired = true;
        }
        note.write(&*shared.fs, &shared.dir)?;
        *held = Some(note);
    }
    if let Some(group) = shared.state.lock().groups.get_mut(&group) {
        group.damage = None;
    }
    forget_if_repaired(shared)
}

/// Deletes the repair state once all groups are repaired and a newer segment exists. Until that
/// segment exists, recovery needs the intact range to know where to stop.
pub fn forget_if_repaired(shared: &Shared) -> Result<(), WalError> {
    let mut held = shared.note.lock();
    let newest = shared.state.lock().segments.keys().next_back().copied();
    let done =
        |note: &Note| newest > Some(note.cut.last) && note.groups.iter().all(|told| told.repaired);
    if held.as_ref().is_some_and(done) {
        Note::remove(&*shared.fs, &shared.dir)?;
        *held = None;
    }
    Ok(())
}
