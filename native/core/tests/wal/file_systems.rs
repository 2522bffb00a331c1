//! The contract of `FileSystem`, on which the WAL is built. The real and the in-memory
//! implementation must both satisfy it.

use std::io::{ErrorKind, IoSlice};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use eraft_core::sys::*;

/// Runs `check` in an empty directory of each file system.
fn on_both_file_systems(check: impl Fn(&dyn FileSystem, &Path)) {
    let temp_dir = tempfile::tempdir().unwrap();
    check(&RealFileSystem, temp_dir.path());
    let memory = MemoryFileSystem::new();
    memory.create_dir(Path::new("/memory")).unwrap();
    check(&memory, Path::new("/memory"));
}

fn error_kind<T>(result: std::io::Result<T>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}

#[test]
fn a_directory_is_created_with_its_parents_and_may_already_exist() {
    on_both_file_systems(|fs, dir| {
        let nested = dir.join("a/b");
        assert_eq!(error_kind(fs.list(&nested)), Some(ErrorKind::NotFound));
        fs.create_dir(&nested).unwrap();
        fs.create_dir(&nested).unwrap();
        assert!(fs.list(&nested).unwrap().is_empty());
    });
}

#[test]
fn each_open_mode_permits_only_its_own_use() {
    on_both_file_systems(|fs, dir| {
        let path = dir.join("file");
        assert_eq!(
            error_kind(fs.open(&path, OpenMode::Write)),
            Some(ErrorKind::NotFound),
            "`Write` must not create a missing file"
        );
        let created = fs.open(&path, OpenMode::Create).unwrap();
        assert!(created.is_empty().unwrap());
        assert_eq!(
            error_kind(fs.open(&path, OpenMode::Create)),
            Some(ErrorKind::AlreadyExists),
            "`Create` must not open an existing file"
        );
        let read_only = fs.open(&path, OpenMode::Read).unwrap();
        // The error is `EBADF` on the real file system, and `PermissionDenied` in memory.
        assert!(write_all_at(&*read_only, /* offset */ 0, &mut [IoSlice::new(b"x")]).is_err());
    });
}

#[test]
fn a_file_is_written_resized_and_read_at_offsets() {
    on_both_file_systems(|fs, dir| {
        let path = dir.join("file");
        let file = fs.open(&path, OpenMode::Create).unwrap();
        // An empty slice must not end the write early.
        let mut slices = ["", "hello ", "world"].map(|text| IoSlice::new(text.as_bytes()));
        write_all_at(&*file, /* offset */ 2, &mut slices).unwrap();
        file.sync().unwrap();
        assert_eq!(read_file(fs, &path).unwrap(), b"\0\0hello world");

        file.set_len(4).unwrap();
        assert_eq!(file.len().unwrap(), 4);
        // Grows the file to 6 bytes, or does nothing if the file system lacks `fallocate`.
        file.allocate(6).unwrap();
        assert!([4, 6].contains(&file.len().unwrap()));

        let mut buffer = *b"???";
        let beyond_end = read_exact_at(&*file, /* offset */ 1 << 20, &mut buffer);
        assert_eq!(beyond_end.unwrap_err().kind(), ErrorKind::UnexpectedEof);
        read_exact_at(&*file, /* offset */ 1, &mut buffer).unwrap();
        assert_eq!(&buffer, b"\0he");
    });
}

#[test]
fn a_file_stays_writable_after_a_rename() {
    on_both_file_systems(|fs, dir| {
        let file = fs.open(&dir.join("file"), OpenMode::Create).unwrap();
        fs.rename(&dir.join("file"), &dir.join("moved")).unwrap();
        fs.sync_dir(dir).unwrap();
        assert_eq!(fs.list(dir).unwrap(), ["moved"]);

        write_all_at(&*file, /* offset */ 0, &mut [IoSlice::new(b"x")]).unwrap();
        assert_eq!(read_file(fs, &dir.join("moved")).unwrap(), b"x");
    });
}

/// One vectored write accepts at most 1,024 slices on Linux, so 3,000 need several system calls.
#[test]
fn a_write_accepts_thousands_of_slices() {
    on_both_file_systems(|fs, dir| {
        let file = fs.open(&dir.join("file"), OpenMode::Create).unwrap();
        let pieces: Vec<[u8; 4]> = (0..3000).map(u32::to_le_bytes).collect();
        let mut slices: Vec<IoSlice<'_>> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
        write_all_at(&*file, /* offset */ 0, &mut slices).unwrap();
        assert_eq!(read_file(fs, &dir.join("file")).unwrap(), pieces.concat());
    });
}

#[test]
fn a_file_is_created_replaced_and_removed() {
    on_both_file_systems(|fs, dir| {
        let path = dir.join("file");
        for contents in [&b"first"[..], b"second, longer"] {
            write_file_durably(fs, &path, contents).unwrap();
            assert_eq!(read_file(fs, &path).unwrap(), contents);
        }
        fs.remove(&path).unwrap();
        assert_eq!(error_kind(fs.remove(&path)), Some(ErrorKind::NotFound));
    });
}

#[test]
fn a_lock_file_is_exclusive_and_names_its_holder() {
    on_both_file_systems(|fs, dir| {
        let path = dir.join("LOCK");
        let lock_as = |holder_name: &str| fs.lock(&path, holder_name);
        let lock = lock_as("pid 1").unwrap();
        let refused = lock_as("pid 2").err().unwrap();
        assert_eq!(refused.kind(), ErrorKind::WouldBlock);
        assert_eq!(read_file(fs, &path).unwrap(), b"pid 1");

        drop(lock);
        let lock = lock_as("pid 3").unwrap();
        assert!(!lock.was_abandoned());
        assert_eq!(read_file(fs, &path).unwrap(), b"pid 3");
    });
}

#[test]
fn the_real_file_system_creates_private_files_and_does_not_follow_symlinks() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path().join("a/b");
    let (file, link) = (dir.join("file"), dir.join("link"));
    RealFileSystem.create_dir(&dir).unwrap();
    RealFileSystem.open(&file, OpenMode::Create).unwrap();
    symlink(&file, &link).unwrap();

    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(&dir), mode(&file)), (0o700, 0o600));
    assert!(RealFileSystem.open(&link, OpenMode::Read).is_err());
    // A listing omits symlinks.
    assert_eq!(RealFileSystem.list(&dir).unwrap(), ["file"]);
}
