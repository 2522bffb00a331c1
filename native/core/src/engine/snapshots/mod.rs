//! Snapshots of a data folder: made beside the work, received part by part, installed so that a crash cannot split them.
//!
//! ```text
//! mod      what is asked for
//! work     what is under way, by turns: on a thread, or by `step`
//! catalog  the complete ones, who reads them, and which may go
//! make     from a view of the store, a chunk at a time
//! stream   the same, for somebody who reads along: a backup, of which nothing is written here
//! receive  from a peer, a part at a time
//! install  in place of store and log
//! backup   what several of them have together
//! base     where the log begins then; also when a crash comes between the two
//! remove   a group goes from this node
//! ```
//! In the folder `snapshots`: `<group>-<index>-<term>.snap`, complete; with `.made` behind it, being made, removed when the folder is
//! opened; with `.part` behind it, being received, kept. Names are made of numbers here, never of what a peer says.

mod backup;
mod base;
mod catalog;
mod install;
mod make;
mod receive;
mod remove;
mod stream;
mod work;

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

pub(super) use self::backup::missing;
pub(super) use self::base::{applied_of, scope_of, settle, submit_base};
pub(super) use self::catalog::Catalog;
pub use self::catalog::SnapshotInfo;
pub(super) use self::remove::remove_files;
use self::work::{Task, Turn, Work};
pub(crate) use self::work::{run, step};
use super::cause::Cause;
use super::core::Core;
use super::error::{EngineError, ErrorCode};
use super::queues::{Answer, Queues};
use crate::snapshot::{
    CHUNK_TARGET_BYTES, Place, Received, SnapshotError, SnapshotId, snapshot_name,
};

pub(super) const SNAPSHOT_FOLDER: &str = "snapshots";
/// Behind the name of a snapshot that is being made, and of one that is being received.
const MADE_SUFFIX: &str = ".made";
const PART_SUFFIX: &str = ".part";

/// What is wanted.
pub(crate) enum Request {
    /// One of the present.
    Create { group: u32 },
    /// One of a cut, or with 0 of the present, is going to be read along, and not kept.
    Stream { group: u32, cut: u64 },
    /// The next bytes of it.
    StreamNext { stream: u32 },
    /// One is going to come.
    Begin { group: u32, announced: Received },
    /// A part of it.
    Part {
        group: u32,
        number: u32,
        bytes: Vec<u8>,
    },
    /// It is to take the place of what is there. `conf`: the membership to be noted, instead of the snapshot's.
    Install {
        group: u32,
        index: u64,
        term: u64,
        conf: Option<(u64, Vec<u8>)>,
    },
    /// This replica of the group, and all before it, are gone for ever.
    Remove { group: u32, replica: u64 },
}

/// Whom to tell what came of a request.
struct Asker {
    queues: Arc<Queues>,
    tag: u32,
    reserved: usize,
}

impl Asker {
    fn tell(self, outcome: Result<&[u8], &EngineError>) {
        let answer = match outcome {
            Ok(bytes) => {
                let mut answer = Answer::new(self.tag);
                answer.bytes.extend_from_slice(bytes);
                answer
            }
            Err(error) => Answer::refused(self.tag, error),
        };
        self.queues.push_answer(answer, Some(self.reserved));
    }
}

enum Job {
    Asked(Request, Asker),
    /// Nobody reads this stream any more.
    EndStream(u32),
    /// A thread has let go of the engine: so it does of its streams.
    EndAbandoned,
    /// Files that nobody needs any more go. One that cannot be removed goes at the next opening.
    Tidy,
    /// So does what was received of a snapshot that is of no use any more to this group.
    Outgrown(u32),
}

#[derive(Default)]
pub(crate) struct Snapshots {
    jobs: Mutex<VecDeque<Job>>,
    wake: Condvar,
    work: Mutex<Work>,
    pub catalog: Mutex<Catalog>,
    /// What each group is receiving, or was: its last entry, and the file of its parts.
    receiving: Mutex<BTreeMap<u32, (u64, PathBuf)>>,
}

impl Snapshots {
    pub fn interrupt(&self) {
        let _held = self.jobs.lock();
        self.wake.notify_all();
    }

    /// Drops what is under way, and with it the view that keeps the store open. Received parts stay.
    pub fn clear(&self) {
        self.jobs.lock().clear();
        *self.work.lock() = Work::default();
    }

    /// Changes the catalog, and has files removed that nobody needs then.
    pub fn change(&self, change: impl FnOnce(&mut Catalog)) {
        change(&mut self.catalog.lock());
        self.jobs.lock().push_back(Job::Tidy);
        self.wake.notify_all();
    }

