//! A backup: the snapshots of all shards, one behind the other. That of the first group may come before them, for its users.

use std::fmt;

use crate::engine::cause::BackupDefect;
use crate::engine::open::DEFAULT_GROUP;
use crate::snapshot::Reader;

/// The first gap or overlap in these snapshots, or `None` if they are the backup of a whole store.
pub(in crate::engine) fn missing(shards: &[Reader]) -> Option<BackupDefect> {
    let mut next = Some(&[][..]); // where the next one has to begin; None: behind the last key
    let is_of_users = |it: &Reader| it.header().system && it.header().group == DEFAULT_GROUP;
    let shards = match shards {
        [first, rest @ ..] if is_of_users(first) && !rest.is_empty() => rest,
        all => all,
    };
    for header in shards.iter().map(Reader::header) {
        if header.system {
            return Some(BackupDefect::SystemRows);
        }
        let start = &header.start[..];
        match next {
            Some(from) if from == start => {}
            Some(from) if from < start => {
                return Some(BackupDefect::MissingKeys {
                    start: from.to_vec(),
                    end: Some(start.to_vec()),
                });
            }
            _ => {
                return Some(BackupDefect::DuplicateKeys {
                    start: start.to_vec(),
                });
            }
        }
        next = Some(&header.end[..]).filter(|end| !end.is_empty());
    }
    next.map(|from| BackupDefect::MissingKeys {
        start: from.to_vec(),
        end: None,
    })
}

impl fmt::Display for BackupDefect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BackupDefect::SystemRows => {
                f.write_str("it holds rows of the cluster itself, and not of its clients")
            }
            BackupDefect::MissingKeys {
                start,
                end: Some(end),
            } => {
                let (from, to) = (shown(start), shown(end));
                write!(f, "the keys from {from} up to {to} are not in it")
            }
            BackupDefect::MissingKeys { start, end: None } => {
                write!(f, "the keys from {} on are not in it", shown(start))
            }
            BackupDefect::DuplicateKeys { start } => {
                write!(f, "the keys from {} on come twice", shown(start))
            }
        }
    }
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
