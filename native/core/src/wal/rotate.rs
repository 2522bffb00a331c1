//! The step from one segment to the next.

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
    /// Goes on in a new segment: file, name and folder are durable before the first frame behind its checkpoint.
    ///
    /// SAFETY: what lies behind the last good frame of the segment before can never come back.
    /// Claim:   a torn frame that recovery has rejected is rejected for ever, whatever its sectors turn out to be.
    /// Why:     the new segment's header names its first sequence and the commit checksum before it. Recovery reads
    ///          the older segment up to that sequence and no further. Then the older one is also cut off.
    /// Rests:   after recovery nothing is written but through here; the cut comes after the new segment is durable.
    /// And:     a shortage on the way leaves everything as it was. The file has no segment's name by then, so nobody reads it.
    /// Checked: tests/wal/crash.rs (crashes while recovering from crashes); tests/wal/full.rs.
    pub fn rotate(&mut self, shared: &Shared, spare: Spare) -> Result<Turn, WalError> {
        let number = self.segment + 1;
        assert!(
            number <= u64::from(u32::MAX),
            "locations hold 32 bits of it"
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
        self.uncovered = false; // a segment whose checkpoint does not verify is damaged, whatever follows
        if let Some(old) = old {
            let (segment, sequence, previous, _) = before;
            match seal(old, (segment, sequence, previous)) {
                Err(error) if error.is_full() => {} // it only helps recovery
                sealed => sealed?,
            }
            shared.state.lock().unused = 0;
        }
        Ok(Turn::Done)
    }

    /// Segment `number` in `spare`: header, checkpoint, name.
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

    /// The new segment is durable: makes it known, and lets go of those before `oldest`.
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
        self.active.as_mut().expect("just made").segment = segment.clone();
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

/// Writes the end mark behind the last frame of a segment that has a successor: if that one vanishes, recovery knows.
/// A segment that recovery found is also cut off there.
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
