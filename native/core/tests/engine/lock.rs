//! A data directory cannot be opened while another process has locked it, or if another user owns
//! it.

use std::fs;
use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};

use eraft_core::engine::{Cause, ErrorCode};

use crate::support::data_dirs::DataDir;
use crate::support::engines::assert_error;

/// Starts flock(1), which holds the lock until its standard input is closed.
fn lock_in_another_process(lock_file: &Path) -> Child {
    let mut child = std::process::Command::new("flock")
        .arg(lock_file)
        .args(["sh", "-c", "echo locked; read line"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("flock from util-linux is installed");
    let mut output = BufReader::new(child.stdout.as_mut().unwrap());
    // Waits for the line "locked".
    output.read_line(&mut String::new()).unwrap();
    child
}

#[test]
fn a_directory_locked_by_another_process_cannot_be_opened() {
    let dir = DataDir::on_real_disk();
    let engine = dir.open(); // Creates the lock file.
    let lock_file = dir.join("LOCK");
    // For error messages, the lock file names its holder: a process id, followed by the host name,
    // the Linux boot id and the PID namespace.
    let text_written_by_this_process = fs::read_to_string(&lock_file).unwrap();
    engine.close();
    let (own_pid, own_host_details) = text_written_by_this_process.split_once(' ').unwrap();
    let mut lock_holder = lock_in_another_process(&lock_file);

    // flock(1) writes nothing to the file, so the test makes up a holder.
    let other_pid = 4121;
    fs::write(&lock_file, format!("{other_pid} {own_host_details}")).unwrap();
    assert_error(
        &dir.open_error(),
        ErrorCode::DataLocked,
        Cause::Locked {
            pid: Some(other_pid),
        },
    );

    // The process id of another host or container is meaningless here, even if it equals ours.
    let (host_name, boot_id, pid_namespace) = ("web-2", "5f1c", "pid:[7]");
    fs::write(
        &lock_file,
        format!("{own_pid} {host_name} {boot_id} {pid_namespace}\n"),
    )
    .unwrap();
    let error = dir.open_error();
    assert_error(&error, ErrorCode::DataLocked, Cause::Locked { pid: None });
    assert!(error.message.contains(host_name), "{error}");

    drop(lock_holder.stdin.take());
    lock_holder.wait().unwrap();
    dir.try_open().expect("the lock is free again");
}

/// An engine that ran as root would create files that the directory's owner could not write later.
#[test]
fn root_cannot_open_the_directory_of_another_user() {
    const USER_NOBODY: u32 = 65534;
    let dir = DataDir::on_real_disk();
    fs::create_dir(dir.path()).unwrap();
    if std::os::unix::fs::chown(dir.path(), Some(USER_NOBODY), None).is_err() {
        return; // Only root can set this test up.
    }
    assert_error(
        &dir.open_error(),
        ErrorCode::Io,
        Cause::Io(io::ErrorKind::PermissionDenied),
    );
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}
