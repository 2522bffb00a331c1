//! Redis commands on keys of any type.

use super::collection::{copy_value, delete_if_exists};
use super::generated::KeyCommand::{self, *};
use super::{Event, RedisResult, Reply, Request, command_error};

pub(super) fn execute(request: &mut Request<'_>, command: KeyCommand<'_>) -> RedisResult {
    match command {
        Type(key) => {
            let name = request.keys.get(key)?.map(|entry| entry.value_type.name());
            Ok(Reply::status(name.unwrap_or("none")))
        }
        Exists(keys) | Touch(keys) => {
            Reply::count_where(keys, |key| Ok(request.keys.get(key)?.is_some()))
        }
        Del(keys) | Unlink(keys) => {
            Reply::count_where(keys, |key| delete_if_exists(request, key, Event::Plain))
        }
        Rename(from, to) => rename(request, from, to, /* overwrite */ true).map(|_| Reply::ok()),
        Renamenx(from, to) => rename(request, from, to, /* overwrite */ false).map(Reply::count),
    }
}

/// Implements RENAME, and RENAMENX if `overwrite` is false. Returns true if the key was moved.
fn rename(request: &mut Request<'_>, from: &[u8], to: &[u8], overwrite: bool) -> RedisResult<bool> {
    let Some(entry) = request.keys.get(from)? else {
        return command_error("no such key");
    };
    if from == to || (!overwrite && request.keys.get(to)?.is_some()) {
        return Ok(false);
    }
    request.keys.delete(from, Event::RenameFrom)?;
    copy_value(request, &entry, from, to, Event::RenameTo)?;
    Ok(true)
}
