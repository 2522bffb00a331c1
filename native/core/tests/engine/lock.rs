//! The data directory lock excludes other processes.
//!
//! The test spawns a child process, which briefly inherits the open lock files of other tests that
//! run in this process. That does not keep their locks held, because an engine unlocks its file
//! explicitly instead of only closing it.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use eraft_core::engine::{Cause, ErrorCode};

use crate::support::engines::*;

#[test]
fn a_directory_locked_by_another_process_cannot_be_opened() {
    let dir = tempfile::tempdir().unwrap();
    let engine_options = options(dir.path(), /* no memory disk */ None);
    close(open(engine_options.clone()).unwrap());
    // flock(1) takes the lock as another eraft process would. Its child prints a line once the lock
    // is held, and exits when its input closes.
    let mut child = Command::new("flock")
        .arg(dir.path().join("LOCK"))
        .args(["sh", "-c", "echo locked; read line"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("flock from util-linux is installed");
    let mut line = String::new();
    let output = child.stdout.as_mut().unwrap();
    BufReader::new(output).read_line(&mut line).unwrap();
    // The lock's owner writes its process id into the file, for the error message.
    fs::write(dir.path().join("LOCK"), "4121\n").unwrap();
    let error = open(engine_options.clone()).err().expect("refused");
    let cause = Cause::Locked { pid: Some(4121) };
    assert_error(&error, ErrorCode::DataLocked, cause);
    drop(child.stdin.take());
    child.wait().unwrap();
    drop(open(engine_options).unwrap());
}
