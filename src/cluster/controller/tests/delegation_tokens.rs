use crate::controller::delegation_tokens::{
    ExpiryChange, TokenCommand, TokenError, TokenResult, decide,
};
use crate::entries::decode_entries;
use crate::image::MetadataImage;
use ringmain_security::delegation::{
    PRINCIPALS_BYTES_MAX, RENEWERS_MAX, REQUESTER_BYTES_MAX, TOKENS_BYTES_MAX, Token,
};

const FIXTURE: &str = include_str!("../../../../tests/fixtures/token-entries.json");
/// The token that the fixture leaves. It expires at 2000, and can be renewed up to 5000.
const ID: &str = "b0t3S1ZQTn2Yw3n0c9mJxA";

fn fixture() -> MetadataImage {
    let entries = decode_entries(FIXTURE).unwrap();
    MetadataImage::empty("c").with_entries(&entries).unwrap()
}

fn stored(image: &MetadataImage) -> Option<&Token> {
    image.security().tokens.get(ID)
}

fn run(image: &mut MetadataImage, command: &TokenCommand) -> TokenResult {
    let (entries, time_ms) = decide(image, command)?;
    assert!(entries.iter().all(|it| it.level() == 3));
    *image = image.with_entries(&entries).unwrap();
    Ok(time_ms)
}

#[test]
fn the_fixture_is_read_and_survives_a_snapshot() {
    super::assert_rewritten_alike("token-entries.json");
    let image = fixture();
    assert_eq!(image.security().tokens.iter().count(), 1);
    let principals = stored(&image).unwrap().principals();
    assert!(principals.eq(["User:alice", "User:spark", "User:yarn"]));
    let restored = MetadataImage::empty("c").with_entries(&image.to_entries());
    assert_eq!(restored.unwrap().security(), image.security());
}

#[test]
fn the_owner_and_the_renewers_change_the_expiry_of_a_live_token() {
    use TokenCommand::{Expire, Renew};
    use TokenError::{Expired, OwnerMismatch};
    type Kind = fn(ExpiryChange) -> TokenCommand;
    let table: [(Kind, _, _, _, TokenResult, _); 11] = [
        (Renew, "alice", 2000, 500, Ok(2500), Some(2500)),
        (Renew, "yarn", 1500, i64::MAX, Ok(5000), Some(5000)),
        (Renew, "spark", 1500, 500, Err(OwnerMismatch), Some(2000)),
        (Renew, "alice", 2001, 500, Err(Expired), Some(2000)),
        (Renew, "other", 2001, 500, Err(Expired), Some(2000)),
        (Expire, "yarn", 1500, 0, Ok(1500), Some(1500)),
        (Expire, "alice", 1500, i64::MAX, Ok(5000), Some(5000)),
        (Expire, "alice", 1500, -1, Ok(1500), None),
        (Expire, "alice", 2001, -1, Ok(2001), None),
        (Expire, "alice", 2001, 500, Err(Expired), Some(2000)),
        (Expire, "other", 2001, -1, Err(OwnerMismatch), Some(2000)),
    ];
    for (kind, user, now_ms, period_ms, result, expiry) in table {
        let command = kind(ExpiryChange {
            id: ID.to_owned(),
            caller: format!("User:{user}"),
            now_ms,
            period_ms,
            known_expiry_ms: 2000,
        });
        let mut image = fixture();
        assert_eq!(run(&mut image, &command), result, "{command:?}");
        let found = stored(&image).map(|it| it.expires_at_ms);
        assert_eq!(found, expiry, "{command:?}");
        if expiry.is_none() {
            assert_eq!(run(&mut image, &command), Err(TokenError::NotFound));
        }
    }
}

#[test]
fn a_renewal_that_was_overtaken_does_not_revive_a_token() {
    let change = |now_ms, period_ms, known_expiry_ms| ExpiryChange {
        id: ID.to_owned(),
        caller: "User:alice".to_owned(),
        now_ms,
        period_ms,
        known_expiry_ms,
    };
    let mut image = fixture();
    for (command, result) in [
        (TokenCommand::Expire(change(1505, 0, 2000)), Ok(1505)),
        (
            TokenCommand::Renew(change(1500, 900, 2000)),
            Err(TokenError::Shortened),
        ),
        (
            TokenCommand::Renew(change(1510, 900, 1505)),
            Err(TokenError::Expired),
        ),
    ] {
        assert_eq!(run(&mut image, &command), result, "{command:?}");
    }
}

#[test]
fn only_expired_tokens_are_removed() {
    let mut image = fixture();
    for (now_ms, is_kept) in [(2000, true), (2001, false)] {
        run(&mut image, &TokenCommand::RemoveExpired { now_ms }).unwrap();
        assert_eq!(stored(&image).is_some(), is_kept);
    }
}

#[test]
fn tokens_are_limited_in_total_and_per_requester() {
    let mut image = fixture();
    let largest = Token {
        renewers: vec!["r".repeat(PRINCIPALS_BYTES_MAX / RENEWERS_MAX); RENEWERS_MAX],
        requester: "User:0".to_owned(),
        ..stored(&image).unwrap().clone()
    };
    for (count, name) in [
        (RENEWERS_MAX + 1, "r"),
        (2, &"r".repeat(PRINCIPALS_BYTES_MAX / 2)),
        (1, "\x01"),
    ] {
        let command = TokenCommand::Create(Token {
            id: "large".to_owned(),
            renewers: vec![name.to_owned(); count],
            ..largest.clone()
        });
        assert_eq!(run(&mut image, &command), Err(TokenError::TooLarge));
    }
    let free_bytes = TOKENS_BYTES_MAX - image.security().tokens.memory_bytes();
    let mut fill = |requester: usize| {
        for count in 0.. {
            let command = TokenCommand::Create(Token {
                id: format!("{requester}-{count}"),
                requester: format!("User:{requester}"),
                ..largest.clone()
            });
            if run(&mut image, &command) == Err(TokenError::TooMany) {
                return count;
            }
            assert!(decide(&image, &command).unwrap().0.is_empty(), "a retry");
        }
        unreachable!()
    };
    let counts: Vec<usize> = (0..6).map(&mut fill).collect();
    let bytes = largest.memory_bytes();
    assert_eq!(counts[..4], [REQUESTER_BYTES_MAX / bytes; 4]);
    assert_eq!(counts.iter().sum::<usize>(), free_bytes / bytes);
}
