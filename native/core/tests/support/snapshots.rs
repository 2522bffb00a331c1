//! Transfers snapshots between storage engines in stepped mode.

use eraft_core::engine::EngineError;
use eraft_core::snapshot::Header;

use super::install_fixtures::Snapshot;
use super::stores::incompressible_bytes;
use super::test_engine::{TestEngine, key, put, value};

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
            let large_value = incompressible_bytes(/* seed */ index, self.value_bytes);
            let two_puts = put(key(index), value(index)).put(large_key.as_bytes(), &large_value);
            engine.append_durably(two_puts);
        }
        engine.apply_whole_log();
    }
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
    let Header {
        group, index, term, ..
    } = snapshot.header;
    engine.receive_snapshot(group, snapshot.announcement(), REQUEST_ID)?;
    try_await_response(engine, REQUEST_ID)?;
    for part in &snapshot.parts {
        engine.receive_part(group, part, REQUEST_ID)?;
        try_await_response(engine, REQUEST_ID)?;
    }

    // Without a replacement, the engine takes the Raft membership from the snapshot.
    let replacement_raft_conf = None;
    engine.install_snapshot(group, index, term, replacement_raft_conf, REQUEST_ID)?;
    try_await_response(engine, REQUEST_ID).map(drop)
}