    /// The log of each group begins behind `compacted`: snapshots that it does not follow go.
    pub fn cut(&self, compacted: &dyn Fn(u32) -> u64) {
        if self.catalog.lock().drop_outrun(compacted) {
            self.jobs.lock().push_back(Job::Tidy);
            self.wake.notify_all();
        }
    }

    /// See `Catalog::drop_idle`.
    pub fn expire(&self, now_ms: u64, flushed: &dyn Fn(u32) -> u64) {
        if self.catalog.lock().drop_idle(now_ms, flushed) {
            self.jobs.lock().push_back(Job::Tidy);
            self.wake.notify_all();
        }
    }

    /// The view that this stream reads from is let go.
    pub fn end_stream(&self, stream: u32) {
        self.jobs.lock().push_back(Job::EndStream(stream));
        self.wake.notify_all();
    }

    /// The same for all streams of threads that are detached.
    pub fn end_abandoned_streams(&self) {
        self.jobs.lock().push_back(Job::EndAbandoned);
        self.wake.notify_all();
    }

    /// Each group is as far as `applied` says: what is being received of older states helps nobody, and goes.
    pub fn outgrow(&self, applied: &dyn Fn(u32) -> u64) {
        for (group, (index, _)) in &*self.receiving.lock() {
            if *index <= applied(*group) {
                self.jobs.lock().push_back(Job::Outgrown(*group));
                self.wake.notify_all();
            }
        }
    }

    /// Queues a request; its answer comes under `tag`. Too many of them: the answer is ERAFT_OVERLOADED.
    pub fn ask(&self, request: Request, tag: u32, asker: &Arc<Queues>) {
        let reserved = match &request {
            Request::Part { bytes, .. } => bytes.len(),
            Request::StreamNext { .. } => CHUNK_TARGET_BYTES,
            _ => 0,
        };
        match asker.reserve_answer(reserved) {
            Ok(()) => {
                let asker = Asker {
                    queues: asker.clone(),
                    tag,
                    reserved,
                };
                self.jobs.lock().push_back(Job::Asked(request, asker));
                self.wake.notify_all();
            }
            Err(error) => asker.push_answer(Answer::refused(tag, &error), None),
        }
    }
}

fn tidy(core: &Core) {
    let gone = core.snapshots.catalog.lock().take_gone();
    for path in gone {
        let _ = core.fs.remove(&path);
    }
}

pub(super) fn folder(dir: &Path) -> PathBuf {
    dir.join(SNAPSHOT_FOLDER)
}

fn file(dir: &Path, place: Place) -> PathBuf {
    folder(dir).join(snapshot_name(place))
}

/// The same file under another name.
fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    PathBuf::from(format!("{}{suffix}", path.display()))
}

/// Appends a part of a complete snapshot to `out`. Reads the disk. One that cannot be read is not offered any more.
pub(super) fn read_part(
    core: &Core,
    id: &SnapshotId,
    number: u32,
    out: &mut Vec<u8>,
) -> Result<(), EngineError> {
    let reader = core.snapshots.catalog.lock().find(id).cloned();
    let Some(reader) = reader else {
        return Err(EngineError::new(
            ErrorCode::SnapshotLost,
            "the snapshot no longer exists",
        ));
    };
    reader.read_part(number, out).map_err(|error| {
        if is_unreadable(&error) {
            core.snapshots.change(|catalog| catalog.drop_damaged(id));
        }
        snapshot_error(&error)
    })
}

/// It helps nobody, here or elsewhere: another one is to be made, or received.
fn is_unreadable(error: &SnapshotError) -> bool {
    matches!(
        error,
        SnapshotError::Damaged { .. } | SnapshotError::Io { .. }
    )
}

fn busy(what: &str) -> EngineError {
    EngineError::new(ErrorCode::Overloaded, what)
}

/// A snapshot file's refusal, for the one who asked.
pub(super) fn snapshot_error(error: &SnapshotError) -> EngineError {
    let code = match error {
        SnapshotError::Damaged { .. } => ErrorCode::DataDamaged,
        SnapshotError::Version { .. } => ErrorCode::DataVersion,
        SnapshotError::Refused { .. } => ErrorCode::BadRequest,
        SnapshotError::Full { .. } => ErrorCode::DiskFull,
        SnapshotError::Io { .. } => ErrorCode::Io,
    };
    let converted = EngineError::new(code, error.to_string());
    match error {
        SnapshotError::Damaged { file, offset, .. } => {
            converted.with_cause(Cause::SnapshotDamaged {
                file: file.clone(),
                offset: *offset,
            })
        }
        _ => converted,
    }
}
