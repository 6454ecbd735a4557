//! Finds what a `$ref` points to, in a schema and its imports.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::ptr;

use super::Budget;
use super::scopes::{RECURSIVE_ANCHOR, Scope, Scopes};
use super::text::Brief;
use crate::SchemaError;
use crate::json::Json;
use crate::limits::TOTAL_BYTES_MAX;

#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(super) enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
}

impl Draft {
    fn of_uri(uri: &str) -> Option<Self> {
        Some(match standard_path(uri)?.trim_end_matches('#') {
            "schema" | "draft-04/schema" => Self::V4,
            "draft-06/schema" => Self::V6,
            "draft-07/schema" => Self::V7,
            "draft/2019-09/schema" => Self::V2019,
            "draft/2020-12/schema" => Self::V2020,
            _ => return None,
        })
    }

    fn of_document(json: &Json) -> Option<Self> {
        Self::of_uri(json.get("$schema")?.as_str()?)
    }

    /// From 2019-09 on, `$ref` has siblings, and Confluent loads a schema by other rules.
    pub fn is_modern(self) -> bool {
        self >= Self::V2019
    }

    pub fn id_keyword(self) -> &'static str {
        if self == Self::V4 { "id" } else { "$id" }
    }
}

/// A value with what is needed to read it as a schema.
#[derive(Clone, Copy)]
pub(super) struct Location<'a> {
    pub json: &'a Json,
    pub draft: Draft,
    pub is_imported: bool,
    /// An index into [`References::resources`].
    resource: usize,
    scope: Scope,
}

/// Two locations with the same identity are the same schema.
pub(super) type Identity = (*const Json, Scope);

impl<'a> Location<'a> {
    pub fn identity(self) -> Identity {
        (self.json, self.scope)
    }

    pub fn at(self, json: &'a Json) -> Self {
        Self { json, ..self }
    }

    pub fn get(self, keyword: &str) -> Option<Self> {
        self.json.get(keyword).map(|it| self.at(it))
    }
}

pub(super) enum Target<'a> {
    Schema(Location<'a>),
    MetaSchema,
    Missing,
}

