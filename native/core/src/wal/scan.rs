//! Iterates over the frames of one WAL segment and verifies each of them. Frames form a chain: each
//! has the next sequence number and stores the checksum of its predecessor. See `layout.rs` for the
//! format.

use super::layout::{
    ALIGN_BYTES, FRAME_HEADER_BYTES, FrameHeader, FrameKind, SEGMENT_HEADER_BYTES, SegmentHeader,
    verify_frame,
};

/// A frame with valid checksums that continues the chain of frames.
pub struct ScannedFrame<'a> {
    pub header: FrameHeader,
    pub items: &'a [u8],
    pub records: &'a [u8],
    /// Offset of `records` from the start of the segment.
    pub records_offset: usize,
}

pub struct FrameScanner<'a> {
    bytes: &'a [u8],
    segment_header: SegmentHeader,
    /// End of the last scanned frame.
    pub offset: usize,
    /// Start of the last scanned frame.
    pub last_frame_offset: usize,
    /// Sequence number of the next expected frame.
    pub sequence: u64,
    /// Checksum of the last scanned frame.
    pub previous_checksum: u32,
}

impl<'a> FrameScanner<'a> {
    pub fn new(bytes: &'a [u8], segment_header: SegmentHeader) -> Self {
        Self {
            bytes,
            segment_header,
            offset: SEGMENT_HEADER_BYTES,
            last_frame_offset: SEGMENT_HEADER_BYTES,
            sequence: segment_header.first_sequence,
            previous_checksum: segment_header.previous_checksum,
        }
    }

    /// Returns false for a stale frame from an earlier use of a recycled file.
    fn belongs_to_segment(&self, header: &FrameHeader) -> bool {
        header.salt == self.segment_header.salt && header.segment == self.segment_header.segment
    }

    /// Returns the header at `offset` if it continues the chain of frames. It may be the header of
    /// a seal. `synced_sequence` is the number of the last frame that was durable when this frame
    /// was written. That is always its predecessor, because the writer syncs each frame before
    /// writing the next.
    pub fn header(&self) -> Option<FrameHeader> {
        let header = FrameHeader::decode(self.bytes.get(self.offset..)?)?;
        let is_next = self.belongs_to_segment(&header)
            && header.sequence == self.sequence
            && header.synced_sequence + 1 == header.sequence
            && header.previous_checksum == self.previous_checksum;
        is_next.then_some(header)
    }

    /// Returns the next frame, or `None` if it is absent, torn or corrupted. The scanner does not
    /// advance past a seal.
    pub fn next_frame(&mut self) -> Option<ScannedFrame<'a>> {
        let header = self.header()?;
        let verified = verify_frame(&self.bytes[self.offset..], &header)?;
        let records_offset = self.offset + FRAME_HEADER_BYTES + verified.items.len();
        if header.kind != FrameKind::Seal {
            self.last_frame_offset = self.offset;
            self.offset += header.frame_bytes();
            self.sequence += 1;
            self.previous_checksum = verified.checksum;
        }
        Some(ScannedFrame {
            header,
            items: verified.items,
            records: verified.records,
            records_offset,
        })
    }

    /// Searches the rest of the segment for the header of a later frame. Such a header proves that
    /// the invalid frame at `offset` was once durable, and is therefore corrupted rather than torn
    /// by a crash.
    pub fn find_later_header(&self) -> Option<FrameHeader> {
        let proves_durable = |header: &FrameHeader| {
            self.belongs_to_segment(header) && header.synced_sequence >= self.sequence
        };
        let rest = self.bytes.get(self.offset..).unwrap_or_default();
        let positions = (0..rest.len()).step_by(ALIGN_BYTES);
        positions
            .filter_map(|position| FrameHeader::decode(&rest[position..]))
            .find(proves_durable)
    }
}
