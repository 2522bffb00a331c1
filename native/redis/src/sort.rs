//! SORT and SORT_RO. ALPHA compares bytes, because a locale could differ between replicas.

use super::arguments::{SYNTAX_ERROR, float, integer, lowercase_name, take_argument};
use super::collection::Direction::{self, Backward, Forward};
use super::collection::{Collection, Tree};
use super::generated::SortCommand::{self, *};
use super::members::Members;
use super::score_index::{SortedSet, encode_score};
use super::{Event, RedisResult, Reply, Request, ValueType, command_error, hashes};

/// The cost of one comparison, in addition to an eighth of the compared bytes.
const COMPARISON_COST: usize = 16;
/// The cost of applying a pattern to an element, in addition to their lengths and any read.
const PATTERN_COST: usize = 64;

struct Query<'a> {
    direction: Direction,
    is_alphabetic: bool,
    /// Set by a BY pattern without a `*`.
    keeps_order: bool,
    weight_pattern: Option<&'a [u8]>,
    result_patterns: Vec<&'a [u8]>,
    offset: usize,
    count: usize,
    destination: Option<&'a [u8]>,
}

pub(super) fn execute(request: &mut Request<'_>, command: SortCommand<'_>) -> RedisResult {
    match command {
        Sort(key, options) => Query::parse(options, /* may_store */ true)?.run(request, key),
        SortRo(key, options) => Query::parse(options, /* may_store */ false)?.run(request, key),
    }
}

