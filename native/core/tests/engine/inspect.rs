//! `inspect_files` describes a Raft snapshot, a WAL or a whole data directory in JSON, without
//! changing any file.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use eraft_core::engine::{ErrorCode, inspect_files};

use crate::support::batches::{Batch, GROUP};
use crate::support::data_dirs::DataDir;
use crate::support::engines::error_code;
use crate::support::test_engine::{key, put, value};

/// Returns the data directory of a stopped node, and the path of its snapshot. Log entries 1 to 9
/// are puts, and entry 10 opens a client session. All ten are flushed to RocksDB and are in the
/// snapshot. Entry 11 is only in the WAL.
fn data_dir_and_snapshot_path() -> (DataDir, PathBuf) {
    // All nodes of a cluster share the bootstrap id, like etcd's initial cluster token.
    let dir =
        DataDir::on_real_disk().with_options(|options| options.bootstrap_id = Some([0x07; 16]));
    let mut engine = dir.open();
    engine.submit_vote_in_term(3).unwrap(); // Votes for node 1, and leaves the commit index at 0.
    for n in 1..=9 {
        engine.submit_entry(put(key(n), value(n)));
    }
    engine.append_and_apply(Batch::open_session());
    // The engine treats a Raft membership configuration as opaque bytes.
    let (conf_index, raft_conf) = (4, [0x41, 0x42]);
    engine.save_conf(GROUP, conf_index, &raft_conf).unwrap();
    engine.run_until_idle(); // Writes the configuration to the WAL.
    let snapshot = engine.archive_and_wait();
    engine.run_store_flush();
    engine.append_durably(put("a", "1"));
    engine.close_without_flush();
    (dir, snapshot)
}

fn contents_of_all_files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut contents = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            contents.extend(contents_of_all_files(&path));
        } else {
            contents.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    contents
}

#[track_caller]
fn assert_report_contains(path: &Path, fragments: &[&str]) {
    let report = inspect_files(path).unwrap();
    for fragment in fragments {
        assert!(report.contains(fragment), "{fragment} in {report}");
    }
}

#[test]
fn inspect_reports_the_contents_without_changing_any_file() {
    let (dir, snapshot) = data_dir_and_snapshot_path();
    let files_before = contents_of_all_files(dir.path());

    assert_report_contains(
        &snapshot,
        &[
            r#"{"kind":"snapshot","version":9,"#,
            // There is no "cluster" id, which a cluster gets from its first leader.
            r#""bootstrapId":"07070707070707070707070707070707","group":1,"#,
            // `TestEngine` gives entry n the timestamp 1000 + n. The revision counts the applied
            // commands.
            r#""index":10,"term":3,"time":1010,"revision":10,"nextRevision":11,"#,
            // The Raft configuration is printed in hex.
            r#""confIndex":4,"conf":"4142","#,
            // A chunk is a block of RocksDB rows. Each key and each session is one row.
            r#""chunks":1,"rows":10,"#,
            r#""keys":9,"sessions":1,"#,
        ],
    );
    let wal_dir = dir.join("log");
    assert_report_contains(
        &wal_dir,
        &[
            r#"{"kind":"log","segments":"#,
            r#""groups":[{"group":1,"term":3,"commit":0,"#,
            r#""compactedIndex":0,"compactedTerm":0,"lastIndex":11,"lastTerm":3,"#,
            r#""vote":1}"#,
        ],
    );
    assert_report_contains(
        dir.path(),
        &[
            r#"{"kind":"data","bootstrapId":"07070707070707070707070707070707","#,
            r#""nodeId":1,"directoryId":""#,
            r#","log":{"kind":"log","#,
            r#""store":[{"group":1,"index":10,"term":3,"revision":10,"#,
            // An empty "start" and "end" mean that the group serves all keys. "system" would mark
            // the group that holds the cluster's metadata.
            r#""start":"","end":"","system":false,"keys":9,"sessions":1,"#,
        ],
    );
    assert_eq!(contents_of_all_files(dir.path()), files_before);
}

#[test]
fn inspect_rejects_damaged_unrelated_and_missing_paths() {
    let (dir, snapshot) = data_dir_and_snapshot_path();
    let mut corrupted = fs::read(&snapshot).unwrap();
    let arbitrary_offset = 300;
    corrupted[arbitrary_offset] ^= 1;
    fs::write(&snapshot, corrupted).unwrap();
    let not_a_data_dir = dir.path().parent().unwrap();

    assert_eq!(error_code(inspect_files(&snapshot)), ErrorCode::DataDamaged);
    assert_eq!(error_code(inspect_files(not_a_data_dir)), ErrorCode::Config);
    assert_eq!(
        error_code(inspect_files(&dir.join("missing"))),
        ErrorCode::Io
    );
}
