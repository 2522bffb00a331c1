//! Redis commands on streams. `stream.rs` and `group.rs` define their storage, and the other files
//! implement the commands. IDs and idle times come from the time at which a request was received.

mod consumers;
mod entries;
mod group;
mod info;
mod read;
mod stream;

use stream::{Stream, id_reply};

use crate::arguments::lowercase_name;
use crate::collection::Direction::{Backward, Forward};
use crate::{RedisResult, Reply, Request};

pub(super) const READ_COMMANDS: &str = "xlen xrange xrevrange xread xpending xinfo";
pub(super) const WRITE_COMMANDS: &str =
    "xadd xdel xtrim xsetid xgroup xreadgroup xack xclaim xautoclaim";

pub(super) fn dispatch(
    request: &mut Request<'_>,
    name: &str,
    args: &[&[u8]],
) -> Option<RedisResult> {
    Some(match (name, args) {
        ("xadd", [key, _, _, _, ..]) => entries::add(request, key, &args[1..]),
        ("xtrim", [key, _, _, ..]) => entries::trim(request, key, &args[1..]),
        ("xdel", [key, _, ..]) => entries::delete(request, key, &args[1..]),
        ("xsetid", [key, id, options @ ..]) => entries::set_id(request, key, id, options),
        ("xlen", [key]) => Stream::open(request, key).map(|stream| Reply::count(stream.len())),
        // The Redis listener sends this to resolve the ID `$` of a blocking XREAD.
        ("xlastid", [key]) => Stream::open(request, key).map(|stream| id_reply(stream.last_id)),
        ("xrange", [key, start, end, options @ ..]) => {
            entries::range(request, key, [start, end], Forward, options)
        }
        ("xrevrange", [key, end, start, options @ ..]) => {
            entries::range(request, key, [start, end], Backward, options)
        }
        ("xread" | "xreadgroup", [_, _, _, ..]) => read::read(request, name, args),
        ("xgroup", [subcommand, key, group, rest @ ..]) => {
            consumers::manage(request, &lowercase_name(subcommand), key, group, rest)
        }
        ("xack", [key, group, _, ..]) => consumers::acknowledge(request, key, group, &args[2..]),
        ("xpending", [key, group]) => consumers::summarize_pending(request, key, group),
        ("xpending", [key, group, rest @ ..]) => consumers::list_pending(request, key, group, rest),
        ("xclaim", [key, group, consumer, idle, _, ..]) => {
            consumers::claim(request, [key, group, consumer, idle], &args[4..])
        }
        ("xautoclaim", [key, group, consumer, idle, start, options @ ..]) => {
            consumers::auto_claim(request, [key, group, consumer, idle], start, options)
        }
        ("xinfo", [subcommand, key, rest @ ..]) => {
            info::info(request, &lowercase_name(subcommand), key, rest)
        }
        _ => return None,
    })
}
