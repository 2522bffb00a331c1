//! Describes a snapshot, a backup, a WAL or a data directory as JSON. Inspection is read-only and
//! takes no lock, so in a directory that is in use, writes in progress may appear torn.

use std::fmt::{self, Display};
use std::path::Path;

use super::data_dir::{IDENTITY_FILE, LOG_DIR, STORE_DIR};
use super::error::{EngineError, ErrorCode};
use super::hex::Hex;
use super::identity::Identity;
use super::incarnations::StoredIncarnations;
use super::log_loss::LogLoss;
use super::os_error::{exists, io_error, log_error, store_open_error};
use super::snapshots::backup::find_backup_defect;
use crate::snapshot::Reader;
use crate::store::{
    IncrementReader, inspect_store, is_exported_data_key, is_exported_session_key, is_valid_row,
};
use crate::sys::{FileSystem, RealFileSystem};
use crate::wal::{GroupState, LogSummary, WalError, inspect_log};

/// Returns `{"kind":"snapshot"|"backup"|"log"|"data", …}`. Verifies everything that it reads. If a
/// data directory has lost part of its log, `logLoss` has the reason, and the rest is described.
///
/// @throws ERAFT_DATA_DAMAGED with the location, ERAFT_DATA_VERSION, ERAFT_IO, or ERAFT_CONFIG if
///   the path is none of these kinds
pub fn inspect_files(path: &Path) -> Result<String, EngineError> {
    let fs = RealFileSystem;
    let metadata = std::fs::metadata(path).map_err(|e| io_error(path, &e))?;
    if metadata.is_file() {
        return Ok(inspect_backup(&fs, path)?.to_string());
    }
    let names = fs.list(path).map_err(|e| io_error(path, &e))?;
    if names.iter().any(|name| name == IDENTITY_FILE) {
        return Ok(inspect_data_dir(&fs, path)?.to_string());
    }
    if names.iter().any(|name| name.ends_with(".log")) {
        let log = inspect_log(&fs, path).map_err(|e| log_error(path, e))?;
        return Ok(log_json(&log).to_string());
    }
    let path = path.display();
    let message = format!("{path} is not an eraft snapshot, log or data directory");
    Err(EngineError::new(ErrorCode::Config, message))
}

/// Keeps its fields in order, unlike `serde_json::Map`. Field names are not escaped.
#[derive(Default)]
struct JsonObject(Vec<String>);

impl JsonObject {
    fn with_kind(kind: &str) -> JsonObject {
        let mut object = JsonObject::default();
        object.string_field("kind", kind);
        object
    }

    fn raw_field(&mut self, name: &str, value: impl Display) -> &mut JsonObject {
        self.0.push(format!("\"{name}\":{value}"));
        self
    }

    fn string_field(&mut self, name: &str, value: &str) -> &mut JsonObject {
        self.raw_field(name, serde_json::Value::from(value))
    }

    /// Adds bytes in hexadecimal. Omits the field if there are none.
    fn hex_field(&mut self, name: &str, bytes: Option<impl AsRef<[u8]>>) -> &mut JsonObject {
        match bytes {
            Some(bytes) => self.string_field(name, &Hex(bytes.as_ref()).to_string()),
            None => self,
        }
    }

    fn conf_fields(&mut self, conf: &Option<(u64, Vec<u8>)>) -> &mut JsonObject {
        match conf {
            Some((index, conf)) => self
                .raw_field("confIndex", index)
                .hex_field("conf", Some(conf)),
            None => self,
        }
    }
}

impl Display for JsonObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{{}}}", self.0.join(","))
    }
}

fn json_array(items: impl IntoIterator<Item = JsonObject>) -> String {
    let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    format!("[{}]", items.join(","))
}

/// Describes a file that holds one snapshot, or the snapshots of several shards.
fn inspect_backup(fs: &dyn FileSystem, path: &Path) -> Result<JsonObject, EngineError> {
    let mut shards = Reader::open_all(fs, path)?;
    let is_incremental = shards[0].header().is_incremental();
    let defect = find_backup_defect(&shards).map(|defect| defect.to_string());
    let defect = defect
        .as_deref()
        .or(is_incremental.then_some("it has only the changes since an earlier backup"));
    let mut object = match &mut shards[..] {
        [single] => inspect_snapshot(single)?,
        shards => {
            let mut object = JsonObject::with_kind("backup");
            let snapshots: Result<Vec<_>, _> = shards.iter_mut().map(inspect_snapshot).collect();
            object.raw_field("snapshots", json_array(snapshots?));
            object
        }
    };
    if let Some(defect) = defect {
        object.string_field("defect", defect);
    }
    Ok(object)
}

