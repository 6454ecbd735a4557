//! Where a client gets its token: a file, or the client credentials grant (RFC 6749, 4.4).

use std::fmt::Write;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::endpoint::{Endpoint, FetchError, HttpEndpoint, Retries, read_file};
use super::message::{SEPARATOR, split_field};
use crate::sasl::{MAX_TOKEN_BYTES, Mechanism, jaas};
use crate::{FetchFailure, SecurityError};
use ringmain_config::security::SecuritySettings;

const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";

/// The part of its lifetime after which a token is replaced: Kafka's default.
const REFRESH_FACTOR: f64 = 0.8;

/// The lifetime of a token whose issuer states none.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(60);

/// The minimum time between requests after a rejected token or a failed refresh.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct TokenSource {
    setting: String,
    origin: Origin,
    /// Each is followed by the separator.
    extensions: String,
}

enum Origin {
    /// The file is read at each log-in, since another program replaces it.
    File(PathBuf),
    Grant(Box<Grant>),
}

impl TokenSource {
    pub fn load(settings: &SecuritySettings) -> Result<Self, SecurityError> {
        let setting = settings.name_of(URL);
        let entry = jaas::Entry::load_for(settings, Mechanism::OAuthBearer)?;
        let origin = match Endpoint::load(settings, URL, &entry)? {
            Some(Endpoint::File(path)) => Origin::File(path),
            Some(Endpoint::Http(endpoint)) => {
                Origin::Grant(Box::new(Grant::load(settings, &entry, endpoint)?))
            }
            None => {
                return Err(SecurityError(format!(
                    "OAUTHBEARER does not make unsecured tokens; set {setting} to the issuer's token endpoint, or to a file: URL of a token"
                )));
            }
        };
        let mut extensions = String::new();
        for (name, value) in entry.options_under("extension_") {
            let field = format!("{name}={value}");
            if name == "auth" || split_field(&field) != Some((name, value)) {
                return Err(SecurityError(format!(
                    "{}: in extension_NAME=\"VALUE\", NAME must be letters other than `auth`, and VALUE printable ASCII",
                    settings.name_of(jaas::KEY)
                )));
            }
            extensions.push_str(&field);
            extensions.push(SEPARATOR);
        }
        Ok(Self {
            setting,
            origin,
            extensions,
        })
    }

    pub fn initial_response(&self) -> Result<String, SecurityError> {
        let (token, extensions) = (self.token()?, &self.extensions);
        Ok(format!(
            "n,,{SEPARATOR}auth=Bearer {token}{SEPARATOR}{extensions}{SEPARATOR}"
        ))
    }

    pub fn token(&self) -> Result<String, SecurityError> {
        let token = match &self.origin {
            Origin::File(path) => {
                read_file(path).and_then(|it| bearer_token(str::from_utf8(&it).ok()))
            }
            Origin::Grant(grant) => grant.token(&grant.retries),
        };
        token.map_err(|error| {
            SecurityError(format!(
                "{}: {}; check the URL and the client's credentials",
                self.setting, error.problem
            ))
        })
    }

    /// Blocks to get a token, unless one is cached. Only an outage is an error here; a log-in reports other failures.
    pub fn reach_issuer(&self) -> Result<(), FetchFailure> {
        let Origin::Grant(grant) = &self.origin else {
            return Ok(());
        };
        match grant.token(&Retries::NONE) {
            Err(error) if error.is_transient => Err(FetchFailure::Outage(format!(
                "{}: {}",
                self.setting, error.problem
            ))),
            _ => Ok(()),
        }
    }

    /// Makes a later log-in fetch a new token: the issuer may have withdrawn this one's key. Never blocks.
    pub fn note_refusal(&self) {
        if let Origin::Grant(grant) = &self.origin {
            grant.was_refused.store(true, Ordering::Relaxed);
        }
    }
}

struct Grant {
    endpoint: HttpEndpoint,
    authorization: String,
    form: String,
    retries: Retries,
    /// Stays locked during a request, so that concurrent log-ins share it.
    cached: Mutex<Option<Token>>,
    was_refused: AtomicBool,
}

struct Token {
    text: String,
    requested_at: Instant,
    refresh_at: Instant,
    expires_at: Instant,
}

