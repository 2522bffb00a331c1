//! A leader, several followers, and methods that send a snapshot from one to another. No Raft code
//! runs: each node is only a storage engine. A snapshot's parts are sent after an *announcement*
//! that describes it. Sessions are part of the state in a snapshot.

use std::collections::BTreeSet;
use std::path::PathBuf;

use eraft_core::engine::{Announcement, EngineError};
use eraft_core::snapshot::Header;
use eraft_core::store::internals::KEYSPACE_ID_BYTES;
use eraft_core::wal::HardState;

use super::batches::{Batch, GROUP, Reply};
use super::data_dirs::DataDir;
use super::engines::u32_at;
use super::snapshot_files::parse_snapshot;
use super::test_engine::ResultMode::KeepResults;
use super::test_engine::{TestEngine, key, put, value};

pub const LEADER_TERM: u64 = 3;
// The leader's log has one command per entry: first puts, then the opening of a session, and then
// increments.
const LEADER_PUTS: u64 = 17;
const LEADER_INCREMENTS: u64 = 2;
pub const LEADER_LAST_INDEX: u64 = LEADER_PUTS + 1 + LEADER_INCREMENTS;
/// A session's id is the number of the command that opened it, counted from 1.
pub const LEADER_SESSION_ID: u64 = LEADER_PUTS + 1;
/// The log index at which `LEADER_CONF` takes effect.
pub const LEADER_CONF_INDEX: u64 = 5;
/// The leader's Raft configuration. Any bytes will do, because the engine only stores them.
pub const LEADER_CONF: &[u8] = b"members";
pub const KEY_ONLY_ON_LEADER: &str = "only on the leader";

/// Higher than the snapshot's term, so that tests can check that an installation does not lower it.
pub const FOLLOWER_TERM: u64 = 4;
pub const FOLLOWER_LAST_INDEX: u64 = 6;
/// Sorts before all other keys, so a scan returns it first.
pub const KEY_ONLY_ON_FOLLOWER: &str = "a key only on the follower";

/// Returns a leader that has applied its whole log. All its entries have the term `LEADER_TERM`.
/// Each has one command, so the leader's revision equals its log index.
pub fn leader() -> TestEngine {
    let mut leader = TestEngine::in_memory();
    leader.submit_vote_in_term(LEADER_TERM).unwrap();
    leader.append_and_apply(put(KEY_ONLY_ON_LEADER, "new"));
    let remaining_puts = LEADER_PUTS - 1;
    for n in 1..=remaining_puts {
        leader.append_and_apply(put(key(n), value(n)));
    }
    let session_id = leader.append_and_apply_for_replies(Batch::open_session())[0].session_id();
    assert_eq!(session_id, LEADER_SESSION_ID);
    for sequence in 1..=LEADER_INCREMENTS {
        leader.append_and_apply(
            Batch::in_session(session_id)
                .sequence(sequence)
                .increment(b"counter", 1),
        );
    }
    leader
        .save_conf(GROUP, LEADER_CONF_INDEX, LEADER_CONF)
        .unwrap();
    leader.run_until_idle(); // Writes the configuration to the WAL.
    leader
}

pub fn empty_follower() -> TestEngine {
    DataDir::in_memory().with_node_id(2).open()
}

/// Returns a follower whose keys and client session differ from the leader's. Its current term is
/// `FOLLOWER_TERM`, whatever the term of its entries.
pub fn follower_with_entries_of_term(term: u64) -> TestEngine {
    let mut follower = empty_follower();
    let hard_state = HardState {
        term: FOLLOWER_TERM,
        ..HardState::default()
    };
    follower.submit_hard_state(GROUP, hard_state).unwrap();
    follower.set_term_of_new_entries(term);
    follower.append_and_apply(put(KEY_ONLY_ON_FOLLOWER, "old"));
    follower.append_and_apply(Batch::open_session());
    while follower.last_log_index() < FOLLOWER_LAST_INDEX {
        let key_unknown_to_leader = key(100 + follower.last_log_index());
        follower.append_and_apply(put(key_unknown_to_leader, "old"));
    }
    follower
}

/// Returns a follower whose entries conflict with the leader's, because they have an older term.
pub fn outdated_follower() -> TestEngine {
    follower_with_entries_of_term(LEADER_TERM - 1)
}

#[derive(Clone)]
pub struct Snapshot {
    pub header: Header,
    pub estimated_bytes: u64,
    /// The header, the chunks and the trailer.
    pub parts: Vec<Vec<u8>>,
}

impl Snapshot {
    pub fn announcement(&self) -> Announcement {
        Announcement {
            index: self.header.index,
            term: self.header.term,
            id: self.header.id,
            bytes: self.estimated_bytes,
        }
    }

    pub fn file_bytes(&self) -> Vec<u8> {
        self.parts.concat()
    }
}

/// A snapshot stream, of which only the header has been read.
pub struct OpenSnapshot {
    pub stream_id: u32,
    estimated_bytes: u64,
    header: Vec<u8>,
}

