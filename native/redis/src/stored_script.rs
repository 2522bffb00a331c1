//! A script that a shard stores under its digest. Unlike with EVAL, a call does not charge for
//! compiling it: the store decides on that charge (`store/redis/scripts.rs`).

use sha2::{Digest, Sha256};

pub use super::lua::ScriptDigest;
use super::lua::{self, CompileHost, ScriptHost};
use super::run::into_reply;
use super::script::{eval, strip_shebang};
use super::{Abort, RedisResult, Reply, Request};

pub fn script_digest(source: &[u8]) -> ScriptDigest {
    Sha256::digest(source).into()
}

pub struct StoredScript {
    pub digest: ScriptDigest,
    /// False if compiling failed. A call then compiles the script again, to report the error.
    pub is_valid: bool,
    source: Vec<u8>,
}

impl StoredScript {
    /// Compiles `source`, and passes the cost to `charge`.
    pub fn compile(
        source: &[u8],
        charge: &mut dyn FnMut(usize) -> RedisResult<()>,
    ) -> StoredScript {
        let digest = script_digest(source);
        let host = &mut CompileHost(charge);
        let result = host
            .charge(lua::startup_cost(source))
            .and_then(|()| strip_shebang(source))
            .and_then(|(code, _)| lua::check_compiles(code, Some(&digest), host));
        StoredScript {
            digest,
            is_valid: result.is_ok(),
            source: source.to_vec(),
        }
    }

    /// Recreates a script that was valid when it was stored.
    pub fn restore(digest: ScriptDigest, source: Vec<u8>) -> StoredScript {
        StoredScript {
            digest,
            is_valid: true,
            source,
        }
    }

    /// Returns true if this thread can run the script without compiling it.
    pub fn is_cached(&self) -> bool {
        lua::is_cached(&self.digest)
    }

    /// Like `crate::run`, for the arguments `digest numkeys key… arg…`.
    pub fn run(
        &self,
        request: &mut Request<'_>,
        args: &[&[u8]],
        is_read_only: bool,
    ) -> Result<Reply, Abort> {
        let [_digest, key_count, args @ ..] = args else {
            return Err(Abort::Failed(
                "ERR wrong number of arguments for 'evalsha' command",
            ));
        };
        let digest = self.is_valid.then_some(&self.digest);
        into_reply(eval(
            request,
            &self.source,
            digest,
            key_count,
            args,
            is_read_only,
        ))
    }
}
