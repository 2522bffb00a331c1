//! Confines a Redis request to the keys and channels of its user. A script chooses its keys while
//! it runs, so they cannot be checked before the request reaches the store.

use eraft_redis::{RedisError, RedisResult};

use crate::bytes::list_items;

/// The limit on prefixes in an `AclScope`. Further prefixes are ignored.
const PREFIXES_MAX: usize = 64;

const FORBIDDEN: RedisError = RedisError::Abort(
    "NOPERM the script or transaction reaches for a key or channel beyond the rights of this user; nothing was changed",
);

/// An encoded list of the key prefixes that a request may use. `None` allows every key.
#[derive(Clone, Copy)]
pub(in crate::store) struct AclScope<'c>(pub Option<&'c [u8]>);

impl AclScope<'_> {
    pub fn check(self, key: &[u8]) -> RedisResult<()> {
        let is_within = |list| {
            list_items(list)
                .take(PREFIXES_MAX)
                .any(|prefix| key.starts_with(prefix))
        };
        self.0.is_none_or(is_within).then_some(()).ok_or(FORBIDDEN)
    }
}