impl OpenSnapshot {
    /// Reads the remaining parts and closes the stream. `before_part` runs before each read.
    pub fn read_to_end(self, engine: &TestEngine, mut before_part: impl FnMut()) -> Snapshot {
        let read_part = || {
            before_part();
            engine
                .request_and_wait(|id| engine.read_stream(self.stream_id, id))
                .unwrap()
        };
        let mut parts = vec![self.header];
        parts.extend(std::iter::repeat_with(read_part).take_while(|part| !part.is_empty()));
        engine.close_stream(self.stream_id);
        Snapshot {
            header: parse_snapshot(&parts.concat()).header,
            estimated_bytes: self.estimated_bytes,
            parts,
        }
    }
}

impl TestEngine {
    /// Appends and applies one entry, and returns one reply per batch of commands.
    pub fn append_and_apply_for_replies(&mut self, batches: impl AsRef<[Batch]>) -> Vec<Reply> {
        let index = self.append_durably(batches);
        self.start_apply_up_to(index, KeepResults);
        self.run_until_idle(); // Finishes the apply, which queues a result for each entry.
        self.take_entry_results().pop().expect("applied").replies
    }

    /// Only queues the request. Pass the returned id to `await_response` to get the outcome.
    pub fn start_archive(&self) -> u32 {
        self.start_request(|request_id| self.archive(GROUP, request_id))
    }

    /// Returns the path of the new archive.
    pub fn archive_and_wait(&self) -> PathBuf {
        let path = self.await_response(self.start_archive()).unwrap();
        self.dir.join(String::from_utf8(path).unwrap())
    }

    pub fn try_open_snapshot(&self, group: u32) -> Result<OpenSnapshot, EngineError> {
        let response = self.request_and_wait(|id| self.open_snapshot(group, id))?;
        // | stream id u32 | zero u32 | estimated bytes u64 | the snapshot's header |
        Ok(OpenSnapshot {
            stream_id: u32_at(&response, 0),
            estimated_bytes: u64::from_le_bytes(*response[8..].first_chunk().unwrap()),
            header: response[16..].to_vec(),
        })
    }

    /// Counts the keyspaces that have rows, apart from that of the store's metadata. A snapshot is
    /// received into a keyspace of its own.
    pub fn keyspace_count(&self) -> usize {
        let keyspaces = self.with_store(|store| {
            let rows = store.raw_db().iterator(rocksdb::IteratorMode::Start);
            BTreeSet::from_iter(rows.map(|row| row.unwrap().0[..KEYSPACE_ID_BYTES].to_vec()))
        });
        keyspaces.unwrap().len() - 1
    }

    /// Opens a snapshot, and reads all of its parts.
    pub fn export_snapshot(&self) -> Snapshot {
        self.export_snapshot_for_group(GROUP)
    }

    pub fn export_snapshot_for_group(&self, group: u32) -> Snapshot {
        self.try_open_snapshot(group)
            .unwrap()
            .read_to_end(self, || ())
    }

    pub fn receive_announcement(&self, snapshot: &Snapshot) -> Result<(), EngineError> {
        let (group, announcement) = (snapshot.header.group, snapshot.announcement());
        self.request_and_wait(|id| self.receive_snapshot(group, announcement, id))
            .map(drop)
    }

    /// Returns the encoded header if the snapshot is now complete, and no bytes otherwise.
    pub fn receive_one_part(
        &self,
        snapshot: &Snapshot,
        number: usize,
    ) -> Result<Vec<u8>, EngineError> {
        let (group, part) = (snapshot.header.group, &snapshot.parts[number]);
        self.request_and_wait(|id| self.receive_part(group, part, id))
    }

    /// Receives the announcement and the first `count` parts.
    pub fn receive_parts(&self, snapshot: &Snapshot, count: usize) -> Result<(), EngineError> {
        self.receive_announcement(snapshot)?;
        (0..count).try_for_each(|number| self.receive_one_part(snapshot, number).map(drop))
    }

    /// Receives all parts, without installing the snapshot.
    pub fn receive_whole_snapshot(&self, snapshot: &Snapshot) {
        self.receive_parts(snapshot, snapshot.parts.len()).unwrap();
    }

    /// Only queues the request. Pass the returned id to `await_response` to get the outcome.
    pub fn start_install(&self, snapshot: &Snapshot) -> u32 {
        let Header {
            group, index, term, ..
        } = snapshot.header;
        // `None` keeps the Raft configuration that is in the snapshot.
        let replacement_conf = None;
        self.start_request(|request_id| {
            self.install_snapshot(group, index, term, replacement_conf, request_id)
        })
    }

    pub fn install(&self, snapshot: &Snapshot) -> Result<(), EngineError> {
        let response = self.await_response(self.start_install(snapshot))?;
        assert!(response.is_empty());
        Ok(())
    }

    pub fn receive_and_install(&self, snapshot: &Snapshot) {
        self.receive_whole_snapshot(snapshot);
        self.install(snapshot).unwrap();
    }
}
