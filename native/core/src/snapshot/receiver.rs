//! Receives a snapshot part by part. Each part is verified before it is written, and an interrupted
//! transfer can be resumed.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::SnapshotError;
use super::format::{PART_BYTES_MAX, TRAILER_BYTES, is_trailer, part_bytes};
use super::header::{HEADER_BYTES_MIN, Header, SnapshotId};
use super::rows::Row;
use super::verify::Verifier;
use super::writer::{append, publish, remove_if_there};
use crate::sys::{self, File, FileSystem, Open};

/// Maximum unsynced bytes. See `SYNC_BYTES` in `writer.rs`.
const SYNC_BYTES: u64 = 8 * 1024 * 1024;

/// The sender's description of the snapshot that it is about to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Received {
    pub index: u64,
    pub term: u64,
    pub id: SnapshotId,
    /// The number of parts, including the header and the trailer.
    pub parts: u32,
    /// The size of the whole file.
    pub bytes: u64,
}

/// An incoming snapshot. Its file has a temporary name until it is complete, and is kept when the
/// receiver is dropped.
pub struct Receiver {
    announced: Received,
    file: Arc<dyn File>,
    part_path: PathBuf,
    path: PathBuf,
    synced: u64,
    next: u32,
    verifier: Verifier,
    done: bool,
}

impl Receiver {
    /// Opens or creates `partial_path`, keeping any parts of the announced snapshot that it already
    /// holds. The complete file is renamed to `path`. The directory must exist.
    ///
    /// Errors: `Rejected` for an invalid announcement, `DiskFull`, `Io`.
    pub fn begin(
        fs: &dyn FileSystem,
        path: &Path,
        part_path: &Path,
        announced: Received,
        check: &mut dyn FnMut(Row<'_>) -> bool,
    ) -> Result<Receiver, SnapshotError> {
        if announced.parts < 2
            || announced.bytes > u64::from(announced.parts) * PART_BYTES_MAX as u64
        {
            return Err(SnapshotError::refused(
                "the announced part count or size of the snapshot is invalid",
            ));
        }
        let mut receiver = match fs.open(part_path, Open::Write) {
            Ok(file) => Receiver::at_start(file, path, part_path, announced),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                let file = fs
                    .open(part_path, Open::Create)
                    .map_err(SnapshotError::io("create", part_path))?;
                Receiver::at_start(file, path, part_path, announced)
            }
            Err(error) => return Err(SnapshotError::io("open", part_path)(error)),
        };
        receiver.resume(check)?;
        if receiver.verifier.is_whole() {
            receiver.finish(fs)?;
        }
        Ok(receiver)
    }

    fn at_start(
        file: Arc<dyn File>,
        path: &Path,
        part_path: &Path,
        announced: Received,
    ) -> Receiver {
        Receiver {
            announced,
            file,
            part_path: part_path.to_path_buf(),
            path: path.to_path_buf(),
            synced: 0,
            next: 0,
            verifier: Verifier::new(part_path, 0),
            done: false,
        }
    }

    pub fn announced(&self) -> &Received {
        &self.announced
    }

    /// Returns the number of the next expected part. It equals the part count once the file is
    /// complete and durable.
    pub fn next(&self) -> u32 {
        self.next
    }

    pub fn is_done(&self) -> bool {
        self.done
    }

    pub fn header(&self) -> Option<&Header> {
        self.verifier.header()
    }

