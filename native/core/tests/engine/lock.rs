//! The data directory lock excludes other processes.
//!
//! The child process briefly inherits the lock files of concurrent tests. That is harmless, because an engine unlocks
//! its file explicitly instead of only closing it.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use eraft_core::engine::{Cause, ErrorCode};

use crate::support::engines::*;

#[test]
fn one_opener_among_processes() {
    let dir = tempfile::tempdir().unwrap();
    let here = options(dir.path(), None);
    close(open(here.clone()).unwrap());
    // flock(1) takes the lock as another eraft process would. Its child prints a line once the lock
    // is held, and exits when its input closes.
    let mut other = Command::new("flock")
        .arg(dir.path().join("LOCK"))
        .args(["sh", "-c", "echo locked; read line"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("flock from util-linux is installed");
    let mut line = String::new();
    let output = other.stdout.as_mut().unwrap();
    BufReader::new(output).read_line(&mut line).unwrap();
    fs::write(dir.path().join("LOCK"), "4121\n").unwrap();
    let refused = open(here.clone()).err().expect("refused");
    let cause = Cause::Locked { pid: Some(4121) };
    assert_error(&refused, ErrorCode::DataLocked, cause);
    drop(other.stdin.take());
    other.wait().unwrap();
    drop(open(here).unwrap());
}
