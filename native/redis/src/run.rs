//! The entry point for commands from clients, which include some that a script cannot call.

use super::arguments::lowercase_name;
use super::{Abort, RedisError, RedisResult, Reply, Request, database, script};

/// Executes a command from a client.
pub fn run(request: &mut Request<'_>, name: &[u8], args: &[&[u8]]) -> Result<Reply, Abort> {
    let result = match (lowercase_name(name).as_str(), args) {
        ("eval", [source, key_count, script_args @ ..]) => {
            script::eval(
                request,
                source,
                /* digest */ None,
                key_count,
                script_args,
                /* is_read_only */ false,
            )
        }
        ("eval_ro", [source, key_count, script_args @ ..]) => {
            script::eval(
                request,
                source,
                /* digest */ None,
                key_count,
                script_args,
                /* is_read_only */ true,
            )
        }
        // SCRIPT LOAD. The server handles the other subcommands without sending them here.
        ("script", [_load, source]) => script::script_load(request, source),
        ("watch", [key]) => request.watch_token(key).map(Reply::Bulk),
        (name, _) => database::dispatch(request, name, args),
    };
    into_reply(result)
}

pub(super) fn into_reply(result: RedisResult) -> Result<Reply, Abort> {
    match result {
        Ok(reply) => Ok(reply),
        Err(RedisError::Error(text)) => Ok(Reply::Error(text.into())),
        Err(RedisError::Abort(message)) => Err(Abort::Failed(message)),
        Err(RedisError::PageMissing) => Err(Abort::PageMissing),
    }
}
