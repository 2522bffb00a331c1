//! Segment rotation: switches the writer to a new segment.

use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::WalError;
use super::layout::{
    FRAME_OVERHEAD_BYTES, FrameHeader, FrameKind, SEGMENT_HEADER_BYTES, SegmentHeader,
    commit_checksum, encode_trailer,
};
use super::output::Output;
use super::shared::{Shared, segment_path};
use super::state::{Compaction, Contents, Segment, SegmentEntry, Spare};
use super::types::PAGE_BYTES;
use super::writer::{Active, Sweep, Turn, Writer};

impl Writer {
    /// Starts a new segment in `spare`. Its header, first checkpoint and directory entry are
    /// durable before any other frame is written to it.
    ///
    /// SAFETY: bytes after the last valid frame of the previous segment are never recovered later.
    /// Claim:   a torn frame that recovery has rejected stays rejected, whatever its sectors later
    ///          contain.
    /// Why:     the new segment's header stores its first sequence number and the previous commit
    ///          checksum. Recovery reads the older segment only up to that sequence number. The
    ///          older segment is also truncated there.
    /// Assumes: the first append after recovery goes through this method, and the truncation
    ///          happens after the new segment is durable. Resource exhaustion during rotation
    ///          changes nothing, because the file does not have a segment's name yet and recovery
    ///          ignores it.
    /// Tested:  tests/wal/crash.rs (crashes during recovery); tests/wal/full.rs.
    pub fn rotate(&mut self, shared: &Shared, spare: Spare) -> Result<Turn, WalError> {
        let number = self.segment + 1;
        assert!(
            number <= u64::from(u32::MAX),
            "segment numbers must fit in the 32 bits of Location::segment"
        );
        let (oldest, compaction, items) = {
            let state = shared.state.lock();
            let oldest = state.oldest_needed(number);
            let compaction = state.compaction(oldest);
            let items = state.checkpoint(oldest, &compaction);
            (oldest, compaction, items)
        };
        let before = (self.segment, self.sequence, self.previous, self.uncovered);
        let old = self.active.take();
        let path = match self.begin(shared, &spare, number, &items) {
            Ok(path) => path,
            Err(error) => {
                (self.segment, self.sequence, self.previous, self.uncovered) = before;
                self.active = old;
                shared.state.lock().spares.push(spare);
                return Err(error);
            }
        };
        self.enter(shared, path, &spare, (oldest, &compaction));
        self.sweep = Sweep::Due;
        // The first checkpoint needs no mark frame: recovery always treats an invalid one as
        // corruption.
        self.uncovered = false;
        if let Some(old) = old {
            let (segment, sequence, previous, _) = before;
            match seal(old, (segment, sequence, previous)) {
                Err(error) if error.is_full() => {} // the seal only helps to detect a lost segment
                sealed => sealed?,
            }
            shared.state.lock().unused = 0;
        }
        Ok(Turn::Done)
    }

    /// Writes the header and first checkpoint to `spare`, then durably renames it to segment
    /// `number`.
    fn begin(
        &mut self,
        shared: &Shared,
        spare: &Spare,
        number: u64,
        items: &[u8],
    ) -> Result<PathBuf, WalError> {
        let segment_header = SegmentHeader {
            segment: number,
            salt: shared.options.salt,
            segment_bytes: spare.bytes,
            first_sequence: self.sequence,
            previous: self.previous,
        };
        let header = segment_header.encode();
        let path = segment_path(&shared.dir, number);
        let mut output = Output::open(shared, spare)?;
        let written = output.write(0, vec![IoSlice::new(&header)]);
        written.map_err(WalError::io("write", &spare.path))?;
        self.segment = number;
        self.active = Some(Active {
            segment: Arc::new(Segment {
                number,
                path: spare.path.clone(),
                file: spare.file.clone(),
                bytes: AtomicU64::new(spare.bytes),
            }),
            output,
            salt: shared.options.salt,
            offset: SEGMENT_HEADER_BYTES,
            bytes: spare.bytes as usize,
            recovered: false,
        });
        self.write_frame(shared, FrameKind::Checkpoint, items, &[], None)?;
        shared
            .fs
            .rename(&spare.path, &path)
            .map_err(WalError::io("rename", &spare.path))?;
        shared
            .fs
            .sync_dir(&shared.dir)
            .map_err(WalError::sync(&shared.dir))?;
        Ok(path)
    }

    /// Registers the new, durable segment and releases the segments before `oldest_segment`.
    fn enter(
        &mut self,
        shared: &Shared,
        path: PathBuf,
        spare: &Spare,
        (oldest, compaction): (u64, &Compaction),
    ) {
        let segment = Arc::new(Segment {
            number: self.segment,
            path,
            file: spare.file.clone(),
            bytes: AtomicU64::new(spare.bytes),
        });
        self.active.as_mut().expect("create_segment has set the active segment").segment = segment.clone();
        {
            let mut state = shared.state.lock();
            state.segments.insert(
                self.segment,
                SegmentEntry {
                    segment,
                    contents: Contents::default(),
                },
            );
            state.release(oldest, compaction);
            state.restated.clear();
        }
        shared.wake_spares.notify_all();
        (shared.notify)();
    }
}

/// Appends a seal frame to the previous segment, so that recovery can detect the loss of its
/// successor. A segment from before the restart is also truncated after the seal.
fn seal(mut old: Active, (segment, sequence, previous): (u64, u64, u32)) -> Result<(), WalError> {
    let header = FrameHeader {
        salt: old.salt,
        segment,
        sequence,
        synced: sequence - 1,
        first_index: 0,
        last_index: 0,
        group: 0,
        length: 0,
        items: 0,
        previous,
        kind: FrameKind::Seal,
    };
    let header = header.encode();
    let commit = commit_checksum(&header, &[], std::iter::empty());
    let trailer = encode_trailer(commit);
    let path = old.segment.path.clone();
    let end = old.offset + FRAME_OVERHEAD_BYTES;
    let parts = vec![IoSlice::new(&header), IoSlice::new(&trailer)];
    old.output
        .write(old.offset, parts)
        .map_err(WalError::io("write", &path))?;
    if old.recovered {
        let bytes = end.next_multiple_of(PAGE_BYTES) as u64;
        old.segment
            .file
            .set_len(bytes)
            .map_err(WalError::io("shorten", &path))?;
        old.segment.bytes.store(bytes, Ordering::Relaxed);
        old.output.sync().map_err(WalError::sync(&path))?;
    }
    Ok(())
}