/// Values are keyed by their address, since hashing one takes as long as reading it.
pub(super) struct References<'a> {
    /// Each document and each subschema with an `$id`, with its URI. The first is the schema itself.
    resources: Vec<(String, Location<'a>)>,
    by_uri: HashMap<String, usize>,
    by_address: HashMap<*const Json, usize>,
    /// Imports by their names as written, for when a base URI leads elsewhere.
    by_name: HashMap<String, usize>,
    anchors: HashMap<(usize, &'a str), Location<'a>>,
    dynamic_anchors: HashMap<(usize, &'a str), Location<'a>>,
    scopes: Scopes<'a>,
    /// An index of the members of each object that a pointer has passed through.
    members: HashMap<*const Json, HashMap<&'a str, &'a Json>>,
    /// In bytes. A long base URI is copied for each relative one.
    pub budget: Budget,
}

impl<'a> References<'a> {
    pub fn new(root: &'a Json, imports: &'a [(&str, Json)]) -> Result<Self, SchemaError> {
        let mut this = Self {
            resources: Vec::new(),
            by_uri: HashMap::new(),
            by_address: HashMap::new(),
            by_name: HashMap::new(),
            anchors: HashMap::new(),
            dynamic_anchors: HashMap::new(),
            scopes: Scopes::new(),
            members: HashMap::new(),
            budget: Budget {
                left: 4 * TOTAL_BYTES_MAX,
                problem: "the schema's URIs, constants and dynamic references are too large once they are resolved; simplify them",
            },
        };
        let draft = Draft::of_document(root).unwrap_or(Draft::V7);
        let root = Location {
            json: root,
            draft,
            is_imported: false,
            resource: 0,
            scope: Scope::default(),
        };
        this.add_resource(String::new(), root);
        this.scan(root)?;
        let root = this.root();
        // All names come first, so that one import's `$id` cannot hide another import.
        let mut documents = Vec::new();
        for (name, json) in imports {
            let name = name.trim_end_matches('#');
            let location = Location {
                json,
                draft: Draft::of_document(json).unwrap_or(draft),
                is_imported: true,
                resource: 0,
                scope: Scope::default(),
            };
            let uri = this.absolute(root, name)?;
            let location = this.add_resource(uri, location);
            this.by_name.insert(join("", name), location.resource);
            documents.push(location);
        }
        documents.into_iter().try_for_each(|it| this.scan(it))?;
        Ok(this)
    }

    pub fn root(&self) -> Location<'a> {
        self.enter(self.resources[0].1)
    }

    /// Applies the `$id` of the schema at `location`.
    fn enter(&self, location: Location<'a>) -> Location<'a> {
        let resource = self.by_address.get(&ptr::from_ref(location.json));
        resource.map_or(location, |it| self.resources[*it].1)
    }

    /// Goes from `outer` to the schema at `location`, whose resource joins the dynamic scope.
    pub fn descend(
        &mut self,
        outer: Location<'a>,
        location: Location<'a>,
    ) -> Result<Location<'a>, SchemaError> {
        let location = self.enter(location);
        let scope = self
            .scopes
            .enter(outer.scope, location.resource, &mut self.budget)?;
        Ok(Location { scope, ..location })
    }

    /// Charges for loading `location`, if that can happen in several scopes.
    pub fn charge_copy(&mut self, location: Location<'a>) -> Result<(), SchemaError> {
        match location.scope == Scope::default() {
            true => Ok(()),
            false => self.budget.take(64 + 4 * location.json.to_string().len()),
        }
    }

    /// `keyword` is `$ref`, `$dynamicRef` or `$recursiveRef`.
    pub fn resolve(
        &mut self,
        from: Location<'a>,
        keyword: &str,
        uri: &str,
    ) -> Result<Target<'a>, SchemaError> {
        let first = match self.resolve_static(from, uri)? {
            Target::Schema(location) => location,
            other => return Ok(other),
        };
        let anchor = match keyword {
            "$dynamicRef" => uri.split_once('#').map(|it| it.1),
            "$recursiveRef" => Some(RECURSIVE_ANCHOR),
            _ => None,
        };
        // The reference is dynamic only if it leads to such an anchor in the first place.
        let dynamic = anchor.and_then(|name| {
            let place_in = |resource| self.dynamic_anchors.get(&(resource, name)).copied();
            place_in(first.resource).filter(|it| ptr::eq(it.json, first.json))?;
            place_in(self.scopes.outermost(from.scope, name)?)
        });
        self.descend(from, dynamic.unwrap_or(first))
            .map(Target::Schema)
    }

    fn resolve_static(&mut self, from: Location<'a>, uri: &str) -> Result<Target<'a>, SchemaError> {
        let (document, fragment) = uri.split_once('#').unwrap_or((uri, ""));
        let resource = match document {
            "" => Some(from.resource),
            _ => {
                let absolute = self.absolute(from, document)?;
                let named = || self.by_name.get(&join("", document));
                self.by_uri.get(&absolute).or_else(named).copied()
            }
        };
        let Some(resource) = resource else {
            let is_vocabulary = standard_path(document).is_some_and(|it| {
                it.starts_with("draft/2019-09/meta/") || it.starts_with("draft/2020-12/meta/")
            });
            return Ok(match is_vocabulary || Draft::of_uri(document).is_some() {
                true => Target::MetaSchema,
                false => Target::Missing,
            });
        };
        let start = self.enter(self.resources[resource].1);
        // Generators often leave a `%` in a name unescaped.
        let found = self.fragment(start, &percent_decoded(fragment));
        let found = found.or_else(|| self.fragment(start, fragment));
        // A subschema's `$id` is often a mere label, above pointers that are meant for the whole document.
        let found = found.or_else(|| {
            let is_local = document.is_empty() && !from.is_imported;
            is_local.then(|| self.fragment(self.root(), fragment))?
        });
        Ok(found.map_or(Target::Missing, Target::Schema))
    }

    /// The JSON pointer of a value in the schema itself. It searches the whole schema.
    pub fn pointer_to(&self, value: &Json) -> String {
        let pointer = search(self.resources[0].1.json, value);
        format!("#{}", pointer.unwrap_or_default())
    }

    fn fragment(&mut self, start: Location<'a>, fragment: &str) -> Option<Location<'a>> {
        if fragment.is_empty() {
            return Some(start);
        }
        let found = fragment.strip_prefix('/').and_then(|pointer| {
            // Confluent lets `$defs` stand for `definitions`, but not the reverse.
            self.follow(start, pointer).or_else(|| {
                let name = pointer.strip_prefix("$defs/")?;
                self.follow(start, &format!("definitions/{name}"))
            })
        });
        found.or_else(|| self.anchors.get(&(start.resource, fragment)).copied())
    }

    fn follow(&mut self, mut location: Location<'a>, pointer: &str) -> Option<Location<'a>> {
        for token in pointer.split('/') {
            let next = match location.json {
                Json::Array(items) => items.get(token.parse::<usize>().ok()?)?,
                Json::Object(members) => {
                    let index = self.members.entry(location.json).or_insert_with(|| {
                        members.iter().map(|it| (it.0.as_str(), &it.1)).collect()
                    });
                    *index.get(token.replace("~1", "/").replace("~0", "~").as_str())?
                }
                _ => return None,
            };
            location = self.enter(location.at(next));
        }
        Some(location)
    }

    /// Collects ids and anchors. The parser has bounded the depth.
    fn scan(&mut self, mut location: Location<'a>) -> Result<(), SchemaError> {
        if let Json::Array(items) = location.json {
            return items.iter().try_for_each(|it| self.scan(location.at(it)));
        }
        if let Some(id) = (location.json.get(location.draft.id_keyword())).and_then(Json::as_str) {
            let (document, anchor) = id.split_once('#').unwrap_or((id, ""));
            if !document.is_empty() {
                let uri = self.absolute(location, document)?;
                location = self.add_resource(uri, location);
            }
            self.anchors
                .entry((location.resource, anchor))
                .or_insert(location);
        }
        for (keyword, value) in location.json.as_object().unwrap_or_default() {
            match (keyword.as_str(), value) {
                ("$anchor" | "$dynamicAnchor", Json::String(anchor)) => {
                    self.anchors
                        .entry((location.resource, anchor))
                        .or_insert(location);
                    if keyword == "$dynamicAnchor" {
                        self.add_dynamic_anchor(anchor, location);
                    }
                }
                ("$recursiveAnchor", Json::Bool(true))
                    if self.by_address.contains_key(&ptr::from_ref(location.json)) =>
                {
                    self.add_dynamic_anchor(RECURSIVE_ANCHOR, location);
                }
                ("const" | "default" | "enum" | "examples", _) => {}
                (
                    "$defs" | "definitions" | "dependencies" | "dependentSchemas"
                    | "patternProperties" | "properties",
                    Json::Object(schemas),
                ) => (schemas.iter()).try_for_each(|it| self.scan(location.at(&it.1)))?,
                _ => self.scan(location.at(value))?,
            }
        }
        Ok(())
    }

    fn add_dynamic_anchor(&mut self, name: &'a str, location: Location<'a>) {
        if let Entry::Vacant(it) = self.dynamic_anchors.entry((location.resource, name)) {
            it.insert(location);
            self.scopes.add_anchor(location.resource, name);
        }
    }

    fn add_resource(&mut self, uri: String, mut location: Location<'a>) -> Location<'a> {
        location.resource = self.resources.len();
        self.by_uri.entry(uri.clone()).or_insert(location.resource);
        self.by_address.insert(location.json, location.resource);
        self.resources.push((uri, location));
        location
    }

    fn absolute(&mut self, from: Location<'a>, uri: &str) -> Result<String, SchemaError> {
        let base = &self.resources[from.resource].0;
        self.budget.take(base.len() + uri.len())?;
        Ok(join(base, uri))
    }
}

fn standard_path(uri: &str) -> Option<&str> {
    let rest = uri.strip_prefix("http://");
    (rest.or(uri.strip_prefix("https://"))?).strip_prefix("json-schema.org/")
}

/// RFC 3986, section 5.2, for URIs without fragments. The base may be relative too.
fn join(base: &str, uri: &str) -> String {
    let (scheme, authority, path) = split_uri(uri);
    let (base_scheme, base_authority, base_path) = split_uri(base);
    let (scheme, authority, directory) = if !scheme.is_empty() {
        (scheme, authority, "")
    } else if !authority.is_empty() {
        (base_scheme, authority, "")
    } else if path.starts_with('/') {
        (base_scheme, base_authority, "")
    } else {
        let root = if base_authority.is_empty() { "" } else { "/" };
        let directory = base_path.rfind('/').map_or(root, |it| &base_path[..=it]);
        (base_scheme, base_authority, directory)
    };
    let path = [directory, path].concat();
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match (segment, segments.last()) {
            (".", _) | ("..", Some(&"")) => {}
            ("..", Some(last)) if *last != ".." => _ = segments.pop(),
            _ => segments.push(segment),
        }
    }
    [scheme, authority, &segments.join("/")].concat()
}

/// Such as `https:`, `//example.com` and `/a/b.json`.
fn split_uri(uri: &str) -> (&str, &str, &str) {
    let colon = uri
        .find([':', '/'])
        .filter(|it| uri[*it..].starts_with(':'));
    let (scheme, rest) = uri.split_at(colon.map_or(0, |it| it + 1));
    let host = rest.strip_prefix("//");
    let (authority, path) =
        rest.split_at(host.map_or(0, |it| 2 + it.find('/').unwrap_or(it.len())));
    (scheme, authority, path)
}

fn percent_decoded(text: &str) -> String {
    let mut pieces = text.split('%');
    let mut bytes = pieces.next().unwrap_or_default().as_bytes().to_vec();
    for piece in pieces {
        let byte = piece
            .get(..2)
            .and_then(|it| u8::from_str_radix(it, 16).ok());
        bytes.push(byte.unwrap_or(b'%'));
        bytes.extend_from_slice(&piece.as_bytes()[byte.map_or(0, |_| 2)..]);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn search(json: &Json, wanted: &Json) -> Option<String> {
    match json {
        _ if ptr::eq(json, wanted) => Some(String::new()),
        Json::Array(items) => (items.iter().enumerate())
            .find_map(|(index, it)| search(it, wanted).map(|rest| format!("/{index}{rest}"))),
        Json::Object(members) => members.iter().find_map(|(name, it)| {
            let rest = search(it, wanted)?;
            let token = name.replace('~', "~0").replace('/', "~1");
            Some(format!("/{}{rest}", Brief(&token)))
        }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uris_are_joined_to_their_base() {
        for (base, uri, expected) in [
            ("", "./a.json", "a.json"),
            ("", "../../a.json", "../../a.json"),
            ("x/y.json", "a.json", "x/a.json"),
            ("http://h", "a", "http://h/a"),
            ("http://h/x/y", "../../a", "http://h/a"),
            ("http://h/x/y", "/a", "http://h/a"),
            ("http://h/x/y", "//g/a", "http://g/a"),
            ("http://h/x/y", "urn:a:b", "urn:a:b"),
        ] {
            assert_eq!(join(base, uri), expected, "{base} {uri}");
        }
    }
}
