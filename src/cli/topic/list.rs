//! `ringmain topic list`.

use clap::Args;

use super::Summary;
use ringmain_base::text::printable;
use ringmain_command::output::{print_json, print_line, print_lines};
use ringmain_command::topic_selection::{PatternArgs, TopicSelection};
use ringmain_command::{Column, ConnectArgs, Failure, Listing};

/// List topics.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain topic list
  ringmain topic list --regex 'orders.*' --names
  ringmain topic list --json | jq -r '.[] | select(.partition_count > 10) | .name'")]
pub(super) struct ListArgs {
    /// Only these topics, separated by spaces or commas [default: all]
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    #[command(flatten)]
    patterns: PatternArgs,
    /// Print names only, one per line
    #[arg(long, conflicts_with = "json")]
    names: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub fn run(args: &ListArgs) -> Result<(), Failure> {
    let selection = args.patterns.selection(&args.topics)?;
    let mut cluster = args.connect.connect()?;
    let topics = match &selection {
        TopicSelection::Names(_) => selection.require(&mut cluster)?,
        TopicSelection::Patterns(patterns) => match patterns.find(&mut cluster)? {
            topics if topics.is_empty() && !args.json && !args.names => {
                return print_line(&patterns.no_match(&mut cluster));
            }
            topics => topics,
        },
    };
    if args.json {
        let topics: Vec<Summary<'_>> = topics.iter().map(Summary::new).collect();
        return print_json(&topics);
    }
    if args.names {
        let names: Vec<String> = topics.iter().map(|topic| printable(&topic.name)).collect();
        return match names.is_empty() {
            true => Ok(()),
            false => print_lines(&names.join("\n")),
        };
    }
    let mut listing = Listing::new(&[
        Column::Text("TOPIC"),
        Column::Number("PARTITIONS"),
        Column::Number("REPLICAS"),
    ]);
    for topic in &topics {
        let summary = Summary::new(topic);
        listing.row([
            topic.name.clone(),
            summary.partition_count.to_string(),
            summary.replication_factor.to_string(),
        ]);
    }
    print_lines(&listing.text())
}
