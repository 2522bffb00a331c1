//! Redis commands on streams. `stream.rs` and `group.rs` define their storage, and the other files
//! implement the commands. IDs and idle times come from the time at which a request was received.

mod consumers;
mod entries;
mod group;
mod info;
mod pending;
mod read;
mod stream;
mod transfer;

use read::ReadCommand;
use stream::{Stream, id_reply};

use crate::collection::Direction::{Backward, Forward};
use crate::generated::StreamCommand::{self, *};
use crate::{RedisResult, Reply, Request};

pub(super) fn execute(request: &mut Request<'_>, command: StreamCommand<'_>) -> RedisResult {
    match command {
        Xadd(key, args) => entries::add(request, key, args),
        Xtrim(key, options) => entries::trim(request, key, options),
        Xdel(key, ids) => entries::delete(request, key, ids),
        Xsetid(key, id, options) => entries::set_id(request, key, id, options),
        Xlen(key) => Ok(Reply::count(Stream::open(request, key)?.len())),
        Xlastid(key) => Ok(id_reply(Stream::open(request, key)?.last_id)),
        Xrange(key, start, end, options) => {
            entries::range(request, key, [start, end], Forward, options)
        }
        Xrevrange(key, end, start, options) => {
            entries::range(request, key, [start, end], Backward, options)
        }
        Xread(args) => read::read(request, ReadCommand::Xread, args),
        Xreadgroup(args) => read::read(request, ReadCommand::Xreadgroup, args),
        XgroupCreate(key, group, id, options) => {
            consumers::create_group(request, key, group, id, options)
        }
        XgroupSetid(key, group, id, options) => {
            consumers::set_group_id(request, key, group, id, options)
        }
        XgroupDestroy(key, group) => consumers::destroy_group(request, key, group),
        XgroupCreateconsumer(key, group, name) => consumers::create(request, key, group, name),
        XgroupDelconsumer(key, group, name) => consumers::delete(request, key, group, name),
        Xack(key, group, ids) => pending::acknowledge(request, key, group, ids),
        Xpending(key, group, []) => pending::summarize(request, key, group),
        Xpending(key, group, range) => pending::list(request, key, group, range),
        Xclaim(key, group, consumer, idle, args) => {
            pending::claim(request, key, group, consumer, idle, args)
        }
        Xautoclaim(key, group, consumer, idle, start, options) => {
            pending::auto_claim(request, key, group, consumer, idle, start, options)
        }
        Xstate(key, first, count) => transfer::state(request, key, first, count),
        Xsetpending(key, group, consumer, id, time, count) => {
            transfer::set_pending(request, key, group, consumer, id, time, count)
        }
        XinfoStream(key, options) => info::stream(request, key, options),
        XinfoGroups(key) => info::groups(request, key),
        XinfoConsumers(key, group) => info::consumers(request, key, group),
    }
}
