//! Commands that read or set a key's TTL. An absolute Unix time is first converted to a duration,
//! using the clock of the node that received the request, and then to log time.

use super::arguments::{SYNTAX, integer, lower};
use super::{Done, Event, Reply, Request, refuse};

#[derive(Clone, Copy)]
pub(super) struct Unit {
    ms: i64,
    is_absolute: bool,
}

impl Unit {
    pub(super) const EX: Unit = Unit::new(1000, false);
    pub(super) const PX: Unit = Unit::new(1, false);
    pub(super) const EXAT: Unit = Unit::new(1000, true);
    pub(super) const PXAT: Unit = Unit::new(1, true);

    const fn new(ms: i64, is_absolute: bool) -> Unit {
        Unit { ms, is_absolute }
    }

    pub(super) fn named(option: &str) -> Option<Unit> {
        match option {
            "ex" => Some(Unit::EX),
            "px" => Some(Unit::PX),
            "exat" => Some(Unit::EXAT),
            "pxat" => Some(Unit::PXAT),
            _ => None,
        }
    }
}

fn invalid<T>(name: &str) -> Done<T> {
    refuse(format!("invalid expire time in '{name}' command"))
}

impl Request<'_> {
    /// Converts a TTL or timestamp argument to an expiry time in log time. A time in the past
    /// yields the current log time.
    fn end(&self, name: &str, unit: Unit, time: i64) -> Done<u64> {
        let from = if unit.is_absolute { 0 } else { self.arrived };
        match time
            .checked_mul(unit.ms)
            .and_then(|ms| ms.checked_add(from))
        {
            Some(at) => Ok(self.keys.now() + at.saturating_sub(self.arrived).max(0) as u64),
            None => invalid(name),
        }
    }

    pub(super) fn positive_end(&self, name: &str, unit: Unit, time: &[u8]) -> Done<u64> {
        match integer(time)? {
            time @ 1.. => self.end(name, unit, time),
            _ => invalid(name),
        }
    }

    fn end_at(&mut self, key: &[u8], end: u64) -> Done<()> {
        if end > self.keys.now() {
            return self.keys.prolong(key, Some(end), Event::Plain);
        }
        self.keys.delete(key, Event::Plain)?;
        Ok(())
    }

    pub(super) fn expire(
        &mut self,
        name: &str,
        key: &[u8],
        unit: Unit,
        time: &[u8],
        tests: &[&[u8]],
    ) -> Done {
        let mut given = [false; 4];
        for test in tests {
            match ["nx", "xx", "gt", "lt"]
                .iter()
                .position(|each| *each == lower(test))
            {
                Some(at) => given[at] = true,
                None => {
                    return refuse(format!(
                        "Unsupported option {}",
                        String::from_utf8_lossy(test)
                    ));
                }
            }
        }
        let [nx, xx, gt, lt] = given;
        if nx && (xx || gt || lt) {
            return refuse("NX and XX, GT or LT options at the same time are not compatible");
        }
        if gt && lt {
            return refuse("GT and LT options at the same time are not compatible");
        }
        let end = self.end(name, unit, integer(time)?)?;
        let holds = self
            .keys
            .get(key)?
            .is_some_and(|entry| match entry.expires {
                None => !xx && !gt,
                Some(old) => !nx && (!gt || end > old) && (!lt || end < old),
            });
        if holds {
            self.end_at(key, end)?;
        }
        Ok(Reply::count(holds))
    }

    pub(super) fn persist(&mut self, key: &[u8]) -> Done {
        let expires = self.text(key)?.1.is_some();
        if expires {
            self.keys.prolong(key, None, Event::Persist)?;
        }
        Ok(Reply::count(expires))
    }

    pub(super) fn get_ex(&mut self, key: &[u8], options: &[&[u8]]) -> Done {
        let old = self.keys.get(key)?;
        let option = lower(options.first().copied().unwrap_or_default());
        match (options, Unit::named(&option)) {
            ([], _) => {}
            ([_], _) if option == "persist" => drop(self.persist(key)?),
            ([_, time], Some(unit)) => {
                let end = self.positive_end("getex", unit, time)?;
                if old.is_some() {
                    self.end_at(key, end)?;
                }
            }
            _ => return refuse(SYNTAX),
        }
        Ok(Reply::value(old))
    }

    pub(super) fn ttl(&mut self, key: &[u8], unit: Unit) -> Done {
        Ok(Reply::Integer(
            match self.keys.get(key)?.map(|entry| entry.expires) {
                None => -2,
                Some(None) => -1,
                Some(Some(end)) => {
                    let from = if unit.is_absolute { self.arrived } else { 0 };
                    (from + unit.ms / 2).saturating_add_unsigned(end - self.keys.now()) / unit.ms
                }
            },
        ))
    }
}
