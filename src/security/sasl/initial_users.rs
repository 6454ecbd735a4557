//! The setting that gives a new cluster its first SCRAM users. Errors never quote it, since it holds passwords.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::credential::{ITERATIONS, ScramCredential, ScramMechanism, UserCredential};
use super::scram::{MAX_SALT_BYTES, SALT_BYTES};
use super::{MAX_NAME_BYTES, Mechanism};
use crate::SecurityError;

const FIELDS: [&str; 5] = ["name", "password", "iterations", "salt", "saltedpassword"];
const SYNTAX: &str = "write it as SCRAM-SHA-256=[name=NAME,password=PASSWORD], quote values that contain `,` or `]`, and separate entries with `;`";

type Fields<'a> = BTreeMap<&'a str, &'a str>;

/// Reads `ringmain.scram.initial.users`, whose entries are written as for `kafka-storage format --add-scram`.
pub(crate) fn parse_initial_users(text: &str) -> Result<Vec<UserCredential>, SecurityError> {
    let mut users: Vec<UserCredential> = Vec::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let number = users.len() + 1;
        let refuse = |problem: &str| {
            SecurityError(format!(
                "ringmain.scram.initial.users: entry {number}: {problem}"
            ))
        };
        let (mechanism, fields, after) = split_entry(rest).ok_or_else(|| refuse(SYNTAX))?;
        let user = credential(mechanism, &fields).map_err(|it| refuse(&it))?;
        if users.iter().any(|it| it.0 == user.0 && it.1 == user.1) {
            return Err(refuse(
                "an earlier entry has the same name and mechanism; remove one",
            ));
        }
        users.push(user);
        rest = after.trim_start();
    }
    Ok(users)
}

/// The first entry's mechanism and fields, and the text after it.
fn split_entry(text: &str) -> Option<(&str, Fields<'_>, &str)> {
    let (mechanism, rest) = text.split_once('=')?;
    let mut rest = rest.trim_start().strip_prefix('[')?;
    let mut fields = Fields::new();
    loop {
        let (name, after) = rest.split_once('=')?;
        let (value, after) = split_value(after.trim_start())?;
        if fields.insert(name.trim(), value).is_some() {
            return None;
        }
        let after = after.trim_start();
        if let Some(more) = after.strip_prefix(',') {
            rest = more;
            continue;
        }
        let after = after.strip_prefix(']')?.trim_start();
        let after = after.strip_prefix(';').or(after.is_empty().then_some(""))?;
        return Some((mechanism.trim(), fields, after));
    }
}

/// Quotes have no escapes, as in Kafka.
fn split_value(text: &str) -> Option<(&str, &str)> {
    if let Some(quoted) = text.strip_prefix('"') {
        return quoted.split_once('"');
    }
    let (value, after) = text.split_at(text.find([',', ']'])?);
    Some((value.trim_end(), after))
}

fn credential(mechanism: &str, fields: &Fields) -> Result<UserCredential, String> {
    let Some(Mechanism::Scram(mechanism)) = Mechanism::from_name(mechanism) else {
        return Err("the mechanism must be SCRAM-SHA-256 or SCRAM-SHA-512".into());
    };
    if !fields.keys().all(|it| FIELDS.contains(it)) {
        return Err(format!("a field is unknown; use {}", FIELDS.join(", ")));
    }
    let name = fields
        .get("name")
        .filter(|it| (1..=MAX_NAME_BYTES).contains(&it.len()));
    let name = name.ok_or_else(|| format!("give a name of 1 to {MAX_NAME_BYTES} bytes"))?;
    let (least, most) = ITERATIONS.into_inner();
    let iterations = fields
        .get("iterations")
        .map_or(Some(least), |it| it.parse().ok());
    let iterations = iterations.filter(|it| ITERATIONS.contains(it));
    let iterations =
        iterations.ok_or_else(|| format!("iterations must be between {least} and {most}"))?;
    let salt = match fields.get("salt") {
        Some(salt) => STANDARD.decode(salt).ok(),
        None => Some(rand::random::<[u8; SALT_BYTES]>().to_vec()),
    };
    let salt = salt.filter(|it| (1..=MAX_SALT_BYTES).contains(&it.len()));
    let salt = salt.ok_or_else(|| format!("salt must be 1 to {MAX_SALT_BYTES} bytes in Base64"))?;
    let salted = salted_password(mechanism, fields, &salt, iterations)?;
    let credential = ScramCredential::from_salted_password(mechanism, &salted, salt, iterations);
    Ok(((*name).to_owned(), mechanism, credential))
}

fn salted_password(
    mechanism: ScramMechanism,
    fields: &Fields,
    salt: &[u8],
    iterations: u32,
) -> Result<Vec<u8>, String> {
    match (fields.get("password"), fields.get("saltedpassword")) {
        (Some(password), None) if !password.is_empty() => {
            Ok(mechanism.salt_password(password, salt, iterations))
        }
        (None, Some(salted)) if fields.contains_key("salt") => {
            let length = mechanism.key_bytes();
            let salted = STANDARD.decode(salted).ok().filter(|it| it.len() == length);
            salted.ok_or_else(|| format!("saltedpassword must be {length} bytes in Base64"))
        }
        _ => Err("give either a password that is not empty, or saltedpassword and salt".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_become_credentials() {
        let salted = ScramMechanism::Sha512.salt_password("other", b"salt", 4097);
        let text = format!(
            r#"SCRAM-SHA-256=[name=admin, password="a,b];c="] ;
               SCRAM-SHA-512=[name="admin",iterations=4097,salt=c2FsdA==,saltedpassword="{}"];"#,
            STANDARD.encode(salted)
        );
        let users = parse_initial_users(&text).unwrap();
        assert_eq!(users.len(), 2);
        let expected = [
            (ScramMechanism::Sha256, "a,b];c=", 4096),
            (ScramMechanism::Sha512, "other", 4097),
        ];
        for (user, (mechanism, password, iterations)) in users.into_iter().zip(expected) {
            let salt = user.2.salt.clone();
            let salted = mechanism.salt_password(password, &salt, iterations);
            let credential =
                ScramCredential::from_salted_password(mechanism, &salted, salt, iterations);
            assert_eq!(user, ("admin".to_owned(), mechanism, credential));
        }
        assert_eq!(parse_initial_users(" "), Ok(Vec::new()));
    }

    #[test]
    fn errors_say_what_is_wrong_without_quoting() {
        let table = [
            ("[name=a,password=hunter2", "write it as"),
            ("[name=a,password=hunter2]x", "write it as"),
            ("[name=a,name=b,password=hunter2]", "write it as"),
            ("[name=a,password=x,hunter2=y]", "unknown"),
            ("[password=hunter2]", "give a name"),
            ("[name=a,password=]", "give either"),
            ("[name=a,saltedpassword=hunter2]", "give either"),
            ("[name=a,salt=c2FsdA==,saltedpassword=hunter22]", "32 bytes"),
            ("[name=a,password=hunter2,salt=!]", "salt must"),
            ("[name=a,password=hunter2,iterations=4095]", "between"),
            (
                "[name=a,password=x];hunter2=[name=a]",
                "entry 2: the mechanism",
            ),
            (
                "[name=a,password=x];SCRAM-SHA-256=[name=a,password=y]",
                "same name",
            ),
        ];
        for (text, expected) in table {
            let error = parse_initial_users(&format!("SCRAM-SHA-256={text}"))
                .unwrap_err()
                .0;
            assert!(
                error.contains(expected) && !error.contains("hunter"),
                "{error}"
            );
        }
    }
}
