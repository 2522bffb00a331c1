//! Reduces a backup file to one key range while it is downloaded, so that a large backup can be
//! restored range by range. The output is a valid backup with the same headers. Filtering every
//! file of a chain gives a chain that restores exactly the keys in the range.

use std::path::{Path, PathBuf};

use super::error::EngineError;
use crate::snapshot::{
    Encoder, HEADER_BYTES_MIN, Header, SnapshotError, TRAILER_BYTES, Verifier, part_bytes,
};
use crate::store::{KeyRange, RowFilter};

/// What a row is assumed to take in a store, in addition to its key and value.
const ROW_OVERHEAD_BYTES: u64 = 32;

/// Takes one key for each `interval` bytes of rows, so that the keys divide the data evenly.
pub struct KeySampler {
    pub interval: u64,
    /// The bytes since the last sample. A random start keeps small files from never being sampled.
    pub phase: u64,
    pub keys: Vec<Vec<u8>>,
}

impl KeySampler {
    fn add(&mut self, key: &[u8], row_bytes: usize) {
        self.phase += row_bytes as u64 + ROW_OVERHEAD_BYTES;
        while self.phase >= self.interval {
            self.phase -= self.interval;
            self.keys.push(key.to_vec());
        }
    }
}

/// The snapshot that is being read.
struct OpenSnapshot {
    verifier: Verifier,
    rows: RowFilter,
    encoder: Encoder,
}

pub struct BackupFilter {
    /// Names the file in errors.
    path: PathBuf,
    range: KeyRange,
    /// The start of a part that has not arrived completely, and its offset in the file.
    pending: Vec<u8>,
    offset: u64,
    snapshot: Option<OpenSnapshot>,
    pub sampler: KeySampler,
    /// The user accounts, once they have been read.
    pub users: Option<Vec<u8>>,
}

impl BackupFilter {
    pub fn new(path: &Path, range: KeyRange, sampler: KeySampler) -> BackupFilter {
        BackupFilter {
            path: path.to_path_buf(),
            range,
            pending: Vec::new(),
            offset: 0,
            snapshot: None,
            sampler,
            users: None,
        }
    }

    /// Reads the next bytes of the file, and returns the next bytes of the output.
    ///
    /// @throws ERAFT_DATA_DAMAGED, ERAFT_DATA_VERSION
    pub fn push(&mut self, bytes: &[u8]) -> Result<Vec<u8>, EngineError> {
        let mut pending = std::mem::take(&mut self.pending);
        pending.extend_from_slice(bytes);
        let mut rest = &pending[..];
        let mut out = Vec::new();
        while let Some(length) = self.next_part_bytes(rest)?
            && let Some(part) = rest.split_off(..length)
        {
            self.snapshot = match self.snapshot.take() {
                None => Some(self.begin_snapshot(part, &mut out)?),
                Some(snapshot) => self.continue_snapshot(snapshot, part, &mut out)?,
            };
            self.offset += length as u64;
        }
        pending.drain(..pending.len() - rest.len());
        self.pending = pending;
        Ok(out)
    }

    /// @throws ERAFT_DATA_DAMAGED unless the file may end here.
    pub fn finish(&self) -> Result<(), EngineError> {
        match self.offset > 0 && self.pending.is_empty() && self.snapshot.is_none() {
            true => Ok(()),
            false => Err(self.damaged("the file is truncated")),
        }
    }

    /// Returns the length of the part at the start of `bytes`, or `None` if they are too few to
    /// tell.
    fn next_part_bytes(&self, bytes: &[u8]) -> Result<Option<usize>, EngineError> {
        let is_header = self.snapshot.is_none();
        let prefix_bytes = match is_header {
            true => HEADER_BYTES_MIN,
            false => TRAILER_BYTES, // also covers the header of a chunk
        };
        if bytes.len() < prefix_bytes {
            return Ok(None);
        }
        let length = part_bytes(bytes, is_header);
        length
            .map(Some)
            .ok_or_else(|| self.damaged("no part of a backup starts here"))
    }

    fn begin_snapshot(&self, part: &[u8], out: &mut Vec<u8>) -> Result<OpenSnapshot, EngineError> {
        let mut verifier = Verifier::new(&self.path, self.offset);
        verifier.verify_part(part, &mut |_| true)?;
        let header = Header::decode(part, &self.path)?.header;
        Ok(OpenSnapshot {
            verifier,
            rows: RowFilter::new(self.range.clone(), header.is_incremental()),
            encoder: Encoder::begin(&header, out)?,
        })
    }

    /// Returns `None` after the trailer.
    fn continue_snapshot(
        &mut self,
        mut snapshot: OpenSnapshot,
        part: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<Option<OpenSnapshot>, EngineError> {
        let OpenSnapshot {
            verifier,
            rows,
            encoder,
        } = &mut snapshot;
        verifier.verify_part(part, &mut |(key, value)| {
            rows.add_row(key, value, &mut |client_key, key, value| {
                if let Some(client_key) = client_key {
                    self.sampler.add(client_key, key.len() + value.len());
                }
                if encoder.add_row(key, value) {
                    encoder.end_chunk(out);
                }
            })
        })?;
        if !verifier.is_complete() {
            return Ok(Some(snapshot));
        }
        if !rows.is_complete() {
            return Err(self.damaged("its changes are truncated"));
        }
        self.users = rows.users.take().or(self.users.take());
        snapshot.encoder.finish(out);
        Ok(None)
    }

    fn damaged(&self, reason: &'static str) -> EngineError {
        SnapshotError::damaged(&self.path, self.offset, (0, reason)).into()
    }
}
