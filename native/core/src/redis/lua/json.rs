//! `cjson.encode` and `cjson.decode`.

use serde_json::Value as Json;

use super::{Done, Host, Value, fail, items};

/// The cost of encoding or decoding one byte of JSON.
const BYTE_COST: usize = 16;

pub(super) fn decode(host: &mut dyn Host, text: &[u8]) -> Done<Value<'static>> {
    host.spend(BYTE_COST * text.len())?;
    serde_json::from_slice(text)
        .map(value_of)
        .or_else(|error| fail(format!("Invalid JSON: {error}")))
}

fn value_of(json: Json) -> Value<'static> {
    match json {
        Json::Null => Value::Null,
        Json::Bool(is) => Value::Boolean(is),
        Json::Number(number) => number.as_f64().map_or(Value::Null, Value::Number),
        Json::String(text) => Value::text(text),
        Json::Array(items) => Value::list(items.into_iter().map(value_of)),
        Json::Object(fields) => Value::Table(
            fields
                .into_iter()
                .map(|(name, json)| (Value::text(name), value_of(json)))
                .collect(),
        ),
    }
}

pub(super) fn encode(host: &mut dyn Host, value: &Value<'_>) -> Done<String> {
    Ok(json_of(host, value)?.to_string())
}

fn json_of(host: &mut dyn Host, value: &Value<'_>) -> Done<Json> {
    Ok(match value {
        Value::Nil | Value::Null => Json::Null,
        Value::Boolean(is) => Json::Bool(*is),
        Value::Number(number) if *number as i64 as f64 == *number => Json::from(*number as i64),
        Value::Number(number) if number.is_finite() => Json::from(*number),
        Value::Number(_) => return fail("Cannot serialise number: must not be NaN or Inf"),
        Value::Text(_) => Json::String(string_of(host, value)?),
        Value::Table(pairs) => table(host, pairs)?,
        Value::Function => return fail("Cannot serialise function: type not supported"),
        Value::TooDeep => return fail("Cannot serialise, excessive nesting"),
    })
}

/// Encodes a table as an array if it is not empty and all keys are positive integers, and as an
/// object otherwise.
fn table(host: &mut dyn Host, pairs: &[(Value<'_>, Value<'_>)]) -> Done<Json> {
    match pairs
        .iter()
        .try_fold(0, |last, (key, _)| Some(key.as_index()?.max(last)))
    {
        Some(last) if last > (2 * pairs.len()).max(10) => {
            fail("Cannot serialise table: excessively sparse array")
        }
        Some(last @ 1..) => items(pairs, last)
            .iter()
            .map(|item| json_of(host, item.unwrap_or(&Value::Nil)))
            .collect(),
        _ => pairs
            .iter()
            .map(|(key, value)| Ok((string_of(host, key)?, json_of(host, value)?)))
            .collect(),
    }
}

fn string_of(host: &mut dyn Host, value: &Value<'_>) -> Done<String> {
    let Some(text) = value.as_word() else {
        return fail("Cannot serialise table: a key must be a number or string");
    };
    host.spend(BYTE_COST * text.len())?;
    String::from_utf8(text.into()).or_else(|_| fail("Cannot serialise string: not UTF-8"))
}
