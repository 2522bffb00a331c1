//! The data directory as a whole: missing, foreign or removed directories, opening on a full disk,
//! and incarnations.

use std::path::Path;

use eraft_core::engine::{Cause, ErrorCode, OPENINGS_FILE, Options, memory_files};

use crate::support::batches::{self, GROUP, Log};
use crate::support::engines::*;

#[test]
fn a_store_that_must_exist_is_not_begun() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("not/there");
    let must_exist = |exists| Options {
        must_exist: exists,
        ..options(&path, None)
    };
    assert_eq!(refusal(open(must_exist(true))), ErrorCode::DataMissing);
    assert!(!folder.path().join("not").exists());
    close(open(must_exist(false)).unwrap());
    close(open(must_exist(true)).unwrap());
}

#[test]
fn a_folder_that_is_not_ours_keeps_its_files() {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in [("reserve", "the wine list"), ("log/today", "")] {
        std::fs::create_dir_all(folder.path().join("log")).unwrap();
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let refused = refusal(open(options(folder.path(), None)));
    assert_eq!(refused, ErrorCode::DataDamaged);
    let kept = std::fs::read_to_string(folder.path().join("reserve")).unwrap();
    assert_eq!(kept, "the wine list");
}

#[test]
fn a_folder_that_was_removed_or_exchanged_ends_the_replica() {
    for exchanged in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("data");
        let held = open(options(&path, None)).unwrap();
        submit(&held, &mut Log::default(), &[put(1, 1)]).unwrap();
        held.flush().unwrap();
        settle(&held);
        assert_eq!(held.poll().failed, 0);
        std::fs::rename(&path, folder.path().join("elsewhere")).unwrap();
        if exchanged {
            std::fs::create_dir(&path).unwrap();
            std::fs::write(path.join("LOCK"), "another").unwrap();
        }
        held.flush().unwrap();
        settle(&held);
        let error = held.failure().expect("the engine detects the removal");
        assert_error(&error, ErrorCode::Failed, Cause::FilesRemoved);
    }
}

/// After each restart the node must be able to persist a vote and one entry. A new leader needs
/// both before it can serve reads.
#[test]
fn a_full_disk_can_be_opened_again_and_again() {
    let name = disk_name("reserve");
    let roomy = || Options {
        segment_bytes: 4 * MIB as u64,
        ..memory(&name)
    };
    let held = open(roomy()).unwrap();
    let mut log = Log::default();
    settle(&held);
    let files = memory_files(&name).unwrap();
    files.set_capacity(Some(files.used()));
    let big = vec![7; 20_000];
    while !held.poll().disk_full || held.poll().queued_bytes == 0 {
        submit(&held, &mut log, &[batches::Batch::new().put(b"key", &big)]).unwrap();
        settle(&held);
    }
    let before = held.durable(GROUP).unwrap().last_index;
    close(held);
    for (term, last) in (1..20).zip(before..) {
        let held = open(roomy()).unwrap();
        assert_eq!(held.recovered()[0].log.last_index, last);
        let mut log = Log {
            index: last,
            ..Log::default()
        };
        let record = log.record(&[put(1, term)]);
        let ticket = held.submit(&record, hard_state(term, 1, 0)).unwrap();
        settle(&held);
        assert!(held.poll().durable >= ticket, "term {term}");
        close(held);
    }
}

#[test]
fn an_older_copy_does_not_know_later_openings() {
    let name = disk_name("openings");
    let life = |entropy| {
        open(Options {
            note_openings: true,
            repair: true,
            entropy: [entropy; 32],
            ..memory(&name)
        })
        .unwrap()
    };
    let held = life(1);
    let first = held.opening().unwrap();
    held.set_notes(b"of others").unwrap();
    settle(&held);
    close(held);
    let old = memory_files(&name).unwrap().copy();
    let held = life(2);
    let second = held.opening().unwrap();
    assert!(first != second && held.has_opening(first).unwrap());
    assert_eq!(held.notes().unwrap(), b"of others");
    close(held);
    // Restores an older copy of the file, as from a backup.
    let files = memory_files(&name).unwrap();
    let path = Path::new("/data").join(OPENINGS_FILE);
    let bytes = eraft_core::sys::read_file(&old, &path).unwrap();
    eraft_core::sys::write_file_durably(&*files, &path, &bytes).unwrap();
    let held = life(3);
    assert!(held.has_opening(first).unwrap() && !held.has_opening(second).unwrap());
    submit(&held, &mut Log::default(), &[put(1, 1)]).unwrap();
    held.set_doubt("it is an old copy").unwrap();
    settle(&held);
    held.engine().crash(1).unwrap();
    let held = life(4);
    let damage = held.recovered()[0]
        .log
        .damage
        .clone()
        .expect("the log is still marked for repair");
    assert_eq!(
        (&damage.description[..], damage.known),
        ("it is an old copy", false)
    );
    held.set_repaired(GROUP).unwrap();
    close(held);
    assert_eq!(life(5).recovered()[0].log.damage, None);
}

/// Peer handshakes can arrive while a repair completes, and then two threads write the incarnations
/// file.
#[test]
fn notes_and_repairs_do_not_get_in_each_others_way() {
    let dir = tempfile::tempdir().unwrap();
    let held = open(Options {
        stepped: false,
        note_openings: true,
        repair: true,
        ..options(dir.path(), None)
    })
    .unwrap();
    for round in 0..50 {
        held.set_notes(&[round; 100]).unwrap();
        held.set_doubt("for this test").unwrap();
        held.set_repaired(GROUP).unwrap();
    }
}
