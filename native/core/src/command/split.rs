//! The payload of the Raft log entry that splits a shard: the split key, and the id and membership
//! of the new (child) group.
//!
//! ```text
//! 0             1      4             8              12              16
//! | version = 1 | zero | child group | key length   | conf length   | key … | conf … |
//! ```
//! Numbers are little-endian. `conf` is the child's initial membership, an encoded `ConfState`.

use super::limits::KEY_BYTES_MAX;
use crate::bytes::u32_at;
use crate::record::CONF_BYTES_MAX;

const FORMAT_VERSION: u8 = 1;
const HEADER_BYTES: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Split {
    /// The id of the child group. Never zero.
    pub group: u32,
    /// The child's first key. If it is empty, the child receives all client keys, and the parent
    /// keeps only the cluster's own metadata, such as its users.
    pub key: Vec<u8>,
    pub conf: Vec<u8>,
}

impl Split {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT_VERSION, 0, 0, 0];
        for number in [self.group, self.key.len() as u32, self.conf.len() as u32] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(&self.key);
        out.extend_from_slice(&self.conf);
        out
    }

    /// Returns `None` if the payload is malformed.
    pub fn decode(payload: &[u8]) -> Option<Split> {
        let (header, rest) = payload.split_first_chunk::<HEADER_BYTES>()?;
        let (key, conf) = rest.split_at_checked(u32_at(header, 8) as usize)?;
        let is_valid = header[..4] == [FORMAT_VERSION, 0, 0, 0]
            && u32_at(header, 4) != 0
            && key.len() <= KEY_BYTES_MAX
            && conf.len() == u32_at(header, 12) as usize
            && conf.len() <= CONF_BYTES_MAX;
        is_valid.then(|| Split {
            group: u32_at(header, 4),
            key: key.to_vec(),
            conf: conf.to_vec(),
        })
    }
}
