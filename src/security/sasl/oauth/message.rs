//! The messages of OAUTHBEARER.

use crate::sasl::scram::{split_extension, split_gs2_header};
use crate::sasl::{Login, LoginError};
use ringmain_base::text::printable;

/// Ends each field. Alone, it is the client's reply to an error challenge.
pub(crate) const SEPARATOR: char = '\x01';

/// The client's first message. Its extensions are checked and ignored, as by Kafka's validator.
pub(crate) struct InitialResponse<'a> {
    authorization_id: Option<String>,
    pub token: &'a str,
}

impl<'a> InitialResponse<'a> {
    pub fn parse(message: &'a str) -> Result<Self, &'static str> {
        const MALFORMED: &str = "the first OAUTHBEARER message is malformed";
        let (authorization_id, rest) = split_gs2_header(message).ok_or(MALFORMED)?;
        let fields = rest
            .strip_prefix(SEPARATOR)
            .and_then(|it| it.strip_suffix("\x01\x01"));
        let mut auth = None;
        for field in fields.ok_or(MALFORMED)?.split(SEPARATOR) {
            let (name, value) = split_field(field).ok_or(MALFORMED)?;
            if name == "auth" && auth.replace(value).is_some() {
                return Err(MALFORMED);
            }
        }
        match auth.and_then(|it| it.split_once(' ')) {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Ok(Self {
                authorization_id,
                token: token.trim_start_matches(' '),
            }),
            _ => Err("the first OAUTHBEARER message has no bearer token"),
        }
    }

    /// A client may only ask to act as the subject of its token.
    pub fn authorize(&self, login: Login) -> Result<Login, LoginError> {
        let subject = login.principal.strip_prefix("User:").unwrap_or_default();
        match &self.authorization_id {
            Some(id) if id != subject => Err(LoginError {
                message: printable(&format!(
                    "Authentication failed: Client requested an authorization id ({id}) that is different from the token's principal name ({subject})"
                )),
                ..LoginError::other_authorization_id().with_user(Some(subject))
            }),
            _ => Ok(login),
        }
    }
}

pub(super) fn split_field(field: &str) -> Option<(&str, &str)> {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() || b" \t\r\n".contains(&byte);
    split_extension(field).filter(|(_, value)| value.bytes().all(is_allowed))
}

/// The error's message is also the error challenge.
pub(crate) fn invalid_token(reason: String) -> LoginError {
    LoginError {
        message: r#"{"status":"invalid_token"}"#.to_owned(),
        reason,
        user: None,
    }
}
