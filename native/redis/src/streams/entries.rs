//! The commands that add, delete and list the entries of a stream.

use super::stream::{
    ENTRIES, Id, Stream, id_of, id_reply, parse_id, parse_id_or, parse_id_range, parse_ids,
    push_with_length,
};
use crate::arguments::{SYNTAX_ERROR, at_least, integer, lowercase_name, wrong_arity};
use crate::collection::Direction;
use crate::{Event, RedisError, RedisResult, Reply, Request, command_error};

/// Approximate trimming starts once the excess is more than this many entries or a sixteenth of the
/// stream, whichever is less.
const TOLERATED_ENTRIES_MAX: usize = 100;
/// Limits on one approximate trim. Without them, an XADD with a much lower MAXLEN than before could
/// exceed the cost budget.
const TRIMMED_ENTRIES_DEFAULT: usize = 10_000;
const TRIMMED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// RESP adds a header to each field and value. This limit keeps two entries within the size limit
/// of a reply, as an export requires.
const ENTRY_FIELDS_MAX: usize = 32_768;
const TOO_MANY_FIELDS: RedisError =
    RedisError::Abort("ERR a stream entry is limited to 32,768 fields; nothing was changed");

enum Threshold {
    MaxLength(usize),
    MinId(Id),
}

/// The options of XADD and XTRIM.
#[derive(Default)]
struct TrimOptions {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<usize>,
    /// NOMKSTREAM, which only XADD accepts.
    only_if_exists: bool,
}

/// Fails with `message` if `arg` is negative, and with the error of `integer` if it is no integer.
fn not_negative(arg: &[u8], message: &str) -> RedisResult<usize> {
    integer(arg).and_then(|_| at_least(0, arg, message))
}

impl TrimOptions {
    /// Removes the options from the front of `args`.
    fn parse(args: &mut &[&[u8]]) -> RedisResult<TrimOptions> {
        let mut options = TrimOptions::default();
        while let [option, rest @ ..] = *args {
            *args = match (&*lowercase_name(option), rest) {
                (
                    name @ ("maxlen" | "minid"),
                    [b"~" | b"=", value, later @ ..] | [value, later @ ..],
                ) => {
                    if options.threshold.is_some() {
                        return command_error(
                            "syntax error, MAXLEN and MINID options at the same time are not compatible",
                        );
                    }
                    options.is_approximate = rest[0] == b"~";
                    options.threshold = Some(match name {
                        "maxlen" => Threshold::MaxLength(not_negative(
                            value,
                            "The MAXLEN argument must be >= 0.",
                        )?),
                        _ => Threshold::MinId(parse_id(value)?),
                    });
                    later
                }
                ("limit", [value, later @ ..]) => {
                    options.limit = Some(not_negative(value, "The LIMIT argument must be >= 0.")?);
                    later
                }
                ("nomkstream", _) => {
                    options.only_if_exists = true;
                    rest
                }
                _ => break,
            };
        }
        match options.limit.is_some() && !options.is_approximate {
            true => {
                command_error("syntax error, LIMIT cannot be used without the special ~ option")
            }
            false => Ok(options),
        }
    }

    /// Returns the number of removed entries.
    fn trim(&self, request: &mut Request<'_>, stream: &mut Stream<'_>) -> RedisResult<usize> {
        let mut count = match self.threshold {
            None => 0,
            Some(Threshold::MaxLength(length)) => stream.len().saturating_sub(length),
            Some(Threshold::MinId(id)) => {
                stream
                    .collection
                    .lower_bound(request, ENTRIES, &id.to_be_bytes())?
            }
        };
        if self.is_approximate {
            if count <= TOLERATED_ENTRIES_MAX.min(stream.len() / 16) {
                return Ok(0);
            }
            count = self.approximate_count(request, stream, count)?;
        }
        stream.collection.trim(request, count..stream.len())?;
        Ok(count)
    }

    /// Returns how many of the `excess` oldest entries an approximate trim removes.
    fn approximate_count(
        &self,
        request: &mut Request<'_>,
        stream: &Stream<'_>,
        excess: usize,
    ) -> RedisResult<usize> {
        let ranks = match self.limit.unwrap_or(TRIMMED_ENTRIES_DEFAULT) {
            // LIMIT 0 means any number of entries. `TRIMMED_BYTES_MAX` still applies.
            0 => 0..excess,
            limit => 0..excess.min(limit),
        };
        let mut count = 0;
        let mut bytes = 0;
        stream
            .collection
            .visit(request, ENTRIES, ranks, Direction::Forward, |id, fields| {
                count += 1;
                bytes += id.len() + fields.len();
                bytes < TRIMMED_BYTES_MAX
            })?;
        Ok(count)
    }
}

