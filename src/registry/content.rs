//! The content that a schema id identifies.

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::contract::Contract;
use ringmain_schema::Format;

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reference {
    /// The name under which the schema's text refers to it.
    pub name: String,
    /// In the context of the referring subject, unless it names one.
    pub subject: String,
    /// In a request, -1 is the latest.
    pub version: i32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Content {
    pub format: Format,
    pub text: Box<str>,
    pub references: Box<[Reference]>,
    pub(crate) contract: Contract,
}

impl Content {
    /// Confluent's GUID: an MD5 that omits the format, so equal GUIDs do not prove equal contents.
    pub fn guid(&self) -> Uuid {
        let mut hash = Md5::new_with_prefix(&*self.text);
        for reference in &self.references {
            hash.update(&reference.name);
            hash.update(&reference.subject);
            hash.update(reference.version.to_be_bytes());
        }
        self.contract.hash(&mut hash);
        Uuid::from_bytes(hash.finalize().into())
    }

    /// The members that records and responses have in common.
    pub(crate) fn to_json(&self) -> Map<String, Value> {
        let mut members = Map::new();
        let mut put = |name: &str, value| members.insert(name.to_owned(), value);
        put("schemaType", self.format.name().into());
        put("schema", (*self.text).into());
        if !self.references.is_empty() {
            put("references", json!(self.references));
        }
        if let Some(metadata) = &self.contract.metadata {
            put("metadata", json!(metadata));
        }
        if let Some(rule_set) = &self.contract.rule_set {
            put("ruleSet", json!(rule_set));
        }
        members
    }
}
