//! `schema list` and `schema show`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde::Serialize;

use super::compatibility::level_of;
use super::{CommonArgs, failure, if_found};
use ringmain_command::output::{print_document, print_json, print_result};
use ringmain_command::registry::parse_version;
use ringmain_command::{Column, Failure, Listing, is_watched, print_notice};
use ringmain_registry::client::{Reference, Registered};
use ringmain_schema::Format;
use ringmain_schema::json::{Json, Quoted};

/// List subjects with their type, latest version and compatibility level.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ringmain schema list\n  ringmain schema list orders --json")]
pub(super) struct ListArgs {
    /// Only subjects that start with this
    prefix: Option<String>,
    /// Also list soft-deleted subjects
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// Print a schema, by its subject or its id.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain schema show orders-value
  ringmain schema show orders-value --version 1 > order.avsc
  ringmain schema show --id 7 --json")]
pub(super) struct ShowArgs {
    /// Subject, such as orders-value
    #[arg(required_unless_present = "id", value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// A number, or latest
    #[arg(long, default_value = "latest", value_parser = parse_version)]
    version: String,
    /// The schema's id, as records have it
    #[arg(long, conflicts_with_all = ["subject", "version"])]
    id: Option<i32>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Serialize)]
struct Row {
    subject: String,
    /// The type, version and id are null for a soft-deleted subject.
    #[serde(rename = "type")]
    format: Option<Format>,
    version: Option<i32>,
    id: Option<i32>,
    /// Null if the user may not see it.
    compatibility: Option<String>,
}

pub(super) fn list(args: &ListArgs) -> Result<(), Failure> {
    let client = args.common.registry.client()?;
    let query = if args.deleted { "?deleted=true" } else { "" };
    let mut subjects: Vec<String> = client.get(&format!("/subjects{query}"))?;
    subjects.retain(|it| it.starts_with(args.prefix.as_deref().unwrap_or_default()));
    subjects.sort_unstable();
    let mut rows = Vec::new();
    for subject in subjects {
        let latest = if_found(client.version(&subject, "latest"))?;
        let compatibility = match level_of(&client, Some(&subject)) {
            Err(error) if error.status() == 403 => None,
            level => Some(level?),
        };
        rows.push(Row {
            subject,
            format: latest.as_ref().map(|it| it.schema_type),
            version: latest.as_ref().map(|it| it.version),
            id: latest.as_ref().map(|it| it.id),
            compatibility,
        });
    }
    print_result(args.common.json, &rows, || table(&rows))
}

fn table(rows: &[Row]) -> String {
    let mut listing = Listing::new(&[
        Column::Text("SUBJECT"),
        Column::Text("TYPE"),
        Column::Number("VERSION"),
        Column::Number("ID"),
        Column::Text("COMPATIBILITY"),
    ]);
    let number = |it: Option<i32>| it.map_or_else(|| "-".to_owned(), |it| it.to_string());
    for row in rows {
        listing.row([
            &*row.subject,
            row.format.map_or("deleted", Format::name),
            &number(row.version),
            &number(row.id),
            row.compatibility.as_deref().unwrap_or("-"),
        ]);
    }
    listing.text()
}

#[derive(Serialize)]
struct Shown<'a> {
    /// `subject` and `version` are null with `--id`.
    subject: Option<&'a str>,
    version: Option<i32>,
    id: i32,
    guid: Option<&'a str>,
    #[serde(rename = "type")]
    format: Format,
    references: &'a [Reference],
    schema: &'a str,
}

pub(super) fn show(args: &ShowArgs) -> Result<(), Failure> {
    let client = args.common.registry.client()?;
    let subject = args.subject.as_deref();
    let found: Result<Registered, _> = match args.id {
        Some(id) => client.get(&format!("/schemas/ids/{id}")),
        None => client.version(subject.unwrap_or_default(), &args.version),
    };
    let found = found.map_err(failure)?;
    let shown = Shown {
        subject,
        version: subject.map(|_| found.version),
        id: args.id.unwrap_or(found.id),
        guid: found.guid.as_deref(),
        format: found.schema_type,
        references: &found.references,
        schema: &found.schema,
    };
    // Standard output has only the schema, so that it can be saved and registered again.
    if !args.common.json && is_watched() {
        let version = shown.version.map(|it| format!(", version {it}"));
        let (format, version) = (shown.format.name(), version.unwrap_or_default());
        print_notice(&format!("{format} schema with id {}{version}", shown.id));
        for it in shown.references {
            print_notice(&format!(
                "--reference {}={}:{}",
                it.name, it.subject, it.version
            ));
        }
    }
    match Json::parse(shown.schema) {
        _ if args.common.json => print_json(&shown),
        Ok(json) => print_document(&indented(&json, 0)),
        Err(_) => print_document(shown.schema.trim_end()),
    }
}

/// Keeps the order of members, which is part of a schema's identity. Short values stay on one line.
fn indented(json: &Json, depth: usize) -> String {
    const LINE_BYTES_MAX: usize = 80;
    let compact = json.to_string();
    let member = |(name, value): &(String, Json)| {
        format!("{}: {}", Quoted(name), indented(value, depth + 1))
    };
    let (open, items, close): (_, Vec<String>, _) = match json {
        _ if compact.len() <= LINE_BYTES_MAX => return compact,
        Json::Array(items) => {
            let items = items.iter().map(|it| indented(it, depth + 1));
            ('[', items.collect(), ']')
        }
        Json::Object(members) => ('{', members.iter().map(member).collect(), '}'),
        _ => return compact,
    };
    let margin = "  ".repeat(depth);
    let items = items.join(&format!(",\n{margin}  "));
    format!("{open}\n{margin}  {items}\n{margin}{close}")
}
