//! A backup: the snapshots of all shards, one behind the other. That of the first group may come before them, for its users.

use crate::engine::open::DEFAULT_GROUP;
use crate::snapshot::Reader;

/// Which keys these snapshots do not have, or not once, for people; None: they are the backup of a whole store.
pub(in crate::engine) fn missing(shards: &[Reader]) -> Option<String> {
    let mut next = Some(&[][..]); // where the next one has to begin; None: behind the last key
    let is_of_users = |it: &Reader| it.header().system && it.header().group == DEFAULT_GROUP;
    let shards = match shards {
        [first, rest @ ..] if is_of_users(first) && !rest.is_empty() => rest,
        all => all,
    };
    for header in shards.iter().map(Reader::header) {
        if header.system {
            return Some("it holds rows of the cluster itself, and not of its clients".to_owned());
        }
        let start = &header.start[..];
        match next {
            Some(from) if from == start => {}
            Some(from) if from < start => {
                let (from, to) = (shown(from), shown(start));
                return Some(format!("the keys from {from} up to {to} are not in it"));
            }
            _ => return Some(format!("the keys from {} on come twice", shown(start))),
        }
        next = Some(&header.end[..]).filter(|end| !end.is_empty());
    }
    next.map(|from| format!("the keys from {} on are not in it", shown(from)))
}

fn shown(key: &[u8]) -> String {
    match str::from_utf8(key) {
        _ if key.is_empty() => "the first".to_owned(),
        Ok(text) => format!("{text:?}"),
        Err(_) => {
            let digits: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("0x{digits}")
        }
    }
}
