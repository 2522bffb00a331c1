//! Creates a snapshot of the applied state in the background, one chunk at a time, from a read
//! snapshot of the store.
//!
//! SAFETY: a snapshot holds exactly the state after its last entry.
//! Claim:   its rows, index and revision come from one point between two apply batches, and exclude
//!          later writes.
//! Why:     the rows and the applied index are read from one RocksDB snapshot, and an apply batch
//!          is written atomically. Term, time and revision are stored with the index. The
//!          configuration is the latest one saved at or before that index.
//! Assumes: `store/store.rs`.
//! Tested:  tests/engine/snapshot.rs, which applies entries between any two chunks.

use super::{
    Asker, MADE_SUFFIX, Task, Turn, Work, busy, file, folder, snapshot_error, tidy, with_suffix,
};
use crate::engine::core::{Core, store_error};
use crate::engine::error::EngineError;
use crate::engine::lock::io_error;
use crate::snapshot::{Header, Reader, SnapshotId, Writer};
use crate::store::{Export, Scope};

pub(super) struct Making {
    export: Export,
    writer: Writer,
    header: Header,
}

/// No snapshot is started while this many tasks run, because each one pins overwritten data on
/// disk.
const MAKING_MAX: usize = 4;

impl Making {
    pub(super) fn group(&self) -> u32 {
        self.header.group
    }

    /// Cancels the task and deletes its temporary file.
    pub(super) fn abandon(self, core: &Core) {
        self.writer.abandon(&*core.fs);
    }
}

/// Whether a new snapshot is needed.
enum Plan {
    Make(Box<Making>),
    /// The latest snapshot is already at the applied index.
    Stands,
}

pub(super) fn begin(core: &Core, work: &mut Work, group: u32, asker: Asker) {
    if work.task_of(group).is_some() {
        return asker.tell(Err(&busy("another snapshot operation on this group is in progress")));
    }
    if work.tasks.len() >= MAKING_MAX {
        return asker.tell(Err(&busy("too many snapshot operations are in progress; retry later")));
    }
    match plan(core, group, work.made) {
        Ok(Plan::Stands) => asker.tell(Ok(&[])),
        Ok(Plan::Make(making)) => {
            work.made += 1;
            work.tasks.push_back((Task::Make(making), asker));
        }
        Err(error) => asker.tell(Err(&error)),
    }
}

/// Writes the next chunk, then requeues the task or responds.
pub(super) fn turn(core: &Core, work: &mut Work, mut making: Box<Making>, asker: Asker) -> Turn {
    match next_chunk(&mut making) {
        Ok(false) => work.tasks.push_back((Task::Make(making), asker)),
        Ok(true) => asker.tell(finish(core, *making).as_ref().map(|()| &[][..])),
        Err(error) => {
            making.abandon(core);
            asker.tell(Err(&error));
        }
    }
    Turn::Done
}

fn plan(core: &Core, group: u32, made: u64) -> Result<Plan, EngineError> {
    let export = export(core, group)?;
    let header = header_of(core, group, &export, made);
    let latest = core
        .snapshots
        .catalog
        .lock()
        .latest(group)
        .map(|reader| reader.header().index);
    if latest == Some(header.index) {
        return Ok(Plan::Stands);
    }
    let folder = folder(&core.dir);
    core.fs
        .create_dir(&folder)
        .map_err(|e| io_error(&folder, &e))?;
    let path = file(&core.dir, (group, header.index, header.term));
    let writer = Writer::begin(&*core.fs, &path, &with_suffix(&path, MADE_SUFFIX), &header);
    Ok(Plan::Make(Box::new(Making {
        export,
        writer: writer.map_err(|e| snapshot_error(&e))?,
        header,
    })))
}

/// @throws ERAFT_BAD_REQUEST if the group has no state on this node
pub(super) fn export(core: &Core, group: u32) -> Result<Export, EngineError> {
    let why = "cannot create a snapshot: the group has not applied any entries";
    let export = core.store.export(group);
    export.ok_or_else(|| EngineError::bad_request(why))
}

/// Builds the header for `export`. `sequence` is the number of snapshots started earlier.
pub(super) fn header_of(core: &Core, group: u32, export: &Export, made: u64) -> Header {
    let applied = export.applied();
    let identity = *core.identity.lock();
    let (conf_index, conf) = core.group(group).conf_at(applied.index).unwrap_or_default();
    let Scope { start, end, system } = export.scope().clone();
    Header {
        founders: identity.founders,
        cluster: applied.cluster,
        group,
        id: draw_id(core, identity.uid, applied.index, made),
        index: applied.index,
        term: applied.term,
        time: applied.time,
        revision: applied.revision,
        next_revision: applied.revision + 1,
        conf_index,
        conf,
        start,
        end,
        system,
    }
}

/// Generates an id that differs for each start, node and snapshot.
fn draw_id(core: &Core, uid: u64, index: u64, made: u64) -> SnapshotId {
    let mix = |number: u64| number.wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(29);
    let first = core.options.entropy_u64(8) ^ mix(uid ^ mix(index));
    let second = core.options.entropy_u64(0) ^ mix(first ^ mix(made));
    let mut id = [0; 16];
    id[..8].copy_from_slice(&first.to_le_bytes());
    id[8..].copy_from_slice(&second.to_le_bytes());
    id
}

/// Returns true if this was the last chunk.
fn next_chunk(making: &mut Making) -> Result<bool, EngineError> {
    let writer = &mut making.writer;
    let ended = making
        .export
        .rows(&mut |key, value| writer.row(key, value))
        .map_err(|e| store_error(&e))?;
    making.writer.end_chunk().map_err(|e| snapshot_error(&e))?;
    Ok(ended)
}

fn finish(core: &Core, making: Making) -> Result<(), EngineError> {
    let Making {
        writer,
        header,
        export,
    } = making;
    drop(export); // lets RocksDB discard overwritten data
    let fs = &*core.fs;
    let path = file(&core.dir, (header.group, header.index, header.term));
    let finished = writer.finish(fs).and_then(|_| Reader::open(fs, &path));
    match finished {
        Ok(reader) => {
            core.snapshots.catalog.lock().add(reader);
            tidy(core);
            Ok(())
        }
        Err(error) => {
            // The file may have either name. If deleting it fails, the next start deletes it or
            // finds it complete.
            let _ = fs
                .remove(&with_suffix(&path, MADE_SUFFIX))
                .or_else(|_| fs.remove(&path));
            Err(snapshot_error(&error))
        }
    }
}
