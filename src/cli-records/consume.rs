//! `ringmain consume`: prints the records of topics.

mod decoding;
mod format;
mod group;
mod pattern;
mod printing;
mod share;

use std::time::Duration;

use clap::Args;

use self::decoding::Decoding;
use self::format::{RecordFormat, parse_format};
use self::group::read_in_group;
use self::pattern::{ReadError, TopicWatch, Watched};
use self::printing::Printing;
use ringmain_base::compact::SortCompact;
use ringmain_client::consumer::{Consumer, ConsumerOptions, PartitionRange};
use ringmain_client::topics::all_of;
use ringmain_client::{ClientError, Cluster, TopicInfo};
use ringmain_command::options::{
    ConnectArgs, PartitionList, parse_partitions, parse_separator, parse_timeout, select_partitions,
};
use ringmain_command::registry::RegistryOption;
use ringmain_command::topic_selection::{PatternArgs, TopicSelection};
use ringmain_command::when::{When, offsets_at, parse_when, ranges};
use ringmain_command::{Failure, print_notice};

/// Print the records of topics.
#[derive(Debug, Args)]
#[command(after_help = "\
Reads from the start of each topic to its current end. With --follow, waits for new records like
tail -f. Records are ordered within a partition; partitions are interleaved.

Examples:
  ringmain consume orders                          # all records
  ringmain consume orders --follow --from end      # new records only
  ringmain consume orders --from -10               # the last ten of each partition
  ringmain consume orders --from -1h --until 10:30
  ringmain consume orders --partition 3 --from 1200 --count 1
  ringmain consume orders --format '{time} {key} {value}'
  ringmain consume orders refunds --format '{topic} {value}'
  ringmain consume --regex 'orders.*' -f --format '{topic} {value}'
  ringmain consume orders --json | jq .value
  ringmain consume orders --registry localhost:8081    # Avro, Protobuf or JSON Schema as JSON
  ringmain consume orders --group billing          # resume from the group's committed offsets
  ringmain consume jobs --share-group workers -f   # one of many workers of a queue

WHERE is start, end, an offset, -10 (the last ten records), or a time: -1h, -90s, 10:30,
2026-12-01, 2026-12-01T10:00 (local time), 2026-12-01T10:00:00Z, or @ followed by Unix time in
milliseconds.

TEMPLATE can contain {topic} {partition} {offset} {timestamp} (milliseconds) {time} {key} {value}
{headers} {size} and the escapes \\n, \\t and \\0. A newline follows each record.

With --follow, partitions that are added later are read too. With --regex, so are new topics, from
their start, and deleted ones are dropped. A share group keeps the topics that match at first.

With --group, offsets of printed records are committed at least every five seconds and on exit.
--from applies only to partitions without a committed offset.

With --share-group, each record goes to one member. A new share group starts at the end of the topic,
unless --from or its share.auto.offset.reset says otherwise. Without --follow, the command ends when
all records of its partitions are finished, or none has come for five seconds.

In JSON, data that is not valid UTF-8 is printed as {\"base64\":\"...\"}. `ringmain produce --json`
accepts the same format. It refuses records of transactions that were read without --read-committed.")]
pub struct ConsumeArgs {
    /// Topics to read, separated by spaces or commas
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    #[command(flatten)]
    patterns: PatternArgs,
    /// Start position [default: start]
    #[arg(long, value_name = "WHERE", value_parser = parse_when, allow_hyphen_values = true)]
    from: Option<When>,
    /// Stop position [default: the current end]
    #[arg(
        long, value_name = "WHERE", value_parser = parse_when, allow_hyphen_values = true,
        conflicts_with = "follow"
    )]
    until: Option<When>,
    /// Wait for new records; implied by `--from end`
    #[arg(long, short)]
    follow: bool,
    /// Stop after this many records
    #[arg(long, short = 'n', value_name = "COUNT")]
    count: Option<u64>,
    /// Stop when no record has arrived for this long
    #[arg(long, value_name = "SECONDS", value_parser = parse_timeout, conflicts_with = "share_group")]
    idle_timeout: Option<Duration>,
    /// Join this consumer group and resume from its committed offsets
    #[arg(long, short, conflicts_with_all = ["partition", "until"])]
    group: Option<String>,
    /// Join this share group, and accept each record once it is printed
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["group", "partition", "until", "read_committed"])]
    share_group: Option<String>,
    /// Only these partitions of each topic, such as 0 or 0,2-4
    #[arg(long, short, value_name = "LIST", value_parser = parse_partitions)]
    partition: Option<PartitionList>,
    /// Output format: text (value only), json, or a template
    #[arg(long, value_name = "TEMPLATE", value_parser = parse_format, conflicts_with = "json")]
    format: Option<RecordFormat>,
    /// Print each key, followed by this separator and the value; '\t' is a tab
    #[arg(long, short = 'K', value_name = "TEXT", value_parser = parse_separator, conflicts_with_all = ["format", "json"])]
    key_separator: Option<String>,
    /// Print one JSON object per record
    #[arg(long)]
    json: bool,
    /// Skip records of aborted and open transactions
    #[arg(long)]
    read_committed: bool,
    #[command(flatten)]
    registry: RegistryOption,
    #[command(flatten)]
    messages: decoding::MessageArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

