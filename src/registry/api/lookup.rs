//! Parses the schema in a request's body, and finds the registered version that matches it.

use std::cell::OnceCell;
use std::collections::HashSet;

use serde::Deserialize;
use serde_json::Value;

use super::{Api, Handled, respond_with};
use crate::content::{Content, Reference};
use crate::contract::{Contract, Metadata, RuleSet, or_default};
use crate::record::Author;
use crate::settings::Config;
use crate::state::{Fingerprint, Version, fingerprint};
use crate::{RegistryError, subject};
use ringmain_base::text::shortened;
use ringmain_schema::limits::{self, IMPORTS_MAX, TEXT_BYTES_MAX};
use ringmain_schema::{Checks, Format, Schema};
use ringmain_security::acl::Operation;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct SchemaBody {
    #[serde(deserialize_with = "or_default")]
    pub schema: String,
    pub schema_type: Option<String>,
    #[serde(deserialize_with = "or_default")]
    pub references: Vec<Reference>,
    pub id: Option<i32>,
    /// -1 means the next version.
    #[serde(deserialize_with = "or_default")]
    pub version: i32,
    metadata: Option<Box<Metadata>>,
    rule_set: Option<Box<RuleSet>>,
    #[serde(deserialize_with = "or_default")]
    schema_tags_to_add: Vec<Value>,
    #[serde(deserialize_with = "or_default")]
    schema_tags_to_remove: Vec<Value>,
}

/// A request's schema, parsed and printed.
pub(super) struct Candidate {
    pub schema: Schema,
    pub content: Content,
    /// The text as it was sent.
    sent: String,
    is_normalized: bool,
    confluent_text: OnceCell<String>,
    fingerprint: OnceCell<Fingerprint>,
}

