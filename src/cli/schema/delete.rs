//! `schema delete`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde::Deserialize;
use serde_json::json;

use super::{CommonArgs, failure, subject_path};
use ringmain_base::text::printable;
use ringmain_command::Failure;
use ringmain_command::output::print_result;
use ringmain_command::registry::parse_version;

/// Delete a subject, or one of its versions.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain schema delete orders-value --version 2
  ringmain schema delete orders-value --permanent --yes

Without --permanent the deletion is soft: the schema's id stays readable, and so do its records.")]
pub(super) struct DeleteArgs {
    /// Subject, such as orders-value
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: String,
    /// Only this version: a number, or latest
    #[arg(long, value_parser = parse_version)]
    version: Option<String>,
    /// Also remove the schemas, so that their records can no longer be decoded
    #[arg(long)]
    permanent: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Deleted {
    One(i32),
    All(Vec<i32>),
}

pub fn run(args: &DeleteArgs) -> Result<(), Failure> {
    let (client, subject) = (args.common.registry.client()?, &args.subject);
    let (mut target, mut what) = (subject_path(subject), format!("subject `{subject}`"));
    if let Some(version) = &args.version {
        // After the soft deletion, `latest` would be another version.
        let number = client.version(subject, version).map_err(failure)?.version;
        target = format!("{target}/versions/{number}");
        what = format!("version {number} of {what}");
    }
    let question = || match args.permanent {
        true => format!("Permanently delete {what}? Its records may become unreadable."),
        false => format!("Delete {what}?"),
    };
    args.common
        .registry
        .target()?
        .confirm(args.yes, question, "nothing was deleted")?;
    let mut deleted = client.call("DELETE", &target, None);
    if args.permanent {
        // A registry also returns "not found" for something that is already soft-deleted.
        let is_changed = match deleted {
            Err(error) if error.status() != 404 => return Err(failure(error)),
            soft => soft.is_ok(),
        };
        deleted = client.call("DELETE", &format!("{target}?permanent=true"), None);
        if let (Err(error), true) = (&mut deleted, is_changed) {
            error.message = format!("{what} is only soft-deleted: {}", error.message);
        }
    }
    let versions = match deleted.map_err(failure)? {
        Deleted::One(version) => vec![version],
        Deleted::All(versions) => versions,
    };
    let shown = json!({"subject": subject, "versions": versions, "is_permanent": args.permanent});
    let verb = if args.permanent {
        "permanently deleted"
    } else {
        "deleted"
    };
    print_result(args.common.json, &shown, || {
        printable(&format!("{verb} {what}"))
    })
}
