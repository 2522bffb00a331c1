//! Helpers that create snapshots and move them between engines, as the multi-Raft layer does.

use eraft_core::engine::{Attachment, EngineError, ErrorCode, SnapshotInfo};
use eraft_core::snapshot::Received;

use super::batches::{GROUP, Log};
use super::engines::*;

/// Steps the engine until it is idle, and returns the status and bytes of the response with `tag`.
pub fn answer(held: &Attachment, tag: u32) -> (u32, Vec<u8>) {
    settle(held);
    let found = take_answers(held)
        .into_iter()
        .find(|response| response.0 == tag);
    let (_, status, bytes) =
        found.unwrap_or_else(|| panic!("no response with tag {tag}: {:?}", held.failure()));
    (status, bytes)
}

/// Returns the bytes of the response with `tag`. Panics if it is an error.
pub fn good(held: &Attachment, tag: u32) -> Vec<u8> {
    let (status, bytes) = answer(held, tag);
    assert_eq!(status, 0, "{}", String::from_utf8_lossy(&bytes));
    bytes
}

/// Returns the error code of the response with `tag`. Panics if it is a success.
pub fn refused(held: &Attachment, tag: u32) -> ErrorCode {
    let (status, _) = answer(held, tag);
    assert_ne!(status, 0, "expected an error");
    ErrorCode::from_wire(status as u16)
}

pub fn number(bytes: &[u8]) -> u32 {
    u32::from_le_bytes(bytes.try_into().expect("a number"))
}

/// Creates a snapshot of the applied state of `GROUP`.
pub fn create(held: &Attachment) -> SnapshotInfo {
    create_of(held, GROUP)
}

pub fn create_of(held: &Attachment, group: u32) -> SnapshotInfo {
    held.create_snapshot(group, 1000).unwrap();
    assert!(good(held, 1000).is_empty());
    held.latest_snapshot(group).unwrap().expect("a snapshot was created")
}

pub fn announced(info: &SnapshotInfo) -> Received {
    Received {
        index: info.index,
        term: info.term,
        id: info.id,
        parts: info.parts,
        bytes: info.bytes,
    }
}

pub fn part(held: &Attachment, info: &SnapshotInfo, number: u32) -> Vec<u8> {
    held.read_snapshot(&info.id, number, 1001).unwrap();
    good(held, 1001)
}

pub fn parts(held: &Attachment, info: &SnapshotInfo) -> Vec<Vec<u8>> {
    (0..info.parts).map(|at| part(held, info, at)).collect()
}

/// Announces the snapshot to `to`, and sends all parts that it does not have yet.
pub fn send(parts: &[Vec<u8>], info: &SnapshotInfo, to: &Attachment) {
    to.receive_snapshot(info.group, announced(info), 1002)
        .unwrap();
    let mut next = number(&good(to, 1002));
    while next < info.parts {
        to.receive_part(info.group, next, &parts[next as usize], 1003)
            .unwrap();
        let wanted = number(&good(to, 1003));
        assert_eq!(wanted, next + 1);
        next = wanted;
    }
}

pub fn install(held: &Attachment, info: &SnapshotInfo) {
    held.install_snapshot(info.group, info.index, info.term, None, 1004)
        .unwrap();
    assert!(good(held, 1004).is_empty());
}

/// Returns the applied index and a digest of the group's state. The digest is equal on all replicas
/// at that index.
pub fn digest(held: &Attachment) -> (u64, String) {
    held.digest(GROUP).unwrap()
}

/// Submits and applies `entries` entries. Each writes one small value and one value of `bytes`
/// bytes.
pub fn fill(held: &Attachment, log: &mut Log, first: u64, entries: u64, bytes: usize) {
    for n in first..first + entries {
        let noise: Vec<u8> = (0..bytes)
            .map(|at| (n * 31 + at as u64 * at as u64 / 7) as u8)
            .collect();
        submit(
            held,
            log,
            &[put(n, n).put(format!("large-{n}").as_bytes(), &noise)],
        )
        .unwrap();
        settle(held);
    }
    held.apply(GROUP, log.index, false).unwrap();
    settle(held);
}

/// Returns the response with `tag`, or the engine failure that prevented it.
pub fn try_answer(held: &Attachment, tag: u32) -> Result<Vec<u8>, EngineError> {
    // A task that hit resource exhaustion pauses, and resumes when the engine is stepped again.
    let mut found = None;
    for _ in 0..3 {
        while held.step()? {}
        let answers = take_answers(held);
        found = found.or(answers.into_iter().find(|response| response.0 == tag));
    }
    match (found, held.failure()) {
        (Some((_, 0, bytes)), _) => Ok(bytes),
        (_, Some(failure)) => Err(failure),
        (Some((_, status, bytes)), None) => {
            let code = ErrorCode::from_wire(status as u16);
            Err(EngineError::new(code, String::from_utf8_lossy(&bytes)))
        }
        (None, None) => panic!("neither a response nor an engine failure"),
    }
}
