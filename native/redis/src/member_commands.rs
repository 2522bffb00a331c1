//! The commands that hashes, sets and sorted sets have in common, and the shapes of their replies.

use super::arguments::{SYNTAX_ERROR, integer, lowercase_name, take_argument};
use super::collection::Item;
use super::members::Members;
use super::{RedisResult, Reply, Request, ValueType, command_error, glob};

const SCAN_COUNT_DEFAULT: usize = 10;

/// Converts the stored value of a member to a reply.
pub(super) type ValueReply = fn(Vec<u8>) -> Reply;

/// Returns the members, each followed by its value if `value_reply` is given.
pub(super) fn flat_replies(items: Vec<Item>, value_reply: Option<ValueReply>) -> Vec<Reply> {
    let replies = items.into_iter().flat_map(|item| {
        [
            Some(Reply::Bulk(item.key)),
            value_reply.map(|reply| reply(item.value)),
        ]
    });
    replies.flatten().collect()
}

/// Like `flat_replies`, but with `is_nested`, each member and its value form an array.
pub(super) fn items_reply(
    items: Vec<Item>,
    value_reply: Option<ValueReply>,
    is_nested: bool,
) -> Reply {
    Reply::Array(match value_reply.filter(|_| is_nested) {
        Some(reply) => items
            .into_iter()
            .map(|item| Reply::Array(vec![Reply::Bulk(item.key), reply(item.value)]))
            .collect(),
        None => flat_replies(items, value_reply),
    })
}

/// Implements HRANDFIELD, SRANDMEMBER and ZRANDMEMBER. `values_option` has the name of the option
/// that adds values to the reply, such as WITHSCORES, and their conversion. Sets have no values.
pub(super) fn random_members(
    request: &mut Request<'_>,
    key: &[u8],
    value_type: ValueType,
    args: &[&[u8]],
    values_option: Option<(&str, ValueReply)>,
) -> RedisResult {
    let count = args.first().map(|count| integer(count)).transpose()?;
    let value_reply = match (args, values_option) {
        ([] | [_], _) => None,
        ([_, option], Some((name, reply))) if lowercase_name(option) == name => Some(reply),
        _ => return command_error(SYNTAX_ERROR),
    };
    // The length of a reply with values, twice the count, must fit an i64.
    if count.is_some_and(|count| count < -i64::MAX / 2) {
        return command_error("value is out of range");
    }
    let mut items = Members::open(request, key, value_type)?.sample(request, count.unwrap_or(1))?;
    Ok(match count {
        Some(_) => items_reply(items, value_reply, request.resp3),
        None => Reply::bulk_or_null(items.pop().map(|item| item.key)),
    })
}

/// Implements HSCAN, SSCAN and ZSCAN.
pub(super) fn scan(
    request: &mut Request<'_>,
    key: &[u8],
    value_type: ValueType,
    cursor: &[u8],
    mut options: &[&[u8]],
    mut value_reply: Option<ValueReply>,
) -> RedisResult {
    let Ok(Ok(cursor)) = str::from_utf8(cursor).map(str::parse::<u64>) else {
        return command_error("invalid cursor");
    };
    let members = Members::open(request, key, value_type)?;
    let mut pattern = None;
    let mut count = SCAN_COUNT_DEFAULT;
    // As in Redis, the options are not parsed if the key is missing.
    while let Some(option) = options
        .split_off_first()
        .filter(|_| members.collection.exists())
    {
        match &*lowercase_name(option) {
            "match" => pattern = Some(take_argument(&mut options)?),
            "count" => match integer(take_argument(&mut options)?)? {
                value @ 1.. => count = value as usize,
                _ => return command_error(SYNTAX_ERROR),
            },
            "novalues" if value_type == ValueType::Hash => value_reply = None,
            _ => return command_error(SYNTAX_ERROR),
        }
    }
    let (cursor, mut items) = members.scan(request, cursor, count)?;
    if let Some(pattern) = pattern {
        // Charge for the worst case of `glob::matches`.
        request.keys.charge(
            items
                .iter()
                .map(|item| (item.key.len() + 1) * pattern.len())
                .sum(),
        )?;
        items.retain(|item| glob::matches(pattern, &item.key));
    }
    if value_type == ValueType::SortedSet {
        // Redis returns a small sorted set in order, and stored scores sort like their numbers.
        items.sort_by(|a, b| (&a.value, &a.key).cmp(&(&b.value, &b.key)));
    }
    Ok(Reply::Array(vec![
        Reply::Bulk(cursor.to_string().into()),
        Reply::Array(flat_replies(items, value_reply)),
    ]))
}
