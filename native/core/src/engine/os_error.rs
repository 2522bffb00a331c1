//! Chooses the advice for an error of the operating system. Every message about a failed system
//! call takes its advice from here, so that the advice always fits the cause.

use std::path::Path;

use crate::sys;

/// Returns the next step for the operator. `reason` is the text of the error, and `path` is the
/// file or directory that was in use, if it is known.
pub(super) fn remedy(reason: &str, path: Option<&Path>) -> String {
    match sys::errno_in(reason) {
        Some(libc::EACCES | libc::EPERM) => return permission_remedy(path),
        Some(libc::ENOENT) => "check the path: it or its parent directory does not exist",
        Some(libc::EEXIST | libc::ENOTDIR) => {
            "use another path: a file exists where a directory is expected"
        }
        Some(libc::ELOOP) => "replace the symbolic link: a data directory must contain real files",
        Some(libc::EROFS) => "mount the file system for writing, or use another data directory",
        Some(libc::ENOSPC) => "free space on this file system",
        Some(libc::EDQUOT) => "raise the disk quota, or free space",
        Some(libc::EFBIG) => "raise the limit on the size of files (ulimit -f)",
        Some(libc::EMFILE) => "raise the limit on open files (ulimit -n, or LimitNOFILE)",
        Some(libc::ENFILE) => "raise the system's limit on open files (sysctl fs.file-max)",
        Some(libc::ENOMEM) => "give the process more memory",
        Some(libc::ENOLCK) => "use a local file system: this one cannot lock files",
        _ => "check the disk and the system log",
    }
    .to_owned()
}

/// Like `remedy`, for an error that has stopped the node.
pub(super) fn restart_remedy(reason: &str) -> String {
    format!("{}, then restart the node", remedy(reason, None))
}

fn permission_remedy(path: Option<&Path>) -> String {
    let user = sys::effective_user();
    match path.and_then(sys::find_file_of_other_user) {
        Some((file, owner)) => format!(
            "{} belongs to uid {owner}, but eraft runs as uid {user}. Run eraft as the owner, or \
             give uid {user} the data directory and all its files (chown -R)",
            file.display()
        ),
        None => format!(
            "give uid {user}, which runs eraft, permission to read and write the data directory \
             and all its files"
        ),
    }
}