impl Api<'_> {
    pub(super) fn look_up(&self, subject: &str) -> Handled {
        self.require(Operation::Describe, subject)?;
        let (body, with_deleted) = (
            self.request.json::<SchemaBody>()?,
            self.params.flag("deleted"),
        );
        let mut failure = None;
        for (index, subject) in self.namesakes(subject).iter().enumerate() {
            if index > 0 && !self.state.has_subject(subject, with_deleted) {
                continue;
            }
            // The body's metadata is copied for each context, which costs less than parsing.
            self.budget.spend(if index > 0 {
                self.request.body.len()
            } else {
                0
            })?;
            if let Some(version) = self.find_verbatim(subject, &body, with_deleted) {
                return respond_with(self.version_json(subject, version)?);
            }
            let config = self.state.config(subject);
            match self.candidate(subject, &body, &config, Checks::Lenient) {
                Ok(mut candidate) => {
                    if let Some(found) =
                        self.find_known(subject, &mut candidate, &config, with_deleted)
                    {
                        return respond_with(self.version_json(subject, found)?);
                    }
                }
                Err(error) if index == 0 && !body.schema.trim().is_empty() => failure = Some(error),
                Err(_) => {}
            }
        }
        Err(failure.unwrap_or_else(|| self.no_match(subject, with_deleted)))
    }

    pub(super) fn candidate(
        &self,
        subject: &str,
        body: &SchemaBody,
        config: &Config,
        checks: Checks,
    ) -> Result<Candidate, RegistryError> {
        let format = body.format()?;
        let contract = body.contract();
        contract.check()?;
        if body.schema.trim().is_empty() {
            return Err(RegistryError::new(42201, "Empty schema"));
        }
        if !body.schema_tags_to_add.is_empty() || !body.schema_tags_to_remove.is_empty() {
            let message = "Tags cannot be added or removed by a request; write them in the schema";
            return Err(RegistryError::not_permitted(message));
        }
        check_size(&body.schema)?;
        let context = subject::context_of(subject);
        let references = self.resolved(context, &body.references, checks)?;
        let imports = self.state.imports(context, &references)?;
        limits::check_sizes(&body.schema, &imports)?;
        self.budget.parse_own(&body.schema, &imports)?;
        let schema = Schema::parse(format, &body.schema, &imports, checks)?;
        let mut content = Content {
            format,
            text: Box::default(),
            references,
            contract,
        };
        let is_normalized = self.params.flag("normalize") || config.normalizes();
        if is_normalized {
            content.text = schema.normalized_text().into();
            if format != Format::Avro {
                content.references.sort_by(|a, b| a.name.cmp(&b.name));
            }
        } else {
            content.text = schema.text().into();
        }
        check_size(&content.text)?;
        Ok(Candidate {
            schema,
            content,
            sent: body.schema.clone(),
            is_normalized,
            confluent_text: OnceCell::new(),
            fingerprint: OnceCell::new(),
        })
    }

    /// Replaces -1 in references with version numbers. A new schema cannot refer to a deleted version.
    fn resolved(
        &self,
        context: &str,
        references: &[Reference],
        checks: Checks,
    ) -> Result<Box<[Reference]>, RegistryError> {
        if references.len() > IMPORTS_MAX {
            let problem = format!("it has more than {IMPORTS_MAX} references; merge some");
            return Err(RegistryError::invalid_schema(problem));
        }
        let mut references = Box::<[Reference]>::from(references);
        for reference in &mut references {
            let subject = subject::qualified(context, &reference.subject);
            self.require(Operation::Describe, &subject)?;
            let version = match reference.version {
                -1 => self.state.latest(&subject),
                number => self.state.version(&subject, number),
            };
            let Some(version) = version.filter(|it| !it.is_deleted || checks == Checks::Lenient)
            else {
                return Err(RegistryError::invalid_schema(format!(
                    "no schema reference found for subject \"{}\" and version {}; register it first",
                    shortened(&subject),
                    reference.version
                )));
            };
            reference.version = version.number;
        }
        Ok(references)
    }

    /// Finds a version that another registry stored with exactly the text that was sent. This avoids parsing, which
    /// might reject the text.
    pub(super) fn find_verbatim(
        &self,
        subject: &str,
        body: &SchemaBody,
        with_deleted: bool,
    ) -> Option<&Version> {
        let (format, contract) = (body.format().ok()?, body.contract());
        self.state.versions(subject).iter().rfind(|version| {
            let stored = &self.state.entry_of(subject, version).content;
            version.author.is_foreign()
                && (with_deleted || !version.is_deleted)
                && (stored.format, &*stored.text) == (format, &*body.schema)
                && *stored.references == *body.references
                && stored.contract == contract
        })
    }

    /// Finds the version that matches the candidate, as sent or with the metadata and rules that registering would give
    /// it.
    pub(super) fn find_known(
        &self,
        subject: &str,
        candidate: &mut Candidate,
        config: &Config,
        with_deleted: bool,
    ) -> Option<&Version> {
        self.find(subject, candidate, with_deleted).or_else(|| {
            let inherited = self.inherited(subject, candidate.content.contract.clone(), config);
            let own = std::mem::replace(&mut candidate.content.contract, inherited);
            let is_other = own != candidate.content.contract;
            let found = is_other.then(|| self.find(subject, candidate, with_deleted));
            candidate.content.contract = own;
            found?
        })
    }

    /// Adds the metadata and rules that a new version inherits from the latest version and from the config.
    pub(super) fn inherited(&self, subject: &str, own: Contract, config: &Config) -> Contract {
        config.applied_to(match self.state.latest(subject) {
            Some(latest) => own.or(&self.state.entry_of(subject, latest).content.contract),
            None => own,
        })
    }

    /// The latest version with the candidate's text, or else with Confluent's text of it, or else one that differs only in
    /// its spelling.
    pub(super) fn find(
        &self,
        subject: &str,
        candidate: &Candidate,
        with_deleted: bool,
    ) -> Option<&Version> {
        let (context, wanted) = (subject::context_of(subject), &candidate.content);
        let versions = self.state.versions(subject).iter().rev();
        let versions = versions.filter(|it| with_deleted || !it.is_deleted);
        let entries = versions.map(|it| (it, self.state.entry_of(subject, it)));
        let mut entries = entries.filter(|it| it.1.content.format == wanted.format);
        let has_contract = |version: &Version, stored: &Content| {
            wanted.contract.finds(&stored.contract, version.number)
        };
        let exact = entries.clone().find(|(version, entry)| {
            let Content {
                text, references, ..
            } = &entry.content;
            let is_as_sent = version.author.is_foreign() && **text == *candidate.sent;
            (*text == wanted.text || is_as_sent)
                && *references == wanted.references
                && has_contract(version, &entry.content)
        });
        let inexact = entries.clone().filter(|(version, entry)| {
            wanted.format == Format::Protobuf
                && version.author != Author::Exact
                && entry.content.references == wanted.references
                && has_contract(version, &entry.content)
        });
        let as_confluent = || {
            let print = || candidate.schema.confluent_text(candidate.is_normalized);
            { inexact }
                .find(|it| *it.1.content.text == **candidate.confluent_text.get_or_init(print))
        };
        let equivalent = || {
            let wanted_references: HashSet<&Reference> = wanted.references.iter().collect();
            entries.find(|(version, entry)| {
                let stored = &entry.content.references;
                // Java's Avro serializer sends a schema with its references inlined.
                let is_inlined = wanted.format == Format::Avro
                    && wanted.references.is_empty()
                    && !stored.is_empty();
                // Avro's properties have no order, and other registries print schemas in their own ways.
                let may_be_respelled = (wanted.format == Format::Avro
                    && entry.content.text.len() == wanted.text.len()
                    || version.author.is_foreign())
                    && stored.len() == wanted.references.len()
                    && stored.iter().all(|it| wanted_references.contains(it));
                let print = || {
                    *candidate
                        .fingerprint
                        .get_or_init(|| fingerprint(&candidate.schema, wanted))
                };
                (is_inlined || may_be_respelled)
                    && self.state.fingerprint_of(context, entry, &|text, imports| {
                        self.budget.may_index(text, imports)
                    }) == Some(print())
                    && has_contract(version, &entry.content)
            })
        };
        // An earlier release may have stored both texts, and gave this request the version with Confluent's.
        let found = match exact {
            Some((version, _)) if version.author == Author::Ringmain => as_confluent().or(exact),
            _ => exact.or_else(as_confluent),
        };
        Some(found.or_else(equivalent)?.0)
    }
}

impl SchemaBody {
    fn format(&self) -> Result<Format, RegistryError> {
        let Some(name) = self.schema_type.as_deref().filter(|it| !it.is_empty()) else {
            return Ok(Format::Avro);
        };
        Format::of_name(name).ok_or_else(|| {
            let message = format!(
                "Invalid schema type {}; give AVRO, PROTOBUF or JSON",
                shortened(name)
            );
            RegistryError::new(42201, message)
        })
    }

    fn contract(&self) -> Contract {
        Contract {
            metadata: self.metadata.clone(),
            rule_set: self.rule_set.clone(),
        }
    }
}

fn check_size(text: &str) -> Result<(), RegistryError> {
    match text.len() > TEXT_BYTES_MAX {
        true => Err(RegistryError::too_large(format!(
            "it has more than {TEXT_BYTES_MAX} bytes; split it with references"
        ))),
        false => Ok(()),
    }
}
