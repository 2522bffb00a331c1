//! The entry point for commands from clients, which include some that a script cannot call.

use super::arguments::{NAME_BYTES_MAX, lowercase_name, lowercase_name_in};
use super::commands::dispatch;
use super::generated::{Command, Spec, TopLevelCommand, find};
use super::script::{eval, script_load};
use super::{Abort, RedisError, RedisResult, Reply, Request};

/// Returns a command's row of `proto/redis-commands.txt`. The number of arguments is not checked.
pub fn command_spec(name: &[u8], args: &[&[u8]]) -> Option<&'static Spec> {
    find(&lowercase_name(name), args)
}

/// Executes a command from a client.
pub fn run(request: &mut Request<'_>, name: &[u8], args: &[&[u8]]) -> Result<Reply, Abort> {
    use TopLevelCommand::*;
    let mut buffer = [0; NAME_BYTES_MAX];
    let name = lowercase_name_in(name, &mut buffer);
    let spec = find(&name, args);
    let Some(Command::TopLevel(command)) = spec.and_then(|spec| (spec.bind)(args)) else {
        return into_reply(dispatch(request, &name, spec, args));
    };
    let is_read_only = spec.is_some_and(|spec| spec.is_read_only);
    into_reply(match command {
        Eval(source, key_count, args) | EvalRo(source, key_count, args) => {
            eval(request, source, None, key_count, args, is_read_only)
        }
        ScriptLoad(source) => script_load(request, source),
        Watchstamp(key) => request.watch(key),
    })
}

pub(super) fn into_reply(result: RedisResult) -> Result<Reply, Abort> {
    match result {
        Ok(reply) => Ok(reply),
        Err(RedisError::Error(text)) => Ok(Reply::Error(text.into())),
        Err(RedisError::Abort(message)) => Err(Abort::Failed(message)),
        Err(RedisError::PageMissing) => Err(Abort::PageMissing),
    }
}
