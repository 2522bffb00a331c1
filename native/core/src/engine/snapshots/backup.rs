//! Validates a backup, which is the concatenated snapshots of all shards in key order. They may be
//! preceded by a snapshot of the meta group.

use std::fmt;

use crate::engine::cause::BackupDefect;
use crate::engine::groups::META_GROUP;
use crate::engine::hex::Hex;
use crate::snapshot::Reader;

/// Returns the first gap, overlap or misplaced snapshot of system keys, or `None` if the snapshots
/// cover the whole key space exactly once.
pub(in crate::engine) fn find_backup_defect(shards: &[Reader]) -> Option<BackupDefect> {
    let mut expected_start = Some(&[][..]); // `None` once the end of the key space is covered
    let is_meta_snapshot =
        |reader: &Reader| reader.header().system && reader.header().group == META_GROUP;
    // Skip a leading snapshot of system keys, which covers no client keys.
    let shards = match shards {
        [first, rest @ ..] if is_meta_snapshot(first) && !rest.is_empty() => rest,
        all => all,
    };
    for header in shards.iter().map(Reader::header) {
        if header.system {
            return Some(BackupDefect::SystemKeys);
        }
        let start = &header.start[..];
        match expected_start {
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
        // An empty `end` means that the range is unbounded.
        expected_start = Some(&header.end[..]).filter(|end| !end.is_empty());
    }
    expected_start.map(|from| BackupDefect::MissingKeys {
        start: from.to_vec(),
        end: None,
    })
}

impl fmt::Display for BackupDefect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BackupDefect::SystemKeys => {
                f.write_str("it contains system keys where client data is expected")
            }
            BackupDefect::MissingKeys {
                start,
                end: Some(end),
            } => {
                let (from, to) = (format_key(start), format_key(end));
                write!(f, "the keys from {from} up to {to} are missing")
            }
            BackupDefect::MissingKeys { start, end: None } => {
                write!(f, "the keys from {} onward are missing", format_key(start))
            }
            BackupDefect::DuplicateKeys { start } => {
                write!(f, "the keys from {} onward appear twice", format_key(start))
            }
        }
    }
}

fn format_key(key: &[u8]) -> String {
    match str::from_utf8(key) {
        _ if key.is_empty() => "the start".to_owned(),
        Ok(text) => format!("{text:?}"),
        Err(_) => format!("0x{}", Hex(key)),
    }
}
