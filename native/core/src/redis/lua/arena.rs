//! A bump allocator that holds all memory of a Lua interpreter. Blocks are never freed, because
//! scripts are short and garbage collection is disabled.

use std::ptr::{self, null_mut};

const BYTES: usize = 64 * 1024 * 1024;
/// Makes the lower 32 bits of each address identical in every process.
const ALIGN: usize = 1 << 32;
/// If a script uses more memory than this, the arena's pages are returned to the operating system
/// afterward.
const KEPT_BYTES: usize = 1024 * 1024;

/// Invariant: all bytes from `usage.bytes` on are zero.
pub(super) struct Arena {
    base: *mut u8,
    usage: Usage,
}

#[derive(Clone, Copy, Default)]
struct Usage {
    bytes: usize,
    has_refused: bool,
}

/// A copy of the arena's contents. It contains pointers, so it can only be restored into the same
/// arena.
#[derive(Default)]
pub(super) struct Image {
    bytes: Vec<u8>,
    usage: Usage,
}

/// Maps anonymous zero pages, which use no physical memory until they are written.
///
/// # Safety
/// `address` must be null, or the start of a range that the caller owns and no longer uses.
unsafe fn map(at: *mut u8, bytes: usize, protection: i32) -> *mut u8 {
    let fixed = if at.is_null() { 0 } else { libc::MAP_FIXED };
    let flags = libc::MAP_PRIVATE | libc::MAP_ANON | libc::MAP_NORESERVE | fixed;
    // SAFETY: the mapping is anonymous, and replaces only a range that the caller has given up.
    let mapped = unsafe { libc::mmap(at.cast(), bytes, protection, flags, -1, 0) };
    assert!(
        mapped != libc::MAP_FAILED,
        "cannot reserve address space for Lua scripts. Raise the limit with `ulimit -v`"
    );
    mapped.cast()
}

impl Arena {
    pub(super) fn new() -> Arena {
        // SAFETY: all three ranges are within the range that is reserved here.
        let base = unsafe {
            let reserved = map(null_mut(), ALIGN + BYTES, libc::PROT_NONE);
            let before = reserved.addr().next_multiple_of(ALIGN) - reserved.addr();
            libc::munmap(reserved.cast(), before);
            libc::munmap(reserved.add(before + BYTES).cast(), ALIGN - before);
            map(
                reserved.add(before),
                BYTES,
                libc::PROT_READ | libc::PROT_WRITE,
            )
        };
        Arena {
            base,
            usage: Usage::default(),
        }
    }

    pub(super) fn used(&self) -> usize {
        self.usage.bytes
    }

    pub(super) fn has_refused(&self) -> bool {
        self.usage.has_refused
    }

    /// Allocates, grows, shrinks or frees a block, with the semantics of `lua_Alloc`.
    ///
    /// # Safety
    /// `block` must be a block of this arena with `old_size` bytes, or `old_size` must be 0.
    pub(super) unsafe fn resize(&mut self, block: *mut u8, old: usize, new: usize) -> *mut u8 {
        if new <= old {
            return if new == 0 { null_mut() } else { block };
        }
        let at = self.usage.bytes;
        if new > BYTES - at {
            self.usage.has_refused = true;
            return null_mut();
        }
        self.usage.bytes += new.next_multiple_of(8);
        // SAFETY: the new block is within the arena, follows all other blocks, and is larger than
        // the old one.
        unsafe {
            ptr::copy_nonoverlapping(block, self.base.add(at), old);
            self.base.add(at)
        }
    }

    pub(super) fn image(&self) -> Image {
        // SAFETY: the used bytes are mapped, and the interpreter is not running.
        let bytes = unsafe { std::slice::from_raw_parts(self.base, self.usage.bytes) };
        Image {
            bytes: bytes.to_vec(),
            usage: self.usage,
        }
    }

    /// Returns the arena's pages to the operating system after a script that used much memory.
    ///
    /// # Safety
    /// No block may be used again before `restore`.
    pub(super) unsafe fn trim(&mut self) {
        if self.usage.bytes > KEPT_BYTES {
            // SAFETY: the arena owns this range.
            unsafe { map(self.base, BYTES, libc::PROT_READ | libc::PROT_WRITE) };
            self.usage = Usage::default();
        }
    }

    /// Resets the arena to the contents of an image.
    ///
    /// # Safety
    /// The interpreter must not be running, and nothing may borrow from its memory.
    pub(super) unsafe fn restore(&mut self, Image { bytes, usage }: &Image) {
        // SAFETY: both lengths are at most `ARENA_BYTES`.
        unsafe {
            ptr::copy_nonoverlapping(bytes.as_ptr(), self.base, bytes.len());
            self.base
                .add(bytes.len())
                .write_bytes(0, self.usage.bytes.saturating_sub(bytes.len()));
        }
        self.usage = *usage;
    }
}

impl Drop for Arena {
    fn drop(&mut self) {
        // SAFETY: `new` mapped this range, and the interpreter is not used after its arena is
        // dropped.
        unsafe { libc::munmap(self.base.cast(), BYTES) };
    }
}