impl ConsumeArgs {
    fn format(&self) -> RecordFormat {
        match (&self.format, &self.key_separator) {
            _ if self.json => RecordFormat::Json,
            (Some(format), _) => format.clone(),
            (None, Some(separator)) => RecordFormat::key_and_value(separator),
            (None, None) => RecordFormat::value(),
        }
    }

    fn options(&self) -> ConsumerOptions {
        ConsumerOptions {
            read_committed: self.read_committed,
            timeout: (!self.follows()).then_some(self.connect.timeout),
        }
    }

    fn follows(&self) -> bool {
        self.follow || (self.from == Some(When::End) && self.until.is_none())
    }
}

pub fn run(args: ConsumeArgs) -> Result<(), Failure> {
    let registry = args
        .registry
        .client(&args.connect, args.messages.is_given())?;
    let selection = args.patterns.selection(&args.topics)?;
    let mut cluster = args.connect.connect()?;
    let (names, mut watch) = select(&args, selection, &mut cluster)?;
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let wanted = args.partition.as_ref().map(|list| list.0.as_slice());
    // A share group member needs no particular partition to have a leader; it consumes those that have one.
    let wanted: Option<&[i32]> = match args.share_group {
        Some(_) => Some(&[]),
        None => wanted,
    };
    let topics = led_topics(&mut cluster, &names, wanted).map_err(|error| match error {
        ClientError::NoLeader { .. } => unreadable_partition(&args, &error),
        _ => Failure::from(error),
    })?;
    if watch.is_none() && args.follows() && wanted.is_none() {
        let mut named = topics.clone();
        named.sort_compact_by(|a, b| a.name.cmp(&b.name));
        watch = Some(TopicWatch::start(
            &args,
            Watched::Named(named.clone()),
            named,
        )?);
    }
    let format = args.format();
    let decoding = registry.map(|it| Decoding::new(it, &format, args.messages.clone()));
    let mut printing = Printing::new(&format, decoding, &args)?;
    printing.set_topics(&topics);
    if let Some(group) = &args.group {
        return read_in_group(&args, group, &mut cluster, &names, watch, &mut printing);
    }
    if let Some(group) = &args.share_group {
        return share::read_in_share_group(&args, group, &mut cluster, topics, &mut printing);
    }
    let mut reads = Vec::new();
    for topic in &topics {
        let partitions = select_partitions(topic, args.partition.as_ref())?;
        reads.push((
            topic,
            stretches_of(&args, args.from, &mut cluster, topic, &partitions)?,
        ));
    }
    printing.show_progress(&reads);
    if let Some(watch) = watch {
        return pattern::follow(&args, &mut cluster, watch, &reads, &mut printing);
    }
    let mut consumer = Consumer::start(&mut cluster, &reads, args.options())?;
    while printing.print_next(&mut consumer)? {}
    printing.finish(&format!(
        "no records there in `{}`; --follow waits for new ones",
        names.join("`, `")
    ))
}

/// Returns the initial topics, and a watch if they can change.
fn select(
    args: &ConsumeArgs,
    selection: TopicSelection,
    cluster: &mut Cluster,
) -> Result<(Vec<String>, Option<TopicWatch>), Failure> {
    let names = |topics: &[TopicInfo]| topics.iter().map(|it| it.name.clone()).collect();
    match selection {
        TopicSelection::Names(names) => Ok((names, None)),
        TopicSelection::Patterns(patterns) if args.follows() && args.share_group.is_none() => {
            let topics = patterns.find(cluster)?;
            if topics.is_empty() {
                print_notice(&format!("waiting, because {}", patterns.no_match(cluster)));
            }
            Ok((
                names(&topics),
                Some(TopicWatch::start(
                    args,
                    Watched::Matching(patterns),
                    topics,
                )?),
            ))
        }
        selection => Ok((names(&selection.require(cluster)?), None)),
    }
}

/// [`Cluster::led_topic`] for each name, in order.
fn led_topics(
    cluster: &mut Cluster,
    names: &[&str],
    partitions: Option<&[i32]>,
) -> Result<Vec<TopicInfo>, ClientError> {
    names
        .iter()
        .map(|name| cluster.led_topic(name, partitions))
        .collect()
}

fn unreadable_partition(args: &ConsumeArgs, error: &dyn std::fmt::Display) -> Failure {
    let instead = match args.group {
        Some(_) => " instead of --group",
        None => "",
    };
    Failure::run(format!(
        "{error}; to read the others, name them with --partition{instead}"
    ))
}

/// Returns the offset range to read in each partition. `from` defaults to the log start.
fn stretches_of(
    args: &ConsumeArgs,
    from: Option<When>,
    cluster: &mut Cluster,
    topic: &TopicInfo,
    partitions: &[i32],
) -> Result<Vec<PartitionRange>, ReadError> {
    let found = ranges(cluster, topic, partitions, args.read_committed)?;
    let ranges = all_of(found).map_err(|error| ReadError {
        failure: unreadable_partition(args, &error),
        suggests_deletion: pattern::suggests_deletion(&error),
    })?;
    let mut at = |when| offsets_at(cluster, topic, &ranges, when, args.read_committed);
    let from = at(from.unwrap_or(When::Start))?;
    let until = at(args.until.unwrap_or(When::End))?;
    let stretches = from.into_iter().map(|(partition, next)| PartitionRange {
        partition,
        next,
        end: match args.follows() {
            true => None,
            false => until.get(&partition).copied(),
        },
    });
    Ok(stretches.collect())
}
