//! Segment rotation: switches the writer to a new segment, the next file of the WAL.
//!
//! The new segment is made from a *spare* (a preallocated file), and its first frame is a
//! *checkpoint* (the state of all Raft groups). The old segment ends with a *seal* frame, which
//! shows that it has a successor.

use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::WalError;
use super::layout::{
    FRAME_OVERHEAD_BYTES, FrameHeader, FrameKind, SEGMENT_HEADER_BYTES, SegmentHeader,
    commit_checksum, encode_trailer,
};
use super::output::SegmentOutput;
use super::shared::{Shared, segment_path};
use super::state::{CompactionPoints, Segment, SegmentContents, Spare, TrackedSegment};
use super::types::PAGE_BYTES;
use super::writer::{ActiveSegment, RewriteState, StepOutcome, Writer};

impl Writer {
    /// Starts a new segment in `spare`. Its header, first checkpoint and directory entry are
    /// durable before any other frame is written to it.
    ///
    /// SAFETY: bytes after the last valid frame of the previous segment are never recovered later.
    /// Claim:   a torn frame that recovery has rejected stays rejected, whatever its sectors later
    ///          contain.
    /// Why:     the new segment's header stores its first sequence number and the previous frame's
    ///          checksum. Frames are numbered consecutively across segments, and recovery reads the
    ///          older segment only up to that number. The older segment is also truncated there.
    /// Assumes: the first append after recovery goes through this method, and the truncation
    ///          happens after the new segment is durable. A rotation that fails on a full disk
    ///          changes nothing, because the new file does not have a segment's name yet and
    ///          recovery ignores it.
    /// Tested:  tests/wal/crash.rs (crashes during recovery); tests/wal/disk_full.rs.
    pub fn rotate(&mut self, shared: &Shared, spare: Spare) -> Result<StepOutcome, WalError> {
        let number = self.segment + 1;
        assert!(
            number <= u64::from(u32::MAX),
            "segment numbers must fit in the 32 bits of Location::segment"
        );
        // The segments before `oldest_segment` will be deleted. The checkpoint records that number,
        // and each group's last entry that is discarded with them (its compaction point).
        // A frame's *items* are its metadata, and its *records* are its log entries.
        let (oldest_segment, compaction_points, checkpoint_items) = {
            let state = shared.state.lock();
            let oldest_segment = state.oldest_needed(number);
            let compaction_points = state.compaction_points(oldest_segment);
            let checkpoint_items = state.encode_checkpoint(oldest_segment, &compaction_points);
            (oldest_segment, compaction_points, checkpoint_items)
        };
        let saved_position = (
            self.segment,
            self.sequence,
            self.previous_checksum,
            self.needs_mark,
        );
        let old_segment = self.active.take();
        let path = match self.create_segment(shared, &spare, number, &checkpoint_items) {
            Ok(path) => path,
            Err(error) => {
                (
                    self.segment,
                    self.sequence,
                    self.previous_checksum,
                    self.needs_mark,
                ) = saved_position;
                self.active = old_segment;
                shared.state.lock().spares.push(spare);
                return Err(error);
            }
        };
        self.publish_segment(shared, path, &spare, (oldest_segment, &compaction_points));
        // After each rotation, check whether the oldest segment can be freed by copying its live
        // records to the end of the WAL.
        self.rewrite = RewriteState::Due;
        // A *mark* is an empty frame that the writer normally adds after its last frame. It proves
        // that this frame was completely written, so recovery treats damage to it as corruption,
        // not as a torn write. This checkpoint needs no mark, because it was durable before the
        // file was renamed.
        self.needs_mark = false;
        if let Some(old_segment) = old_segment {
            let (segment, sequence, previous_checksum, _) = saved_position;
            match seal(old_segment, (segment, sequence, previous_checksum)) {
                // optional: a seal only helps to detect a lost segment
                Err(error) if error.is_resource_exhausted() => {}
                result => result?,
            }
            // `recovered_unused_bytes` is the unused end of the segment that was active before the
            // last restart. `seal` truncates that end.
            shared.state.lock().recovered_unused_bytes = 0;
        }
        Ok(StepOutcome::Progress)
    }