pub(super) fn add(request: &mut Request<'_>, key: &[u8], mut args: &[&[u8]]) -> RedisResult {
    let options = TrimOptions::parse(&mut args)?;
    // The entry gets the lowest free ID in this range.
    let (lowest, highest) = match args.split_off_first() {
        None | Some([b'*']) => (id_of(request.received_at_ms.max(0) as u64, 0), Id::MAX),
        Some([ms @ .., b'-', b'*']) if !ms.contains(&b'-') => {
            (parse_id(ms)?, parse_id_or(ms, u64::MAX)?)
        }
        Some(id) => (parse_id(id)?, parse_id(id)?),
    };
    if args.is_empty() || args.len() % 2 == 1 {
        return wrong_arity("xadd");
    }
    if args.len() > 2 * ENTRY_FIELDS_MAX {
        return Err(TOO_MANY_FIELDS);
    }
    if highest == 0 {
        return command_error("The ID specified in XADD must be greater than 0-0");
    }
    let mut stream = Stream::open(request, key)?;
    let id = match stream.last_id {
        _ if options.only_if_exists && !stream.exists() => return Ok(Reply::Null),
        Id::MAX => {
            return command_error(
                "The stream has exhausted the last possible ID, unable to add more items",
            );
        }
        last if last >= highest => {
            return command_error(
                "The ID specified in XADD is equal or smaller than the target stream top item",
            );
        }
        last => lowest.max(last + 1),
    };
    let mut fields = Vec::with_capacity(args.iter().map(|arg| arg.len() + 1).sum());
    args.iter()
        .for_each(|arg| push_with_length(&mut fields, arg));
    stream
        .collection
        .put(request, ENTRIES, &id.to_be_bytes(), &fields)?;
    stream.last_id = id;
    stream.entries_added = stream.entries_added.saturating_add(1);
    options.trim(request, &mut stream)?;
    stream.save(request, Event::XAdd)?;
    Ok(id_reply(id))
}

pub(super) fn trim(request: &mut Request<'_>, key: &[u8], mut args: &[&[u8]]) -> RedisResult {
    let options = TrimOptions::parse(&mut args)?;
    if !args.is_empty() || options.only_if_exists {
        return command_error(SYNTAX_ERROR);
    }
    let mut stream = Stream::open(request, key)?;
    let count = options.trim(request, &mut stream)?;
    if count > 0 {
        stream.save(request, Event::XTrim)?;
    }
    Ok(Reply::count(count))
}

pub(super) fn delete(request: &mut Request<'_>, key: &[u8], ids: &[&[u8]]) -> RedisResult {
    let mut stream = Stream::open(request, key)?;
    let mut count = 0;
    if stream.exists() {
        for id in parse_ids(ids)? {
            if stream
                .collection
                .remove(request, ENTRIES, &id.to_be_bytes())?
                .is_some()
            {
                stream.max_deleted_id = stream.max_deleted_id.max(id);
                count += 1;
            }
        }
        stream.save(request, Event::XDel)?;
    }
    Ok(Reply::Integer(count))
}

pub(super) fn range(
    request: &mut Request<'_>,
    key: &[u8],
    [start, end]: [&[u8]; 2],
    direction: Direction,
    options: &[&[u8]],
) -> RedisResult {
    let ids = parse_id_range(start, end)?;
    let mut count = usize::MAX;
    for option in options.chunks(2) {
        match option {
            [name, value] if lowercase_name(name) == "count" => {
                count = integer(value)?.max(0) as usize
            }
            _ => return command_error(SYNTAX_ERROR),
        }
    }
    let stream = Stream::open(request, key)?;
    if count == 0 && stream.exists() {
        return Ok(Reply::NullArray);
    }
    stream.list(request, ids, direction, count)
}

pub(super) fn set_id(
    request: &mut Request<'_>,
    key: &[u8],
    id: &[u8],
    options: &[&[u8]],
) -> RedisResult {
    let id = parse_id(id)?;
    let mut entries_added = None;
    let mut max_deleted_id = None;
    for option in options.chunks(2) {
        match (&*lowercase_name(option[0]), option.get(1)) {
            ("entriesadded", Some(value)) => {
                entries_added = Some(not_negative(value, "entries_added must be positive")?)
            }
            // As in Redis, 0-0 leaves the stream's value unchanged.
            ("maxdeletedid", Some(value)) => {
                max_deleted_id = Some(parse_id(value)?).filter(|id| *id > 0)
            }
            _ => return command_error(SYNTAX_ERROR),
        }
    }
    let too_small =
        |than| command_error(format!("The ID specified in XSETID is smaller than {than}"));
    if Some(id) < max_deleted_id {
        return too_small("the provided max_deleted_entry_id");
    }
    let mut stream = Stream::open_existing(request, key)?;
    if id < stream.max_deleted_id {
        return too_small("current max_deleted_entry_id");
    }
    if Some(id) < stream.edge_id(request, Direction::Backward)? {
        return too_small("the target stream top item");
    }
    if entries_added.is_some_and(|added| added < stream.len()) {
        return command_error(
            "The entries_added specified in XSETID is smaller than the target stream length",
        );
    }
    stream.last_id = id;
    stream.entries_added = entries_added.map_or(stream.entries_added, |added| added as i64);
    stream.max_deleted_id = max_deleted_id.unwrap_or(stream.max_deleted_id);
    stream.save(request, Event::XSetId).map(|()| Reply::ok())
}
