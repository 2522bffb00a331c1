//! Creates and transfers Raft snapshots between storage engines (each a WAL and a RocksDB store).
//! The engines have no threads: each call of `step` does one unit of background work, and returns
//! whether it made progress. A snapshot file is sent in numbered *parts*, after an *announcement*
//! that describes it.

use eraft_core::engine::{EngineError, SnapshotInfo};
use eraft_core::snapshot::Announcement;

use super::engines::u32_at;
use super::install_fixtures::Snapshot;
use super::test_engine::{TestEngine, incompressible_bytes, key, put, value};

/// Log entries that each write one short value and one larger value of `value_bytes` bytes.
pub struct Workload {
    pub entries: u64,
    pub value_bytes: usize,
}

impl Workload {
    pub fn apply_to(&self, engine: &mut TestEngine) {
        for _ in 0..self.entries {
            let index = engine.last_log_index() + 1;
            let large_key = format!("large-{index}");
            let large_value = incompressible_bytes(self.value_bytes, /* seed */ index);
            let two_puts = put(key(index), value(index)).put(large_key.as_bytes(), &large_value);
            engine.append_durably(two_puts);
        }
        engine.apply_whole_log();
    }
}

/// Creates a snapshot of the group's applied state.
pub fn create_snapshot_for_group(engine: &TestEngine, group: u32) -> SnapshotInfo {
    let response = engine.request_and_wait(|request_id| engine.create_snapshot(group, request_id));
    assert!(response.unwrap().is_empty(), "expected an empty body");
    engine.latest_snapshot(group).unwrap().expect("created")
}

pub fn announcement(info: &SnapshotInfo) -> Announcement {
    Announcement {
        index: info.index,
        term: info.term,
        id: info.id,
        part_count: info.part_count,
        bytes: info.bytes,
    }
}

pub fn read_parts(engine: &TestEngine, info: &SnapshotInfo) -> Vec<Vec<u8>> {
    let read_part = |number| {
        engine
            .request_and_wait(|request_id| engine.read_snapshot_part(&info.id, number, request_id))
    };
    (0..info.part_count)
        .map(|number| read_part(number).unwrap())
        .collect()
}

/// Runs the engine, and returns the body of the response to a request. Returns an error if either
/// the request or the whole engine has failed. Discards the responses to all other requests.
pub fn try_await_response(engine: &TestEngine, request_id: u32) -> Result<Vec<u8>, EngineError> {
    // When the disk is full, `step` returns false although the request is unfinished, and the next
    // `step` retries it. So the engine is run a few times.
    const ATTEMPTS: usize = 3;
    let mut responses = Vec::new();
    for _ in 0..ATTEMPTS {
        while engine.step()? {}
        responses.extend(engine.take_all_responses());
    }
    let response = responses
        .into_iter()
        .find(|response| response.request_id == request_id);
    match (response.map(|response| response.outcome), engine.failure()) {
        (Some(Ok(body)), _) => Ok(body),
        (_, Some(engine_failure)) => Err(engine_failure),
        (Some(Err(request_error)), None) => Err(request_error),
        (None, None) => panic!("neither a response nor an engine failure"),
    }
}

/// Sends the snapshot to `engine` and installs it. Stops at the first error.
pub fn try_receive_and_install(
    engine: &TestEngine,
    snapshot: &Snapshot,
) -> Result<(), EngineError> {
    // Only one request is pending at a time, so all can use the same id.
    const REQUEST_ID: u32 = 1;
    let SnapshotInfo {
        group,
        index,
        term,
        part_count,
        ..
    } = snapshot.info;
    // The engine answers the announcement and each part with the number of the part it needs next.
    let await_next_part_number =
        || try_await_response(engine, REQUEST_ID).map(|body| u32_at(&body, /* offset */ 0));

    engine.receive_snapshot(group, snapshot.announcement(), REQUEST_ID)?;
    let mut next = await_next_part_number()?;
    while next < part_count {
        engine.receive_part(group, next, &snapshot.parts[next as usize], REQUEST_ID)?;
        next = await_next_part_number()?;
    }

    // Without a replacement, the engine takes the Raft membership from the snapshot.
    let replacement_raft_conf = None;
    engine.install_snapshot(group, index, term, replacement_raft_conf, REQUEST_ID)?;
    try_await_response(engine, REQUEST_ID).map(drop)
}
