//! Writes to a segment. It pads each write to a page boundary, and uses either buffered or direct
//! I/O.

use std::io::{self, IoSlice};
use std::sync::Arc;

use super::WalError;
use super::state::Spare;
use super::types::PAGE_BYTES;
use crate::sys::{self, DIRECT_ALIGN, File, FileSystem, OpenMode};

const _: () = assert!(PAGE_BYTES.is_multiple_of(DIRECT_ALIGN));

static ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];

pub struct SegmentOutput {
    file: Arc<dyn File>,
    /// `None` for buffered I/O.
    direct_buffer: Option<PageBuffer>,
}

/// A reusable aligned buffer that holds the pages of the last write. Each write overwrites all
/// pages that it uses, so stale bytes never reach the disk.
#[derive(Default)]
struct PageBuffer {
    pages: Vec<Page>,
    used_pages: usize,
}

/// Direct I/O requires whole pages at page-aligned addresses.
#[repr(C, align(4096))]
#[derive(Clone, Copy)]
struct Page([u8; PAGE_BYTES]);

const _: () = assert!(size_of::<Page>() == PAGE_BYTES && align_of::<Page>() == PAGE_BYTES);

impl SegmentOutput {
    /// Creates a handle that writes through the page cache.
    pub fn buffered(file: Arc<dyn File>) -> Self {
        Self {
            file,
            direct_buffer: None,
        }
    }

    /// Opens the preallocated file `spare` for a new segment. Uses direct I/O if it is enabled and
    /// the file system supports it.
    pub fn open(fs: &dyn FileSystem, spare: &Spare, direct_io: bool) -> Result<Self, WalError> {
        if direct_io {
            match fs.open(&spare.path, OpenMode::Direct) {
                Ok(file) => {
                    return Ok(Self {
                        file,
                        direct_buffer: Some(PageBuffer::default()),
                    });
                }
                // The file system does not support direct I/O.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
                Err(error) => return Err(WalError::io("open", &spare.path)(error)),
            }
        }
        Ok(Self::buffered(spare.file.clone()))
    }

    /// Writes `slices` at `offset`, padded with zeros to the end of the page. Without padding, the
    /// kernel would have to read the partly written page from disk first, unless it is cached. That
    /// is common when an old segment's file is reused.
    ///
    /// Each write must start where the previous one ended, not counting its padding. A failed write
    /// may be retried at the same offset.
    pub fn write(&mut self, offset: usize, mut slices: Vec<IoSlice<'_>>) -> io::Result<()> {
        let end = offset + slices.iter().map(|slice| slice.len()).sum::<usize>();
        slices.push(IoSlice::new(
            &ZEROS[..end.next_multiple_of(PAGE_BYTES) - end],
        ));
        let Some(direct_buffer) = &mut self.direct_buffer else {
            return sys::write_all_at(&*self.file, offset as u64, &mut slices);
        };
        let prefix_bytes = offset % PAGE_BYTES;
        // This write starts inside the last page of the previous write. Move that page to the front
        // of the buffer, so that its bytes before `offset` are written again unchanged.
        if prefix_bytes > 0 {
            let last_page = direct_buffer
                .used_pages
                .checked_sub(1)
                .expect("writes must be contiguous");
            direct_buffer.pages.swap(0, last_page);
        }
        direct_buffer.used_pages = end.div_ceil(PAGE_BYTES) - offset / PAGE_BYTES;
        if direct_buffer.pages.len() < direct_buffer.used_pages {
            direct_buffer
                .pages
                .resize(direct_buffer.used_pages, Page(ZEROS));
        }
        let bytes = as_bytes(&mut direct_buffer.pages[..direct_buffer.used_pages]);
        let mut position = prefix_bytes;
        for slice in &slices {
            bytes[position..position + slice.len()].copy_from_slice(slice);
            position += slice.len();
        }
        let result = sys::write_all_at(
            &*self.file,
            (offset - prefix_bytes) as u64,
            &mut [IoSlice::new(bytes)],
        );
        if result.is_err() {
            // A retry takes the page that contains `offset` from the end of the used pages. That
            // page is now `pages[0]`, so keep only it.
            direct_buffer.used_pages = 1;
        }
        result
    }

    /// Makes all previous writes durable.
    pub fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }
}

/// Views a list of pages as one byte slice.
fn as_bytes(pages: &mut [Page]) -> &mut [u8] {
    let length = size_of_val(pages);
    // SAFETY: `Page` is `repr(C)` around a byte array of exactly its size (asserted above), so
    // the slice's `length` bytes are initialised, contiguous and free of padding; the borrow
    // of `pages` lasts as long as the slice. Any byte pattern is a valid `Page`.
    unsafe { std::slice::from_raw_parts_mut(pages.as_mut_ptr().cast::<u8>(), length) }
}
