//! Receives a Raft snapshot file one part at a time. Each part is verified before it is written,
//! and an interrupted transfer can be resumed.

use std::path::Path;

use super::SnapshotError;
use super::format::{CHUNK_HEADER_BYTES, PART_BYTES_MAX, TRAILER_BYTES, is_trailer};
use super::header::{Header, SnapshotId, part_bytes};
use super::partial_file::PartialFile;
use super::rows::Row;
use super::verify::Verifier;
use crate::sys::{self, FileSystem, OpenMode};

/// The sender's description of the snapshot that it is about to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Announcement {
    pub index: u64,
    pub term: u64,
    pub id: SnapshotId,
    /// The number of parts, including the header and the trailer.
    pub part_count: u32,
    /// The size of the whole file.
    pub bytes: u64,
}

/// An incoming snapshot. Its file has a temporary name, `partial_path`, until it is complete.
/// Dropping the receiver keeps the file, so that the transfer can be resumed.
pub struct Receiver {
    announcement: Announcement,
    partial: PartialFile,
    next_part: u32,
    /// Checks each part against the earlier ones. Its `offset` is the end of the last accepted
    /// part.
    verifier: Verifier,
    is_done: bool,
}

impl Receiver {
    /// Opens or creates `partial_path`, keeping any parts of the announced snapshot that it already
    /// holds. The complete file is renamed to `path`. The directory must exist. A row for which
    /// `is_valid_row` returns false counts as corruption.
    ///
    /// Errors: `Rejected` for an invalid announcement, `DiskFull`, `Io`.
    pub fn begin(
        fs: &dyn FileSystem,
        path: &Path,
        partial_path: &Path,
        announcement: Announcement,
        is_valid_row: &mut dyn FnMut(Row<'_>) -> bool,
    ) -> Result<Receiver, SnapshotError> {
        // Every snapshot has at least a header and a trailer.
        if announcement.part_count < 2
            || announcement.bytes > u64::from(announcement.part_count) * PART_BYTES_MAX as u64
        {
            return Err(SnapshotError::rejected(
                "the announced part count or size of the snapshot is invalid",
            ));
        }
        let file = sys::unless_missing(fs.open(partial_path, OpenMode::Write))
            .and_then(|file| file.map_or_else(|| fs.open(partial_path, OpenMode::Create), Ok))
            .map_err(SnapshotError::io("open", partial_path))?;
        let mut receiver = Receiver {
            announcement,
            partial: PartialFile::new(file, partial_path, path),
            next_part: 0,
            verifier: Verifier::new(partial_path, /* offset */ 0),
            is_done: false,
        };
        receiver.resume(is_valid_row)?;
        if receiver.verifier.is_complete() {
            receiver.finish(fs)?;
        }
        Ok(receiver)
    }

    pub fn announcement(&self) -> &Announcement {
        &self.announcement
    }

    /// Returns the number of the next expected part. It equals the part count once the file is
    /// complete and durable.
    pub fn next_part(&self) -> u32 {
        self.next_part
    }

    pub fn is_done(&self) -> bool {
        self.is_done
    }

    /// Verifies and writes one part, which must be the next expected one. After the last part, the
    /// file is durable under its final name.
    ///
    /// Errors: `Rejected` for a wrong part number or a different snapshot, and `Damaged` for
    /// corrupt bytes; both leave the receiver unchanged. After `DiskFull` or `Io` the receiver is
    /// unusable, but `begin` can resume from the parts on disk.
    pub fn receive_part(
        &mut self,
        fs: &dyn FileSystem,
        part_number: u32,
        part: &[u8],
        is_valid_row: &mut dyn FnMut(Row<'_>) -> bool,
    ) -> Result<(), SnapshotError> {
        if part_number != self.next_part || self.is_done {
            return Err(SnapshotError::rejected(format!(
                "received snapshot part {part_number}, expected part {}",
                self.next_part
            )));
        }
        let offset = self.verifier.offset();
        self.verify_part(part, is_valid_row)?;
        self.partial.write_at(offset, part)?;
        if self.verifier.is_complete() {
            return self.finish(fs);
        }
        self.partial.sync_if_due(self.verifier.offset())
    }

    /// Verifies the next part against the earlier parts and the announcement, and advances
    /// `next_part`.
    fn verify_part(
        &mut self,
        part: &[u8],
        is_valid_row: &mut dyn FnMut(Row<'_>) -> bool,
    ) -> Result<(), SnapshotError> {
        let is_last = self.next_part + 1 == self.announcement.part_count;
        let end = self.verifier.offset() + part.len() as u64;
        let remaining_parts = u64::from(self.announcement.part_count - self.next_part - 1);
        // Each remaining part needs at least as many bytes as the trailer.
        let fits = if is_last {
            end == self.announcement.bytes
        } else {
            end + remaining_parts * TRAILER_BYTES as u64 <= self.announcement.bytes
        };
        if !fits || part.len() > PART_BYTES_MAX {
            return Err(SnapshotError::rejected(
                "the snapshot part's length does not match the announced size",
            ));
        }
        if self.next_part == 0 {
            let (header, ..) = Header::decode(part, &self.partial.path)?;
            let expected = self.announcement;
            if (header.index, header.term, header.id)
                != (expected.index, expected.term, expected.id)
            {
                return Err(SnapshotError::rejected(
                    "the snapshot header does not match the announcement",
                ));
            }
        }
        // The last part, and only the last part, must be the trailer.
        if self.next_part > 0 && is_last != is_trailer(part) {
            return Err(SnapshotError::rejected(
                "the snapshot's part count does not match the announcement",
            ));
        }
        self.verifier.verify_part(part, is_valid_row)?;
        self.next_part += 1;
        Ok(())
    }

    /// Accepts the valid parts that the file already holds, and truncates everything after them.
    ///
    /// SAFETY: a part from an earlier attempt counts only if it is intact and will become durable.
    /// Claim:   `next_part` never passes a part that the file lacks, and the next sync persists all
    ///          accepted parts.
    /// Why:     no progress is remembered across a restart. Every part is read back and verified
    ///          like a new one, so a torn or lost part fails its checksum and is requested again.
    ///          After a failed sync the kernel marks the pages clean, so a part may read back
    ///          correctly and yet never reach the disk. Each accepted part is therefore written
    ///          again.
    /// Assumes: `Verifier` detects damaged parts; rewriting a sector with identical bytes cannot
    ///          tear it.
    /// Tested:  tests/snapshot/receive.rs, with a power loss or a failed sync at every operation.
    fn resume(
        &mut self,
        is_valid_row: &mut dyn FnMut(Row<'_>) -> bool,
    ) -> Result<(), SnapshotError> {
        let length = self.partial.file.len();
        let file_length = length.map_err(SnapshotError::io("stat", &self.partial.path))?;
        // After a failed sync, the file's length may exist only in memory, like its pages. Change
        // the length and change it back, so that the next sync persists it.
        for bytes in [file_length + 1, file_length] {
            self.set_len(bytes)?;
        }
        let mut part = Vec::new();
        while self.next_part < self.announcement.part_count {
            let offset = self.verifier.offset();
            if !self.read_existing_part(offset, file_length, &mut part)?
                || self.verify_part(&part, is_valid_row).is_err()
            {
                break;
            }
            // Write the part again at the same offset; see above.
            self.partial.write_at(offset, &part)?;
            self.partial.sync_if_due(self.verifier.offset())?;
        }
        let end = self.verifier.offset();
        match file_length > end {
            true => self.set_len(end),
            false => Ok(()),
        }
    }

    fn set_len(&self, bytes: u64) -> Result<(), SnapshotError> {
        let result = self.partial.file.set_len(bytes);
        result.map_err(SnapshotError::io("truncate", &self.partial.path))
    }

    /// Reads the part at `offset` into `part`. Returns false if no complete part starts there.
    /// `file_length` is the size of the file.
    fn read_existing_part(
        &self,
        offset: u64,
        file_length: u64,
        part: &mut Vec<u8>,
    ) -> Result<bool, SnapshotError> {
        let read = |bytes: usize, part: &mut Vec<u8>| {
            part.clear();
            part.resize(bytes, 0);
            sys::read_exact_at(&*self.partial.file, offset, part)
                .map_err(SnapshotError::io("read", &self.partial.path))
        };
        let remaining = file_length - offset;
        // Read just enough for `part_bytes` to determine the part's length, and then the whole
        // part.
        read(remaining.min(CHUNK_HEADER_BYTES as u64) as usize, part)?;
        match part_bytes(part, self.next_part == 0) {
            Some(bytes) if bytes as u64 <= remaining => read(bytes, part).map(|()| true),
            _ => Ok(false),
        }
    }

    fn finish(&mut self, fs: &dyn FileSystem) -> Result<(), SnapshotError> {
        self.partial.finish(fs)?;
        self.is_done = true;
        Ok(())
    }
}
