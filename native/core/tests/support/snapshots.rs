//! Helpers that create Raft snapshots and move them between storage engines. The engines have no
//! threads, and work only when `step` is called.

use eraft_core::engine::{EngineError, EngineHandle, ErrorCode, SnapshotInfo};
use eraft_core::snapshot::Announcement;

use super::batches::{GROUP, LogBuilder};
use super::engines::*;

// An asynchronous request takes a tag, an arbitrary id that its response repeats.
const CREATE_TAG: u32 = 1000;
const READ_PART_TAG: u32 = 1001;
const ANNOUNCE_TAG: u32 = 1002;
const SEND_PART_TAG: u32 = 1003;
const INSTALL_TAG: u32 = 1004;

/// Steps the engine until it is idle, and returns the status and bytes of the response with `tag`.
/// The status is 0 or an error code.
pub fn await_response(handle: &EngineHandle, tag: u32) -> (u32, Vec<u8>) {
    run_until_idle(handle);
    let found = take_responses(handle)
        .into_iter()
        .find(|(id, _, _)| *id == tag);
    let (_, status, bytes) =
        found.unwrap_or_else(|| panic!("no response with tag {tag}: {:?}", handle.failure()));
    (status, bytes)
}

/// Returns the bytes of the response with `tag`. Panics if it is an error.
pub fn expect_ok(handle: &EngineHandle, tag: u32) -> Vec<u8> {
    let (status, bytes) = await_response(handle, tag);
    assert_eq!(status, 0, "{}", String::from_utf8_lossy(&bytes));
    bytes
}

/// Returns the error code of the response with `tag`. Panics if it is a success.
pub fn expect_error(handle: &EngineHandle, tag: u32) -> ErrorCode {
    let (status, _) = await_response(handle, tag);
    assert_ne!(status, 0, "expected an error");
    ErrorCode::from_wire_code(status as u16)
}

pub fn decode_u32(bytes: &[u8]) -> u32 {
    u32::from_le_bytes(bytes.try_into().expect("a number"))
}

/// Creates a snapshot of the applied state of `GROUP`, the tests' default Raft group.
pub fn create_snapshot(handle: &EngineHandle) -> SnapshotInfo {
    create_snapshot_of(handle, GROUP)
}

pub fn create_snapshot_of(handle: &EngineHandle, group: u32) -> SnapshotInfo {
    handle.create_snapshot(group, CREATE_TAG).unwrap();
    assert!(expect_ok(handle, CREATE_TAG).is_empty());
    handle
        .latest_snapshot(group)
        .unwrap()
        .expect("a snapshot was created")
}

/// Returns the description that a sender gives the receiver before the snapshot's parts (chunks).
pub fn announcement(info: &SnapshotInfo) -> Announcement {
    Announcement {
        index: info.index,
        term: info.term,
        id: info.id,
        part_count: info.part_count,
        bytes: info.bytes,
    }
}

pub fn read_part(handle: &EngineHandle, info: &SnapshotInfo, part_number: u32) -> Vec<u8> {
    handle
        .read_snapshot_part(&info.id, part_number, READ_PART_TAG)
        .unwrap();
    expect_ok(handle, READ_PART_TAG)
}

pub fn read_parts(handle: &EngineHandle, info: &SnapshotInfo) -> Vec<Vec<u8>> {
    (0..info.part_count)
        .map(|i| read_part(handle, info, i))
        .collect()
}

/// Announces the snapshot to `to`, and sends all parts that it does not have yet.
pub fn send_snapshot(parts: &[Vec<u8>], info: &SnapshotInfo, to: &EngineHandle) {
    to.receive_snapshot(info.group, announcement(info), ANNOUNCE_TAG)
        .unwrap();
    // Each response is the number of the part that the receiver needs next.
    let mut next = decode_u32(&expect_ok(to, ANNOUNCE_TAG));
    while next < info.part_count {
        to.receive_part(info.group, next, &parts[next as usize], SEND_PART_TAG)
            .unwrap();
        let requested = decode_u32(&expect_ok(to, SEND_PART_TAG));
        assert_eq!(requested, next + 1);
        next = requested;
    }
}

pub fn install_snapshot(handle: &EngineHandle, info: &SnapshotInfo) {
    handle
        .install_snapshot(
            info.group,
            info.index,
            info.term,
            /* override for the snapshot's Raft configuration */ None,
            INSTALL_TAG,
        )
        .unwrap();
    assert!(expect_ok(handle, INSTALL_TAG).is_empty());
}

/// Returns the applied index and a digest of the group's state. The digest is equal on all replicas
/// at that index.
pub fn digest(handle: &EngineHandle) -> (u64, String) {
    handle.digest(GROUP).unwrap()
}

/// Appends `entries` entries to the log and applies them. Each writes one small value and one value
/// of `bytes` bytes, under keys that are numbered from `first`.
pub fn fill(handle: &EngineHandle, log: &mut LogBuilder, first: u64, entries: u64, bytes: usize) {
    for n in first..first + entries {
        // Arbitrary but deterministic bytes.
        let noise: Vec<u8> = (0..bytes)
            .map(|i| (n * 31 + i as u64 * i as u64 / 7) as u8)
            .collect();
        // `put` builds a batch with one write. The `put` method then adds a second write to it.
        let small_write = put(/* key number */ n, /* value number */ n);
        let batch = small_write.put(format!("large-{n}").as_bytes(), &noise);
        submit(handle, log, &[batch]).unwrap();
        run_until_idle(handle);
    }
    handle
        .apply(GROUP, log.index, /* want_results */ false)
        .unwrap();
    run_until_idle(handle);
}

/// Like `expect_ok`, but returns an error response or an engine failure as `Err`.
pub fn try_await_response(handle: &EngineHandle, tag: u32) -> Result<Vec<u8>, EngineError> {
    // A task that hit resource exhaustion, such as a full disk, pauses and resumes when the engine
    // is stepped again. So run the engine until it is idle several times.
    let mut found = None;
    for _ in 0..3 {
        while handle.step()? {}
        let responses = take_responses(handle);
        found = found.or(responses.into_iter().find(|(id, _, _)| *id == tag));
    }
    match (found, handle.failure()) {
        (Some((_, /* status: success */ 0, bytes)), _) => Ok(bytes),
        (_, Some(failure)) => Err(failure),
        (Some((_, status, bytes)), None) => {
            let code = ErrorCode::from_wire_code(status as u16);
            Err(EngineError::new(code, String::from_utf8_lossy(&bytes)))
        }
        (None, None) => panic!("neither a response nor an engine failure"),
    }
}
