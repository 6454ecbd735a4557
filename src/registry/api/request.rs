//! A request's path, parameters and body.

use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::RegistryError;
use ringmain_base::text::shortened;

/// Fits the largest schema with its escapes.
pub const BODY_BYTES_MAX: usize = 2 << 20;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Request {
    pub method: String,
    /// The path and the query, as they were sent.
    pub target: String,
    pub body: String,
    /// Confluent's earlier Java clients fail on unknown fields in a response.
    pub is_from_old_client: bool,
}

impl Request {
    pub fn new(method: &str, target: &str, body: &str) -> Self {
        Self {
            method: method.to_owned(),
            target: target.to_owned(),
            body: body.to_owned(),
            is_from_old_client: false,
        }
    }

    /// Whether it asks for the schema of an id or a GUID, which never changes.
    pub fn is_read_by_id(&self) -> bool {
        let Ok((_, segments, params)) = self.parts() else {
            return false;
        };
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        self.method == "GET"
            && !params.flag("fetchMaxId")
            && matches!(
                segments[..],
                ["schemas", "ids" | "guids", _] | ["schemas", "ids", _, "schema"]
            )
    }

    /// Returns the path's segments, unescaped and without a context prefix.
    pub fn segments(&self) -> Result<Vec<String>, RegistryError> {
        Ok(self.parts()?.1)
    }

    pub(crate) fn is_idempotent(&self) -> bool {
        self.method != "DELETE" && !self.body.contains("\"version\"")
    }

    /// The context of a prefix `/contexts/NAME`, the path's other segments, and the query.
    pub(super) fn parts(&self) -> Result<(Option<String>, Vec<String>, Params), RegistryError> {
        let (path, query) = self.target.split_once('?').unwrap_or((&self.target, ""));
        let mut segments = Vec::new();
        for segment in path.split('/').filter(|it| !it.is_empty()) {
            let decoded = percent_decode_str(segment).decode_utf8();
            let decoded =
                decoded.map_err(|_| RegistryError::bad_request("The path must be UTF-8"))?;
            segments.push(decoded.into_owned());
        }
        let has_prefix = segments.first().is_some_and(|it| it == "contexts")
            && segments.len() > 1 + usize::from(self.method == "DELETE");
        let context = match has_prefix {
            true => Some(context_name(
                &segments.drain(..2).next_back().unwrap_or_default(),
            )?),
            false => None,
        };
        let params = form_urlencoded::parse(query.as_bytes()).into_owned();
        Ok((context, segments, Params(params.collect())))
    }

    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, RegistryError> {
        // serde would also accept an array for a struct.
        if !self.body.trim_start().starts_with('{') {
            let code = if self.body.trim().is_empty() {
                422
            } else {
                400
            };
            return Err(RegistryError::new(code, "The body must be a JSON object"));
        }
        serde_json::from_str(&self.body)
            .map_err(|error| RegistryError::bad_request(format!("The body is not valid: {error}")))
    }
}

/// `name`, `.name` and `:.name:` are one context.
pub(super) fn context_name(text: &str) -> Result<String, RegistryError> {
    let name = text.strip_prefix(':').unwrap_or(text);
    let name = name.strip_suffix(':').unwrap_or(name);
    match name.contains(':') {
        true => Err(RegistryError::bad_request(
            "A context's name cannot contain a colon",
        )),
        false => Ok(format!(".{}", name.strip_prefix('.').unwrap_or(name))),
    }
}

/// `None` for the latest.
pub(super) fn version_number(text: &str) -> Result<Option<i32>, RegistryError> {
    match text.trim().parse() {
        Ok(number @ 1..) => Ok(Some(number)),
        Ok(-1) => Ok(None),
        _ if text.trim().eq_ignore_ascii_case("latest") => Ok(None),
        _ => Err(RegistryError::new(
            42202,
            format!(
                "The specified version '{}' is not a valid version id. Give a number from 1 to 2147483647, or \"latest\"",
                shortened(text)
            ),
        )),
    }
}

pub(super) struct Params(Vec<(String, String)>);

impl Params {
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0
            .iter()
            .filter(move |it| it.0 == name)
            .map(|it| &*it.1)
    }

    pub fn text<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.all(name).next()
    }

    /// Python's client sends `True`.
    pub fn flag(&self, name: &str) -> bool {
        self.text(name)
            .is_some_and(|it| it.eq_ignore_ascii_case("true"))
    }

    /// The part of a list that `offset` and `limit` ask for.
    pub fn page<T>(&self, mut items: Vec<T>, limit_max: usize) -> Result<Vec<T>, RegistryError> {
        let number = |name| match self.text(name).map(str::parse::<i64>) {
            Some(Err(_)) => Err(RegistryError::bad_request(format!(
                "`{name}` must be a number"
            ))),
            number => Ok(number.and_then(|it| usize::try_from(it.ok()?).ok())),
        };
        let limit = number("limit")?.filter(|it| *it > 0).unwrap_or(limit_max);
        items.drain(..number("offset")?.unwrap_or(0).min(items.len()));
        items.truncate(limit.min(limit_max));
        Ok(items)
    }
}