    /// Verifies and writes part `number`, which must be the next expected one. After the last part,
    /// the file is durable under its final name.
    ///
    /// Errors: `Rejected` for a wrong number or a different snapshot, and `Damaged` for corrupt
    /// bytes; both leave the receiver unchanged. After `DiskFull` or `Io` the receiver is unusable,
    /// but `begin` can resume from the parts on disk.
    pub fn part(
        &mut self,
        fs: &dyn FileSystem,
        number: u32,
        part: &[u8],
        check: &mut dyn FnMut(Row<'_>) -> bool,
    ) -> Result<(), SnapshotError> {
        if number != self.next || self.done {
            return Err(SnapshotError::refused(format!(
                "received snapshot part {number}, expected part {}",
                self.next
            )));
        }
        let offset = self.verifier.offset();
        self.take(part, check)?;
        append(&*self.file, &self.part_path, offset, part)?;
        if self.verifier.is_whole() {
            return self.finish(fs);
        }
        self.sync_some()
    }

    /// Verifies the next part against the earlier parts and the announcement, and advances
    /// `next_part`.
    fn take(
        &mut self,
        part: &[u8],
        check: &mut dyn FnMut(Row<'_>) -> bool,
    ) -> Result<(), SnapshotError> {
        let last = self.next + 1 == self.announced.parts;
        let end = self.verifier.offset() + part.len() as u64;
        let left = u64::from(self.announced.parts - self.next - 1);
        let fits = if last {
            end == self.announced.bytes
        } else {
            end + left * TRAILER_BYTES as u64 <= self.announced.bytes
        };
        if !fits || part.len() > PART_BYTES_MAX {
            return Err(SnapshotError::refused(
                "the snapshot part's length does not match the announced size",
            ));
        }
        if self.next == 0 {
            let (header, ..) = Header::decode(part, &self.part_path)?;
            let Received {
                index, term, id, ..
            } = self.announced;
            if (header.index, header.term, header.id) != (index, term, id) {
                return Err(SnapshotError::refused(
                    "the snapshot header does not match the announcement",
                ));
            }
        }
        // The last part, and only the last part, must be the trailer.
        if self.next > 0 && last != is_trailer(part) {
            return Err(SnapshotError::refused(
                "the snapshot's part count does not match the announcement",
            ));
        }
        self.verifier.part(part, check)?;
        self.next += 1;
        Ok(())
    }

    /// Accepts the valid parts that the file already holds, and truncates everything after them.
    ///
    /// SAFETY: a part from an earlier attempt counts only if it is intact and will become durable.
    /// Claim:   `next_part` never passes a part that the file lacks, and the next sync persists all
    ///          accepted parts.
    /// Why:     no progress is remembered across a restart. Every part is read back and verified
    ///          like a new one, so a torn or lost part fails its checksum and is requested again. A
    ///          valid part may exist only in the page cache, where the kernel marks it clean after
    ///          a failed sync, so it is written again unchanged.
    /// Assumes: `Verifier`; rewriting a sector with identical bytes cannot tear it.
    /// Tested:  tests/snapshot/receive.rs, with a power loss or a failed sync at every operation.
    fn resume(&mut self, check: &mut dyn FnMut(Row<'_>) -> bool) -> Result<(), SnapshotError> {
        let length = self
            .file
            .len()
            .map_err(SnapshotError::io("stat", &self.part_path))?;
        // The file length may not be on disk either. Change it and change it back, so that the next
        // sync persists it.
        for bytes in [length + 1, length] {
            self.set_len(bytes)?;
        }
        let mut part = Vec::new();
        while self.next < self.announced.parts {
            let offset = self.verifier.offset();
            if !self.read_kept(offset, length, &mut part)? || self.take(&part, check).is_err() {
                break;
            }
            append(&*self.file, &self.part_path, offset, &part)?;
            self.sync_some()?;
        }
        let end = self.verifier.offset();
        match length > end {
            true => self.set_len(end),
            false => Ok(()),
        }
    }

    fn set_len(&self, bytes: u64) -> Result<(), SnapshotError> {
        let set = self.file.set_len(bytes);
        set.map_err(SnapshotError::io("truncate", &self.part_path))
    }

    /// Reads the part at `offset` into `part`. Returns false if no complete part starts there.
    fn read_kept(
        &self,
        offset: u64,
        length: u64,
        part: &mut Vec<u8>,
    ) -> Result<bool, SnapshotError> {
        let read = |bytes: usize, part: &mut Vec<u8>| {
            part.clear();
            part.resize(bytes, 0);
            sys::read_exact_at(&*self.file, offset, part)
                .map_err(SnapshotError::io("read", &self.part_path))
        };
        let left = length - offset;
        read(left.min(HEADER_BYTES_MIN as u64) as usize, part)?;
        match part_bytes(part, self.next == 0) {
            Some(bytes) if bytes as u64 <= left => read(bytes, part).map(|()| true),
            _ => Ok(false),
        }
    }

    fn sync_some(&mut self) -> Result<(), SnapshotError> {
        let end = self.verifier.offset();
        if end - self.synced >= SYNC_BYTES {
            self.file
                .sync()
                .map_err(SnapshotError::io("sync", &self.part_path))?;
            self.synced = end;
        }
        Ok(())
    }

    fn finish(&mut self, fs: &dyn FileSystem) -> Result<(), SnapshotError> {
        publish(fs, &*self.file, &self.part_path, &self.path)?;
        self.done = true;
        Ok(())
    }

    /// Cancels the transfer and deletes the partial file.
    pub fn abandon(self, fs: &dyn FileSystem) -> Result<(), SnapshotError> {
        remove_if_there(fs, &self.part_path)
    }
}
