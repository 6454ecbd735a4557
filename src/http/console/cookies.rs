//! Browser log-ins. They live in one node's memory, which holds neither passwords nor cookie values.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};

use axum::http::{HeaderMap, header};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};

use super::Console;
use ringmain_base::TimestampMs;
use ringmain_base::sync::lock;
use ringmain_security::listener::ListenerSecurity;
use ringmain_security::sasl::credential::ScramCredential;
use ringmain_security::sasl::{Login, SaslServer};

const LIFETIME_SECONDS: i64 = 8 * 3600;
const LOGINS_MAX: usize = 1024;
/// Keeps one user from evicting the log-ins of others.
const LOGINS_PER_PRINCIPAL_MAX: usize = 16;

/// The credentials that a log-in was checked against. The log-in ends when any of them changes.
pub(super) struct Basis {
    /// Holds the PLAIN users and the token validation rules.
    server: Weak<SaslServer>,
    /// `None` for a token.
    scram: Option<(String, [Option<ScramCredential>; 2])>,
}

struct Entry {
    /// The digest of the cookie's value, so that comparison timing reveals nothing about the value.
    digest: Vec<u8>,
    principal: Arc<str>,
    expires_at_ms: i64,
    basis: Arc<Basis>,
}

/// The oldest first.
#[derive(Default)]
pub(super) struct Logins(Mutex<VecDeque<Entry>>);

impl Logins {
    /// Returns the cookie's value.
    fn add(&self, login: &Login, basis: Basis, now: TimestampMs) -> String {
        let value = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
        let mut entries = lock(&self.0);
        entries.retain(|it| now.0 < it.expires_at_ms);
        let is_same = |it: &Entry| *it.principal == *login.principal;
        if entries.iter().filter(|it| is_same(it)).count() >= LOGINS_PER_PRINCIPAL_MAX
            && let Some(oldest) = entries.iter().position(is_same)
        {
            entries.remove(oldest);
        }
        if entries.len() >= LOGINS_MAX {
            entries.pop_front();
        }
        let token_end = login.expires_at_ms.unwrap_or(i64::MAX);
        entries.push_back(Entry {
            digest: digest_of(&value),
            principal: login.principal.as_str().into(),
            expires_at_ms: token_end.min(now.0 + LIFETIME_SECONDS * 1000),
            basis: Arc::new(basis),
        });
        value
    }

    fn find(&self, value: &str, now: TimestampMs) -> Option<(Arc<str>, Arc<Basis>)> {
        let (digest, entries) = (digest_of(value), lock(&self.0));
        let entry = entries
            .iter()
            .find(|it| it.digest == digest && now.0 < it.expires_at_ms)?;
        Some((Arc::clone(&entry.principal), Arc::clone(&entry.basis)))
    }

    fn remove(&self, value: &str) {
        let digest = digest_of(value);
        lock(&self.0).retain(|it| it.digest != digest);
    }
}

fn digest_of(value: &str) -> Vec<u8> {
    digest(&SHA256, value.as_bytes()).as_ref().to_vec()
}

impl Console {
    /// Call this before checking the credentials, so that a concurrent change of them ends the log-in.
    pub(super) fn basis(&self, listener: &ListenerSecurity, user: Option<&str>) -> Basis {
        let server = listener.current().sasl.as_ref().map(Arc::downgrade);
        Basis {
            server: server.unwrap_or_default(),
            scram: user.map(|it| (it.to_owned(), self.security.scram_credentials(it))),
        }
    }

    /// Returns the value for `Set-Cookie`.
    pub(super) fn remember(&self, login: &Login, basis: Basis) -> String {
        let value = self.logins.add(login, basis, TimestampMs::now());
        self.cookie(&value, LIFETIME_SECONDS)
    }

    /// Ends the request's log-in. Returns the value for `Set-Cookie`.
    pub(super) fn forget(&self, headers: &HeaderMap) -> String {
        if let Some(value) = self.cookie_value(headers) {
            self.logins.remove(value);
        }
        self.cookie("", 0)
    }

    /// The principal of the request's cookie.
    pub(super) fn logged_in(
        &self,
        headers: &HeaderMap,
        listener: &ListenerSecurity,
    ) -> Option<Arc<str>> {
        let value = self.cookie_value(headers)?;
        let (principal, then) = self.logins.find(value, TimestampMs::now())?;
        let now = self.basis(listener, then.scram.as_ref().map(|it| it.0.as_str()));
        (now.server.ptr_eq(&then.server) && now.scram == then.scram).then_some(principal)
    }

    /// Cookies ignore ports, so nodes on one host need names of their own.
    fn cookie_name(&self) -> String {
        let cluster = crc32c::crc32c(self.state.image().cluster_id().as_bytes());
        format!("ringmain_{cluster:08x}_{}", self.nodes.own_id())
    }

    fn cookie_value<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        let name = self.cookie_name();
        // Other programs on the host may have set cookies that are not ASCII.
        let lines = headers.get_all(header::COOKIE).into_iter();
        lines
            .flat_map(|line| line.as_bytes().split(|byte| *byte == b';'))
            .filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='))
            .find_map(|(key, value)| (key == name).then_some(value))
    }

    fn cookie(&self, value: &str, seconds: i64) -> String {
        let admin = self.security.admin();
        let secure = match admin.is_some_and(|it| it.protocol().has_tls()) {
            true => "; Secure",
            false => "",
        };
        let name = self.cookie_name();
        format!("{name}={value}; Path=/v1; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(logins: &Logins, user: &str, expires_at_ms: Option<i64>) -> String {
        let login = Login {
            principal: user.to_owned(),
            expires_at_ms,
            delegation_token: None,
        };
        let basis = Basis {
            server: Weak::new(),
            scram: None,
        };
        logins.add(&login, basis, TimestampMs(0))
    }

    #[test]
    fn a_login_ends_with_its_lifetime_or_its_token() {
        let logins = Logins::default();
        let lifetime_ms = LIFETIME_SECONDS * 1000;
        for (token_end, end) in [
            (None, lifetime_ms),
            (Some(5), 5),
            (Some(i64::MAX), lifetime_ms),
        ] {
            let value = add(&logins, "a", token_end);
            assert!(logins.find(&value, TimestampMs(end - 1)).is_some());
            assert!(logins.find(&value, TimestampMs(end)).is_none());
        }
    }

    #[test]
    fn logins_are_bounded_and_a_user_pushes_out_only_its_own() {
        let logins = Logins::default();
        let (other, first) = (add(&logins, "a", None), add(&logins, "b", None));
        for _ in 0..LOGINS_MAX {
            add(&logins, "b", None);
        }
        assert!(logins.find(&other, TimestampMs(0)).is_some());
        assert!(logins.find(&first, TimestampMs(0)).is_none());
        for user in 0..LOGINS_MAX {
            add(&logins, &user.to_string(), None);
        }
        assert_eq!(lock(&logins.0).len(), LOGINS_MAX);
    }
}