impl Grant {
    fn load(
        settings: &SecuritySettings,
        entry: &jaas::Entry,
        endpoint: HttpEndpoint,
    ) -> Result<Self, SecurityError> {
        let find = |key, option| {
            settings
                .get(key)
                .or_else(|| entry.option(option))
                .map(str::trim)
        };
        let (Some(id), Some(secret)) = (
            find(CLIENT_ID, "clientId"),
            find(CLIENT_SECRET, "clientSecret"),
        ) else {
            return Err(SecurityError(format!(
                "the token endpoint needs a client id and secret; set {} and {}, or clientId and clientSecret in {}",
                settings.name_of(CLIENT_ID),
                settings.name_of(CLIENT_SECRET),
                settings.name_of(jaas::KEY)
            )));
        };
        let credentials = match settings.get("sasl.oauthbearer.header.urlencode") {
            Some(it) if it.eq_ignore_ascii_case("true") => {
                format!("{}:{}", form_encode(id), form_encode(secret))
            }
            _ => format!("{id}:{secret}"),
        };
        let scope = find("sasl.oauthbearer.scope", "scope");
        let scope = scope
            .map(|it| format!("&scope={}", form_encode(it)))
            .unwrap_or_default();
        Ok(Self {
            endpoint,
            authorization: format!("Basic {}", STANDARD.encode(credentials)),
            form: format!("grant_type=client_credentials{scope}"),
            retries: Retries::load(settings, "sasl.login")?,
            cached: Mutex::default(),
            was_refused: AtomicBool::new(false),
        })
    }

    fn token(&self, retries: &Retries) -> Result<String, FetchError> {
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        let was_refused = self.was_refused.swap(false, Ordering::Relaxed);
        let now = Instant::now();
        let Some(token) = cached.as_mut().filter(|it| now < it.expires_at) else {
            return Ok(cached.insert(retries.run(|| self.request())?).text.clone());
        };
        if was_refused {
            token.refresh_at = token.refresh_at.min(token.requested_at + RETRY_INTERVAL);
        }
        if now >= token.refresh_at {
            match self.request() {
                Ok(new) => *token = new,
                Err(error) if Instant::now() >= token.expires_at => return Err(error),
                Err(error) => {
                    ringmain_base::log::warn!(
                        "{URL}: {}; the previous token stays in use until it expires",
                        error.problem
                    );
                    token.requested_at = Instant::now();
                    token.refresh_at = token.requested_at + RETRY_INTERVAL;
                }
            }
        }
        Ok(token.text.clone())
    }

    fn request(&self) -> Result<Token, FetchError> {
        let requested_at = Instant::now();
        let response = self.endpoint.post_form(&self.authorization, &self.form)?;
        let response: Value = serde_json::from_slice(&response).unwrap_or_default();
        let text = bearer_token(response["access_token"].as_str())?;
        let lifetime = lifetime(&response["expires_in"], &text);
        Ok(Token {
            text,
            requested_at,
            refresh_at: requested_at + lifetime.mul_f64(REFRESH_FACTOR),
            expires_at: requested_at + lifetime,
        })
    }
}

/// The shorter of what the response and the token itself state.
fn lifetime(expires_in: &Value, token: &str) -> Duration {
    // Some issuers send the number as a string.
    let stated = expires_in
        .as_u64()
        .or_else(|| expires_in.as_str()?.parse().ok());
    let claims =
        jsonwebtoken::dangerous::insecure_decode_claims::<Value>(token).unwrap_or_default();
    let claimed = claims["exp"]
        .as_u64()
        .map(|it| it.saturating_sub(jsonwebtoken::get_current_timestamp()));
    let seconds = stated.into_iter().chain(claimed).min();
    seconds.map_or(DEFAULT_LIFETIME, |it| {
        Duration::from_secs(it.min(u32::MAX.into()))
    })
}

/// Allows only the characters of RFC 6750, so that a token cannot add fields to a message or header.
fn bearer_token(text: Option<&str>) -> Result<String, FetchError> {
    let text = text.unwrap_or_default().trim();
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte);
    if (1..=MAX_TOKEN_BYTES).contains(&text.len()) && text.bytes().all(is_allowed) {
        return Ok(text.to_owned());
    }
    Err(FetchError::permanent(format!(
        "it gave no bearer token of at most {MAX_TOKEN_BYTES} bytes"
    )))
}

fn form_encode(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._*".contains(&byte) {
            encoded.push(byte.into());
        } else {
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}
