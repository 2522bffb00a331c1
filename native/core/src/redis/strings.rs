//! Commands on strings and counters.

use super::arguments::{SYNTAX, demand_entry, integer, lower};
use super::lifetimes::Unit;
use super::{Done, Event, Reply, Request, refuse};

/// The maximum number of decimal places in the result of INCRBYFLOAT.
const DECIMALS_MAX: usize = 17;

fn float(word: &[u8]) -> Done<f64> {
    match str::from_utf8(word).map(str::parse::<f64>) {
        Ok(Ok(number)) if !number.is_nan() => Ok(number),
        _ => refuse("value is not a valid float"),
    }
}

/// The name and argument of the option chosen from a set of mutually exclusive ones. The name is
/// empty if none was given.
type Choice<'w> = (String, &'w [u8]);

/// Parses the options of SET into three groups: the condition, the TTL and GET.
fn set_options<'w>(words: &[&'w [u8]]) -> Done<[Choice<'w>; 3]> {
    let mut chosen = <[Choice<'w>; 3]>::default();
    let mut words = words.iter().copied();
    while let Some(name) = words.next().map(lower) {
        let none = Some(&[][..]);
        let (place, argument) = match name.as_str() {
            "nx" | "xx" => (0, none),
            "ifeq" | "ifne" => (0, words.next()),
            "keepttl" => (1, none),
            "ex" | "px" | "exat" | "pxat" => (1, words.next()),
            "get" => (2, none),
            _ => return refuse(SYNTAX),
        };
        let before = &chosen[place].0;
        match argument {
            Some(argument) if before.is_empty() || *before == name => {
                chosen[place] = (name, argument)
            }
            _ => return refuse(SYNTAX),
        }
    }
    Ok(chosen)
}

impl Request<'_> {
    pub(super) fn get(&mut self, key: &[u8]) -> Done {
        self.keys.get(key).map(Reply::value)
    }

    /// Returns a key's value and expiry time. A missing key has an empty value.
    pub(super) fn text(&mut self, key: &[u8]) -> Done<(Vec<u8>, Option<u64>)> {
        self.text_or(key, b"")
    }

    fn text_or(&mut self, key: &[u8], absent: &[u8]) -> Done<(Vec<u8>, Option<u64>)> {
        let entry = self.keys.get(key)?;
        Ok(entry.map_or_else(
            || (absent.to_vec(), None),
            |entry| (entry.value, entry.expires),
        ))
    }

    pub(super) fn set(&mut self, name: &str, key: &[u8], value: &[u8], options: &[&[u8]]) -> Done {
        let [(test, compared), (lifetime, time), (get, _)] = set_options(options)?;
        let end = Unit::named(&lifetime)
            .map(|unit| self.positive_end(name, unit, time))
            .transpose()?;
        let (is_over, keeps) = (end == Some(self.keys.now()), lifetime == "keepttl");
        let is_blind = test.is_empty() && get.is_empty() && !keeps && !is_over;
        let old = if is_blind { None } else { self.keys.get(key)? };
        let is_equal = old.as_ref().is_some_and(|old| old.value == compared);
        let holds = match test.as_str() {
            "nx" => old.is_none(),
            "xx" => old.is_some(),
            "ifeq" => is_equal,
            "ifne" => !is_equal,
            _ => true,
        };
        if holds && !is_over {
            let kept = old.as_ref().filter(|_| keeps).and_then(|old| old.expires);
            self.put(
                key,
                value,
                end.or(kept),
                end.map_or(Event::Plain, |_| Event::SetExpiring),
            )?;
        } else if holds && old.is_some() {
            self.keys.delete(key, Event::Plain)?;
        }
        Ok(match (get.is_empty(), holds) {
            (false, _) => Reply::value(old),
            (true, true) => Reply::ok(),
            (true, false) => Reply::Null,
        })
    }

    pub(super) fn set_many(&mut self, name: &str, words: &[&[u8]], only_new: bool) -> Done<bool> {
        let (pairs, []) = words.as_chunks() else {
            return refuse(format!("wrong number of arguments for '{name}' command"));
        };
        for [key, value] in pairs {
            demand_entry(key, value.len())?;
            if only_new && self.keys.get(key)?.is_some() {
                return Ok(false);
            }
        }
        for [key, value] in pairs {
            self.put(key, value, None, Event::Plain)?;
        }
        Ok(true)
    }

    pub(super) fn get_del(&mut self, key: &[u8]) -> Done {
        let old = self.keys.get(key)?;
        if old.is_some() {
            self.keys.delete(key, Event::Plain)?;
        }
        Ok(Reply::value(old))
    }

    pub(super) fn delete_if(&mut self, key: &[u8], test: &[u8], value: &[u8]) -> Done {
        let if_equal = match lower(test).as_str() {
            "ifeq" => true,
            "ifne" => false,
            _ => return refuse("Invalid condition. Use IFEQ or IFNE"),
        };
        let holds = self
            .keys
            .get(key)?
            .is_some_and(|old| (old.value == value) == if_equal);
        if holds {
            self.keys.delete(key, Event::Plain)?;
        }
        Ok(Reply::count(holds))
    }

    pub(super) fn get_range(&mut self, key: &[u8], from: i64, to: i64) -> Done {
        let (value, _) = self.text(key)?;
        let place = |at: i64| if at < 0 { (value.len() as i64 + at).max(0) } else { at } as usize;
        let is_reversed = from < 0 && from > to;
        let part = value.get(place(from)..value.len().min(place(to) + 1));
        Ok(Reply::Bulk(
            part.filter(|_| !is_reversed).unwrap_or_default().to_vec(),
        ))
    }

    pub(super) fn append(&mut self, key: &[u8], suffix: &[u8]) -> Done {
        let (mut value, expires) = self.text(key)?;
        value.extend_from_slice(suffix);
        self.put(key, &value, expires, Event::Append)?;
        Ok(Reply::count(value.len()))
    }

    pub(super) fn set_range(&mut self, key: &[u8], at: i64, part: &[u8]) -> Done {
        let Ok(at) = usize::try_from(at) else {
            return refuse("offset is out of range");
        };
        let (mut value, expires) = self.text(key)?;
        if !part.is_empty() {
            let end = at + part.len();
            demand_entry(key, end)?;
            value.resize(end.max(value.len()), 0);
            value[at..end].copy_from_slice(part);
            self.put(key, &value, expires, Event::SetRange)?;
        }
        Ok(Reply::count(value.len()))
    }

    pub(super) fn add(&mut self, key: &[u8], by: i64) -> Done {
        let (old, expires) = self.text_or(key, b"0")?;
        let Some(sum) = integer(&old)?.checked_add(by) else {
            return refuse("increment or decrement would overflow");
        };
        self.put(key, sum.to_string().as_bytes(), expires, Event::IncrBy)?;
        Ok(Reply::Integer(sum))
    }

    pub(super) fn subtract(&mut self, key: &[u8], by: i64) -> Done {
        match by.checked_neg() {
            Some(by) => self.add(key, by),
            None => refuse("decrement would overflow"),
        }
    }

    /// Implements INCRBYFLOAT. The sum is rounded to the decimal places of its operands, so 0.1 +
    /// 0.2 gives 0.3, as it does with Redis's `long double`.
    pub(super) fn add_float(&mut self, key: &[u8], by: &[u8]) -> Done {
        let (old, expires) = self.text_or(key, b"0")?;
        let (old, by) = (float(&old)?, float(by)?);
        if !(old + by).is_finite() {
            return refuse("increment would produce NaN or Infinity");
        }
        let decimals = |number: f64| number.to_string().split('.').nth(1).map_or(0, str::len);
        let decimals = decimals(old).max(decimals(by)).min(DECIMALS_MAX);
        let rounded = float(format!("{:.decimals$}", old + by).as_bytes())?;
        let sum = (rounded + 0.0).to_string(); // adding 0.0 turns -0 into 0
        self.put(key, sum.as_bytes(), expires, Event::IncrByFloat)?;
        Ok(Reply::Bulk(sum.into()))
    }
}
