//! Fuzzers for the data directory's small metadata files, ids and snapshot file names.
//!
//! Reaches: identity.rs openings.rs

use std::path::Path;

use super::openings::Openings;
use super::{ErrorCode, Hex, Identity, parse_id};
use crate::fuzz::{Decoder, Samples, Target, repair_last, texts};
use crate::snapshot::{snapshot_name, snapshot_of};

pub(crate) const FILES: Target = &[
    Decoder::new("identity", sample_identities, identity),
    Decoder::new("openings", sample_openings, openings),
    Decoder::new(
        "id",
        || texts(&["0123456789abcdef0123456789ABCDEF"]),
        |bytes| {
            let text = String::from_utf8_lossy(bytes);
            parse_id(&text)
                .map(|id| assert!(text.eq_ignore_ascii_case(&Hex(&id).to_string())))
                .is_some()
        },
    ),
    Decoder::new(
        "snapshot-name",
        || vec![snapshot_name((1, 0xabc, 3)).into()],
        |bytes| {
            let text = String::from_utf8_lossy(bytes);
            snapshot_of(&text)
                .map(|place| assert!(text.eq_ignore_ascii_case(&snapshot_name(place))))
                .is_some()
        },
    ),
];

fn identity(bytes: &mut [u8]) -> bool {
    repair_last(bytes);
    let decode = |bytes: &[u8]| Identity::decode(bytes, Path::new(""));
    decode(bytes)
        .map(|identity| assert_eq!(decode(&identity.encode()).ok(), Some(identity)))
        .map_err(|error| {
            assert!(matches!(
                error.code,
                ErrorCode::DataDamaged | ErrorCode::DataVersion
            ))
        })
        .is_ok()
}

fn openings(bytes: &mut [u8]) -> bool {
    repair_last(bytes);
    let Some(mut openings) = Openings::decode(bytes) else {
        return false;
    };
    openings.begin(7);
    assert!(openings.has(openings.current()));
    assert_eq!(Openings::decode(&openings.encode()), Some(openings));
    true
}

fn sample_identities() -> Samples {
    vec![
        Identity {
            founders: [1; 16],
            replica: 2,
            uid: 3,
            blank: true,
            backup: [4; 16],
        }
        .encode()
        .into(),
    ]
}

fn sample_openings() -> Samples {
    let mut openings = Openings::default();
    (openings.notes, openings.doubt) = ("{}".into(), "an old copy".into());
    openings.begin(1);
    openings.begin(u64::MAX);
    vec![openings.encode()]
}
