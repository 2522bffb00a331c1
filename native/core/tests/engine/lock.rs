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
    let own_text = fs::read_to_string(dir.path().join("LOCK")).unwrap();
    let (own_pid, own_scope) = own_text.split_once(' ').unwrap();
    for (text, pid) in [
        (format!("4121 {own_scope}"), Some(4121)),
        // In another container, the same number is another process.
        (format!("{own_pid} web-2 5f1c pid:[7]\n"), None),
    ] {
        fs::write(dir.path().join("LOCK"), text).unwrap();
        let error = open(engine_options.clone()).err().expect("refused");
        assert_error(&error, ErrorCode::DataLocked, Cause::Locked { pid });
        assert_eq!(error.message.contains("web-2"), pid.is_none(), "{error}");
    }
    drop(child.stdin.take());
    child.wait().unwrap();
    drop(open(engine_options).unwrap());
}

#[test]
fn root_cannot_open_the_directory_of_another_user() {
    let dir = tempfile::tempdir().unwrap();
    if std::os::unix::fs::chown(dir.path(), Some(65534), None).is_err() {
        return; // only root can set this test up
    }
    let engine_options = options(dir.path(), /* memory_disk */ None);
    let error = open(engine_options).err().expect("refused");
    let cause = Cause::Io(std::io::ErrorKind::PermissionDenied);
    assert_error(&error, ErrorCode::Io, cause);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}
