//! All the memory of an interpreter. Blocks are handed out in a row and never taken back: a script is short, and no garbage is collected.

use std::ptr::{self, null_mut};

const BYTES: usize = 64 * 1024 * 1024;
/// So the lower 32 bits of each address are the same in every process.
const ALIGN: usize = 1 << 32;
/// More is given back to the system after a script.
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

/// An arena at one moment. Of use in the same arena alone.
#[derive(Default)]
pub(super) struct Image {
    bytes: Vec<u8>,
    usage: Usage,
}

/// Zero pages, which cost nothing until they are written.
///
/// # Safety
/// `at` is null, or the range is the caller's and no longer in use.
unsafe fn map(at: *mut u8, bytes: usize, protection: i32) -> *mut u8 {
    let fixed = if at.is_null() { 0 } else { libc::MAP_FIXED };
    let flags = libc::MAP_PRIVATE | libc::MAP_ANON | libc::MAP_NORESERVE | fixed;
    // SAFETY: no file, and nothing is replaced but what the caller gives up.
    let mapped = unsafe { libc::mmap(at.cast(), bytes, protection, flags, -1, 0) };
    assert!(
        mapped != libc::MAP_FAILED,
        "no address space for scripts: raise ulimit -v"
    );
    mapped.cast()
}

impl Arena {
    pub(super) fn new() -> Arena {
        // SAFETY: the three ranges are parts of the one that is reserved here.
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

    /// As `lua_Alloc`.
    ///
    /// # Safety
    /// `block` is one of this arena with `old` bytes, or `old` is 0.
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
        // SAFETY: the new block is within the arena, behind all others, and larger than the old one.
        unsafe {
            ptr::copy_nonoverlapping(block, self.base.add(at), old);
            self.base.add(at)
        }
    }

    pub(super) fn image(&self) -> Image {
        // SAFETY: so much is mapped, and the interpreter does not run meanwhile.
        let bytes = unsafe { std::slice::from_raw_parts(self.base, self.usage.bytes) };
        Image {
            bytes: bytes.to_vec(),
            usage: self.usage,
        }
    }

    /// Gives back what a large script has used.
    ///
    /// # Safety
    /// No block is used again before `restore`.
    pub(super) unsafe fn trim(&mut self) {
        if self.usage.bytes > KEPT_BYTES {
            // SAFETY: our own range.
            unsafe { map(self.base, BYTES, libc::PROT_READ | libc::PROT_WRITE) };
            self.usage = Usage::default();
        }
    }

    /// # Safety
    /// The interpreter does not run, and nothing borrows from it.
    pub(super) unsafe fn restore(&mut self, Image { bytes, usage }: &Image) {
        // SAFETY: both lengths are at most BYTES.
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
        // SAFETY: mapped by `new`; the interpreter goes with it.
        unsafe { libc::munmap(self.base.cast(), BYTES) };
    }
}
