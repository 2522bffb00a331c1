//! The identity file, which records the node and cluster that own a data directory. It is created
//! when the directory is formatted and validated at every start.
//!
//! ```text
//! 0       8         12        16             32             40
//! | magic | version | node id | bootstrap id | directory id | …
//! 40              41     44          60
//! | uninitialized | zero | origin id | crc32c |
//! ```
//! 64 bytes, little-endian. `crc32c` covers all preceding bytes.
//!
//! The *origin id* identifies the backup or the unsafe recovery that created the directory. It is
//! stored as zeros if there is none.
//!
//! SAFETY: a cluster restored from a backup never starts empty.
//! Claim:   nodes restored from one backup form a cluster only with each other, never with a node
//!          that starts empty.
//! Why:     a restored node's bootstrap id combines the configured hash with the origin id. A node
//!          that starts empty with the same configuration has a different bootstrap id and is
//!          rejected in the handshake, as are members of the old cluster. If two of three nodes
//!          were not restored, they cannot bootstrap an empty cluster either: in a cluster of n
//!          nodes, an uninitialized node takes part only after ceil(n / 2) peers have recorded its
//!          directory id. Each of the two would need the restored node.
//! Assumes: `origin_id` is not zero, and differs between backups; an uninitialized node checks its
//!          identity with enough peers before it takes part
//!          (ts/multiraft/membership/membership.ts).
//! Tested:  tests/engine/restore.rs; test/integration/backup/backup.test.ts.

use std::io;
use std::path::Path;

use super::cause::Cause;
use super::data_dir::IDENTITY_FILE;
use super::error::{EngineError, ErrorCode};
use super::os_error::unless_missing;
use crate::bytes::{nonzero, u32_at, u64_at};
use crate::sys::{self, FileSystem};

pub const IDENTITY_BYTES: usize = 64;
const MAGIC: [u8; 8] = *b"eraft id";
/// This file is read first, so its version is raised with that of any file in the directory. A
/// directory of another version is then refused before anything is written to it.
const VERSION: u32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    pub bootstrap_id: [u8; 16],
    pub node_id: u32,
    pub directory_id: u64,
    pub uninitialized: bool,
    /// `None` if the directory started empty.
    pub origin_id: Option<[u8; 16]>,
}

/// XORs a bootstrap id with `origin_id`. Applied to the id that is derived from the configuration,
/// it gives the id of the restored cluster, and vice versa.
pub fn xor_with_origin_id(id: [u8; 16], origin_id: [u8; 16]) -> [u8; 16] {
    (u128::from_le_bytes(id) ^ u128::from_le_bytes(origin_id)).to_le_bytes()
}

impl Identity {
    /// Returns the bootstrap id that the configuration gives, without the origin id.
    pub fn configured_bootstrap_id(&self) -> [u8; 16] {
        match self.origin_id {
            Some(origin_id) => xor_with_origin_id(self.bootstrap_id, origin_id),
            None => self.bootstrap_id,
        }
    }

    pub fn directory_id_hex(&self) -> String {
        format!("{:016x}", self.directory_id)
    }

    pub fn encode(&self) -> [u8; IDENTITY_BYTES] {
        let mut bytes = [0; IDENTITY_BYTES];
        bytes[0..8].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&VERSION.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.node_id.to_le_bytes());
        bytes[16..32].copy_from_slice(&self.bootstrap_id);
        bytes[32..40].copy_from_slice(&self.directory_id.to_le_bytes());
        bytes[40] = u8::from(self.uninitialized);
        bytes[44..60].copy_from_slice(&self.origin_id.unwrap_or_default());
        let checksum = crc32c::crc32c(&bytes[..60]);
        bytes[60..64].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// @throws ERAFT_DATA_DAMAGED, ERAFT_DATA_VERSION
    pub fn decode(bytes: &[u8], path: &Path) -> Result<Identity, EngineError> {
        let damaged = |reason: &str| {
            EngineError::detailed(
                ErrorCode::DataDamaged,
                &format!(
                    "cannot open {}: the identity file is corrupt",
                    path.display()
                ),
                reason,
                "restore this file from a backup of the same data directory; do not copy it from another node",
                "nothing was changed",
            )
        };
        let Ok(bytes) = <&[u8; IDENTITY_BYTES]>::try_from(bytes) else {
            return Err(damaged(&format!(
                "the file has {} bytes, expected {IDENTITY_BYTES}",
                bytes.len()
            )));
        };
        if bytes[0..8] != MAGIC || u32_at(bytes, 60) != crc32c::crc32c(&bytes[..60]) {
            return Err(damaged("wrong magic number or checksum"));
        }
        let version = u32_at(bytes, 8);
        if version != VERSION {
            return Err(EngineError::unsupported_format(path, version, VERSION));
        }
        Ok(Identity {
            bootstrap_id: bytes[16..32].try_into().expect("16 bytes"),
            node_id: u32_at(bytes, 12),
            directory_id: u64_at(bytes, 32),
            uninitialized: bytes[40] != 0,
            origin_id: nonzero(bytes[44..60].try_into().expect("16 bytes")),
        })
    }

    /// Reads the directory's identity. Returns `None` if there is no identity file.
    pub fn read(fs: &dyn FileSystem, dir: &Path) -> Result<Option<Identity>, EngineError> {
        let path = dir.join(IDENTITY_FILE);
        let bytes = unless_missing(&path, sys::read_file(fs, &path))?;
        bytes
            .map(|bytes| Identity::decode(&bytes, &path))
            .transpose()
    }

    /// Atomically and durably replaces the identity file.
    pub fn write(&self, fs: &dyn FileSystem, dir: &Path) -> io::Result<()> {
        sys::write_file_durably(fs, &dir.join(IDENTITY_FILE), &self.encode())
    }

    /// Checks that the directory belongs to the given node and cluster. `None` matches any value.
    ///
    /// @throws ERAFT_DATA_MISMATCH
    pub fn check(
        &self,
        dir: &Path,
        node_id: Option<u32>,
        bootstrap_id: Option<[u8; 16]>,
    ) -> Result<(), EngineError> {
        let mismatch = |cause: Cause, owner: &str, reason: &str, remedy: &str| {
            Err(EngineError::detailed(
                ErrorCode::DataMismatch,
                &format!("cannot open {}: it belongs to {owner}", dir.display()),
                reason,
                remedy,
                "nothing was changed",
            )
            .with_cause(cause))
        };
        if let Some(node_id) = node_id.filter(|node_id| *node_id != self.node_id) {
            return mismatch(
                Cause::WrongNode {
                    found: self.node_id,
                    expected: node_id,
                },
                &format!("node {}, not to node {node_id}", self.node_id),
                "each node needs its own data directory",
                "correct the node id or the data directory",
            );
        }
        if bootstrap_id.is_some_and(|expected| expected != self.configured_bootstrap_id()) {
            return mismatch(
                Cause::WrongCluster,
                "another cluster",
                "it was created with a different peer list or cluster name; a cluster node's data directory cannot be opened without `peers`",
                "start with the original peers and clusterName, or use another data directory; \
                 editing the peer list does not add or remove nodes: add a node with --join",
            );
        }
        Ok(())
    }
}