impl<'a> Query<'a> {
    fn parse(mut options: &[&'a [u8]], may_store: bool) -> RedisResult<Self> {
        let mut query = Query {
            direction: Forward,
            is_alphabetic: false,
            keeps_order: false,
            weight_pattern: None,
            result_patterns: Vec::new(),
            offset: 0,
            count: usize::MAX,
            destination: None,
        };
        while let Some(option) = options.split_off_first() {
            match &*lowercase_name(option) {
                "asc" => query.direction = Forward,
                "desc" => query.direction = Backward,
                "alpha" => query.is_alphabetic = true,
                "limit" => {
                    let offset = take_argument(&mut options)?;
                    let count = take_argument(&mut options)?;
                    // A negative offset skips nothing, and a negative count takes all.
                    query.offset = integer(offset)?.try_into().unwrap_or(0);
                    query.count = integer(count)?.try_into().unwrap_or(usize::MAX);
                }
                "by" => {
                    let pattern = take_argument(&mut options)?;
                    query.keeps_order |= !pattern.contains(&b'*');
                    query.weight_pattern = Some(pattern);
                }
                "get" => query.result_patterns.push(take_argument(&mut options)?),
                "store" if may_store => query.destination = Some(take_argument(&mut options)?),
                _ => return command_error(SYNTAX_ERROR),
            }
        }
        if query.result_patterns.is_empty() {
            query.result_patterns.push(b"#");
        }
        Ok(query)
    }

    fn run(mut self, request: &mut Request<'_>, key: &[u8]) -> RedisResult {
        let value_type = request.keys.get(key)?.map(|entry| entry.value_type);
        if self.keeps_order && value_type == Some(ValueType::Set) {
            // A set has no order to keep, so sort it by bytes, as Redis does in scripts and with
            // STORE.
            self.keeps_order = false;
            self.is_alphabetic = true;
            self.weight_pattern = None;
        }
        let mut elements = self.read(request, key, value_type)?;
        if !self.keeps_order {
            elements = self.sort(request, elements)?;
        }
        let mut results = Vec::new();
        for element in &elements {
            for pattern in &self.result_patterns {
                results.push(look_up(request, pattern, element)?);
            }
        }
        match self.destination {
            Some(destination) => store(request, destination, &results),
            None => Ok(Reply::Array(
                results.into_iter().map(Reply::bulk_or_null).collect(),
            )),
        }
    }

    /// Reads all elements, or only those within LIMIT if they need no sorting.
    fn read(
        &self,
        request: &mut Request<'_>,
        key: &[u8],
        value_type: Option<ValueType>,
    ) -> RedisResult<Vec<Vec<u8>>> {
        let (direction, offset, count) = match self.keeps_order {
            true => (self.direction, self.offset, self.count),
            false => (Forward, 0, usize::MAX),
        };
        let ranks = |length| direction.first(direction.skip(0..length, offset), count);
        let members = match value_type {
            Some(ValueType::Set) => Members::open(request, key, ValueType::Set)?.all(request)?,
            Some(ValueType::SortedSet) => {
                let set = SortedSet::open(request, key)?;
                set.items(request, ranks(set.len()), direction)?
            }
            _ => {
                let list = Collection::open(request, key, ValueType::List)?;
                let ranks = ranks(list.len(Tree::Primary));
                let items = list.items(request, Tree::Primary, ranks, direction)?;
                return Ok(items.into_iter().map(|item| item.value).collect());
            }
        };
        Ok(members.into_iter().map(|item| item.key).collect())
    }

    /// Sorts by weight and then by element, and applies LIMIT.
    fn sort(&self, request: &mut Request<'_>, elements: Vec<Vec<u8>>) -> RedisResult<Vec<Vec<u8>>> {
        // Charge an estimate per element. The actual number of comparisons depends on the standard
        // library, and so could differ between replicas.
        let comparisons = (elements.len() + 1).ilog2() as usize;
        let mut weighted = Vec::new();
        for element in elements {
            let weight = self.weight(request, &element)?;
            let bytes = element.len() + weight.as_ref().map_or(0, Vec::len);
            request
                .keys
                .charge_time(comparisons * (COMPARISON_COST + bytes / 8))?;
            weighted.push((weight, element));
        }
        weighted.sort_unstable();
        if self.direction == Backward {
            weighted.reverse();
        }
        let selected = weighted.into_iter().skip(self.offset).take(self.count);
        Ok(selected.map(|(_, element)| element).collect())
    }

    /// Returns the bytes by which an element sorts. A number is encoded so that it keeps its order.
    fn weight(&self, request: &mut Request<'_>, element: &[u8]) -> RedisResult<Option<Vec<u8>>> {
        let text = look_up(request, self.weight_pattern.unwrap_or(b"#"), element)?;
        let number = match text.as_deref() {
            _ if self.is_alphabetic => return Ok(text),
            None | Some([]) => 0.0,
            Some(text) => float(text.trim_ascii_start())
                .or_else(|_| command_error("One or more scores can't be converted into double"))?,
        };
        Ok(Some(encode_score(number).into()))
    }
}

/// Applies a pattern: `#` is the element, `name:*` is a string, and `name:*->field` is in a hash.
fn look_up(
    request: &mut Request<'_>,
    pattern: &[u8],
    element: &[u8],
) -> RedisResult<Option<Vec<u8>>> {
    request
        .keys
        .charge(PATTERN_COST + pattern.len() + element.len())?;
    let Some(star) = pattern.iter().position(|byte| *byte == b'*') else {
        return Ok((pattern == b"#").then(|| element.to_vec()));
    };
    let suffix = &pattern[star + 1..];
    // An arrow at the very end is part of the key.
    let arrow = suffix.windows(3).position(|bytes| bytes.starts_with(b"->"));
    let key = [
        &pattern[..star],
        element,
        &suffix[..arrow.unwrap_or(suffix.len())],
    ]
    .concat();
    match (request.keys.get(&key)?, arrow) {
        (Some(entry), None) if entry.value_type == ValueType::String => Ok(Some(entry.value)),
        (Some(entry), Some(arrow)) if entry.value_type == ValueType::Hash => {
            hashes::get(request, &key, &suffix[arrow + 2..])
        }
        _ => Ok(None),
    }
}

fn store(request: &mut Request<'_>, key: &[u8], results: &[Option<Vec<u8>>]) -> RedisResult {
    let mut list = Collection::replacing(key, ValueType::List);
    for (rank, result) in results.iter().enumerate() {
        let element = result.as_deref().unwrap_or_default();
        list.insert_at(request, Tree::Primary, rank, &[], element)?;
    }
    list.save(request, Event::SortStore)?;
    Ok(Reply::count(results.len()))
}
