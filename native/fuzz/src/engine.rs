//! Fuzzers for the data directory's small metadata files (identity.rs, incarnations.rs, damage.rs,
//! users_file.rs), hexadecimal ids and backup requests (stream.rs). Each returns true if its
//! input was accepted. A trailing checksum is corrected first, so that mutated input reaches the
//! decoder. The checksum of the users file is not corrected.

use std::path::Path;

use eraft_core::engine::{
    DamageRecord, ErrorCode, Hex, Identity, Incarnations, SavedUsers, StreamContent, parse_id,
};

use crate::decoder::{Decoder, Samples, Target, fix_trailing_checksum, text_samples};

const DIRECTORY_ID: u64 = 1;

pub(crate) const FILES: Target = &[
    Decoder::new("identity", sample_identities, fuzz_identity),
    Decoder::new("incarnations", sample_incarnations, fuzz_incarnations),
    Decoder::new("damage", sample_damage, fuzz_damage),
    Decoder::new(
        "users-file",
        // A slot of the file is longer than its contents.
        || vec![[SavedUsers::default().encode(DIRECTORY_ID), vec![0; 64]].concat()],
        |bytes| {
            SavedUsers::decode(bytes, DIRECTORY_ID)
                .inspect(|users| assert!(bytes.starts_with(&users.encode(DIRECTORY_ID))))
                .is_some()
        },
    ),
    Decoder::new(
        "stream-content",
        // One sample per tag. The tag is repeated to fill the fields that follow it.
        || vec![vec![1; 25], vec![2; 41], vec![3]],
        |bytes| StreamContent::decode(bytes).is_ok(),
    ),
    Decoder::new(
        "id",
        || text_samples(&["0123456789abcdef0123456789ABCDEF"]),
        |bytes| {
            let text = String::from_utf8_lossy(bytes);
            parse_id::<16>(&text)
                .map(|id| assert!(text.eq_ignore_ascii_case(&Hex(&id).to_string())))
                .is_some()
        },
    ),
];

fn fuzz_identity(bytes: &mut [u8]) -> bool {
    fix_trailing_checksum(bytes);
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

/// Fuzzes the file that lists a data directory's recent incarnations.
fn fuzz_incarnations(bytes: &mut [u8]) -> bool {
    fix_trailing_checksum(bytes);
    let Some(mut incarnations) = Incarnations::decode(bytes) else {
        return false;
    };
    // Record one more start. The arbitrary 7 replaces the random number from which its id is made.
    incarnations.begin(7);
    assert!(incarnations.contains(incarnations.current()));
    assert_eq!(
        Incarnations::decode(&incarnations.encode()),
        Some(incarnations)
    );
    true
}

fn sample_identities() -> Samples {
    vec![
        Identity {
            bootstrap_id: [1; 16],
            node_id: 2,
            directory_id: 3,
            uninitialized: true,
            origin_id: Some([4; 16]),
        }
        .encode()
        .into(),
    ]
}

fn fuzz_damage(bytes: &mut [u8]) -> bool {
    fix_trailing_checksum(bytes);
    DamageRecord::decode(bytes).is_some()
}

fn sample_damage() -> Samples {
    let json = br#"{"reason":"checksum mismatch","stopped":{"1":7},"isDiscarding":true,
        "missing":[1,2],"hasLostLog":true,"tombstones":{"2":9},
        "conflicts":{"3":"entry 4 has another term"}}"#;
    // The zeros make room for the checksum.
    vec![[&json[..], &[0; 4]].concat()]
}

fn sample_incarnations() -> Samples {
    let mut incarnations = Incarnations::default();
    incarnations.membership_record = "{}".into();
    incarnations.log_loss = Some("an old copy".into());
    incarnations.begin(1);
    incarnations.begin(u64::MAX);
    vec![incarnations.encode()]
}