    /// Writes the header and first checkpoint to `spare`, then durably renames it to segment
    /// `number`.
    fn create_segment(
        &mut self,
        shared: &Shared,
        spare: &Spare,
        number: u64,
        checkpoint_items: &[u8],
    ) -> Result<PathBuf, WalError> {
        // `salt` is a random value that frames carry, so that stale bytes in a reused file are
        // never taken for frames.
        let segment_header = SegmentHeader {
            segment: number,
            salt: shared.options.salt,
            segment_bytes: spare.bytes,
            first_sequence: self.sequence,
            previous_checksum: self.previous_checksum,
        };
        let header = segment_header.encode();
        let path = segment_path(&shared.dir, number);
        let mut output = SegmentOutput::open(shared, spare)?;
        let result = output.write(0, vec![IoSlice::new(&header)]);
        result.map_err(WalError::io("write", &spare.path))?;
        self.segment = number;
        self.active = Some(ActiveSegment {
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
        // A checkpoint has no records, and so no index range.
        self.write_frame(shared, FrameKind::Checkpoint, checkpoint_items, &[], None)?;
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

    /// Registers the new, durable segment, and queues the segments before `oldest_segment` for
    /// recycling or deletion.
    fn publish_segment(
        &mut self,
        shared: &Shared,
        path: PathBuf,
        spare: &Spare,
        (oldest_segment, compaction_points): (u64, &CompactionPoints),
    ) {
        let segment = Arc::new(Segment {
            number: self.segment,
            path,
            file: spare.file.clone(),
            bytes: AtomicU64::new(spare.bytes),
        });
        self.active
            .as_mut()
            .expect("create_segment has set the active segment")
            .segment = segment.clone();
        {
            let mut state = shared.state.lock();
            state.segments.insert(
                self.segment,
                TrackedSegment {
                    segment,
                    contents: SegmentContents::default(),
                },
            );
            state.retire_segments(oldest_segment, compaction_points);
            // `repair_items` holds state changes from repairing a corrupted WAL. The checkpoint has
            // now made them durable.
            state.repair_items.clear();
        }
        shared.wake_preallocator.notify_all();
        (shared.notify)();
    }
}

/// Appends a seal frame to the previous segment, so that recovery can detect the loss of its
/// successor. A segment that was written before the last restart (`recovered`) is also truncated
/// after the seal. The tuple is the writer's position at the end of that segment.
fn seal(
    mut old_segment: ActiveSegment,
    (segment, sequence, previous_checksum): (u64, u64, u32),
) -> Result<(), WalError> {
    // A seal has no body, so the fields that describe one are zero.
    let header = FrameHeader {
        salt: old_segment.salt,
        segment,
        sequence,
        synced_sequence: sequence - 1,
        first_index: 0,
        last_index: 0,
        group: 0,
        body_bytes: 0,
        items_bytes: 0,
        previous_checksum,
        kind: FrameKind::Seal,
    };
    let header = header.encode();
    let checksum = commit_checksum(&header, &[], std::iter::empty());
    let trailer = encode_trailer(checksum);
    let path = old_segment.segment.path.clone();
    let end = old_segment.offset + FRAME_OVERHEAD_BYTES;
    let slices = vec![IoSlice::new(&header), IoSlice::new(&trailer)];
    old_segment
        .output
        .write(old_segment.offset, slices)
        .map_err(WalError::io("write", &path))?;
    if old_segment.recovered {
        let bytes = end.next_multiple_of(PAGE_BYTES) as u64;
        old_segment
            .segment
            .file
            .set_len(bytes)
            .map_err(WalError::io("shorten", &path))?;
        old_segment.segment.bytes.store(bytes, Ordering::Relaxed);
        old_segment.output.sync().map_err(WalError::sync(&path))?;
    }
    Ok(())
}