fn inspect_snapshot(reader: &mut Reader) -> Result<JsonObject, EngineError> {
    let (mut sessions, mut keys) = (0u64, 0u64);
    let mut largest_value_bytes = 0;
    let mut increment = reader
        .header()
        .is_incremental()
        .then(IncrementReader::default);
    reader.verify_all(&mut |(key, value)| {
        if let Some(increment) = &mut increment {
            return increment.accept(key, value);
        }
        keys += u64::from(is_exported_data_key(key));
        sessions += u64::from(is_exported_session_key(key));
        largest_value_bytes = largest_value_bytes.max(value.len());
        is_valid_row(key, value)
    })?;
    let (header, summary) = (reader.header(), reader.summary());
    let mut object = JsonObject::with_kind("snapshot");
    object
        .raw_field("version", crate::snapshot::VERSION)
        .string_field("id", &Hex(&header.id).to_string())
        .string_field("bootstrapId", &Hex(&header.bootstrap_id).to_string())
        .hex_field("cluster", header.cluster_id)
        .raw_field("group", header.group)
        .raw_field("index", header.index)
        .raw_field("term", header.term)
        .raw_field("time", header.time)
        .raw_field("revision", header.revision)
        .raw_field("nextRevision", header.next_revision)
        .string_field("start", &Hex(&header.start).to_string())
        .string_field("end", &Hex(&header.end).to_string())
        .raw_field("system", header.system)
        .conf_fields(&header.conf)
        .raw_field("bytes", reader.bytes())
        .raw_field("chunks", summary.chunks)
        .raw_field("rows", summary.rows)
        // The size of the rows before compression.
        .raw_field("rawBytes", summary.raw_bytes)
        .raw_field("keys", keys)
        .raw_field("sessions", sessions)
        .raw_field("largestValueBytes", largest_value_bytes);
    if let Some(origin) = header.origin() {
        let (node, id) = (origin.node, origin.incarnation);
        let json = format!(r#"{{"node":{node},"incarnation":"{id:016x}"}}"#);
        object.raw_field("origin", json);
    }
    if let Some(time_ms) = header.created_at_ms() {
        object.raw_field("createdAtMs", time_ms);
    }
    Ok(object)
}

fn log_json(log: &LogSummary) -> JsonObject {
    let mut object = JsonObject::with_kind("log");
    object
        .raw_field("segments", log.segments)
        .raw_field("bytes", log.bytes)
        .raw_field("groups", json_array(log.groups.iter().map(log_group_json)));
    object
}

fn log_group_json(state: &GroupState) -> JsonObject {
    let last_run = state.term_runs.last();
    let last_term = last_run.map_or(state.compacted_term, |&(_, term)| term);
    let mut object = JsonObject::default();
    let bytes: u64 = state.sizes.iter().map(|&bytes| u64::from(bytes)).sum();
    object
        .raw_field("group", state.group)
        .raw_field("term", state.hard_state.term)
        .raw_field("commit", state.hard_state.commit)
        .raw_field("compactedIndex", state.compacted_index)
        .raw_field("compactedTerm", state.compacted_term)
        .raw_field("lastIndex", state.last_index)
        .raw_field("lastTerm", last_term)
        .raw_field("lastTime", state.last_time)
        .raw_field("nextRevision", state.next_revision)
        .raw_field("recordBytes", bytes)
        .conf_fields(&state.conf);
    if let Some(vote) = state.hard_state.vote {
        object.raw_field("vote", vote);
    }
    object
}

fn inspect_data_dir(fs: &dyn FileSystem, dir: &Path) -> Result<JsonObject, EngineError> {
    let mut object = JsonObject::with_kind("data");
    let mut loss = None;
    if let Some(identity) = Identity::read(fs, dir)? {
        loss = LogLoss::find_in_files(fs, dir, &identity, &StoredIncarnations::read(fs, dir)?)?;
        object
            .hex_field("bootstrapId", Some(identity.bootstrap_id))
            .raw_field("nodeId", identity.node_id)
            .string_field("directoryId", &identity.directory_id_hex())
            .raw_field("uninitialized", identity.uninitialized)
            .hex_field("backup", identity.origin_id);
    }
    let log_dir = dir.join(LOG_DIR);
    if exists(fs, &log_dir)? {
        let error = match inspect_log(fs, &log_dir) {
            Ok(log) => {
                object.raw_field("log", log_json(&log));
                log.salvaged
                    .map(|description| WalError::Salvaged { description })
            }
            Err(error) => Some(error),
        };
        if let Some(error) = error {
            let log_loss = LogLoss::from_wal_error(&error);
            loss = Some(log_loss.ok_or_else(|| log_error(&log_dir, error))?);
        }
    }
    if let Some(loss) = loss {
        object.string_field("logLoss", &loss.reason);
    }
    object.raw_field("store", store_json(&dir.join(STORE_DIR))?);
    Ok(object)
}

/// Describes the state that the store has flushed to disk. More recent entries are only in the log.
fn store_json(path: &Path) -> Result<String, EngineError> {
    // Every RocksDB database has a CURRENT file.
    if !exists(&RealFileSystem, &path.join("CURRENT"))? {
        return Ok("null".to_owned());
    }
    let groups = inspect_store(path).map_err(|e| store_open_error(path, e))?;
    Ok(json_array(groups.into_iter().map(|group_info| {
        let mut object = JsonObject::default();
        object
            .raw_field("group", group_info.group)
            .raw_field("index", group_info.applied.index)
            .raw_field("term", group_info.applied.term)
            .raw_field("revision", group_info.applied.revision)
            .hex_field("cluster", group_info.applied.cluster_id)
            .string_field("start", &Hex(&group_info.key_range.start).to_string())
            .string_field("end", &Hex(&group_info.key_range.end).to_string())
            .raw_field("system", group_info.key_range.system)
            .raw_field("keys", group_info.keys)
            .raw_field("sessions", group_info.sessions)
            .raw_field("bytes", group_info.bytes);
        object
    })))
}
