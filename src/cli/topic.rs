//! `ringmain topic`: creates, inspects, alters and deletes topics.

use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::cluster::TopicCores;
use super::cluster::admin::locate;
use super::config::ineffective_settings::warn_of_topic_settings;
use super::config::placement::warn_of_topic;
use ringmain_base::TopicId;
use ringmain_base::compact::CollectCompact;
use ringmain_base::memory::Unlimited;
use ringmain_base::text::{counted, printable};
use ringmain_base::units::show_bytes;
use ringmain_client::configs::{ConfigSource, DescribedConfig};
use ringmain_client::scan::{RecordCount, count_records};
use ringmain_client::topic_description::{self, DescribedPartition, describe_partitions};
use ringmain_client::topics::all_of;
use ringmain_client::{ClientError, Cluster, NewTopic, TopicInfo};
use ringmain_command::options::{ConnectArgs, distinct, parse_topic_setting};
use ringmain_command::output::{print_json, print_line, print_lines};
use ringmain_command::topic_selection::PatternArgs;
use ringmain_command::when::ranges;
use ringmain_command::{AdminClient, Column, Failure, Listing};
use ringmain_config::pools::TOPIC_POOL;
use ringmain_config::tier::ENABLE;

mod accept_loss;
mod alter;
mod analyze;
mod delete_records;
mod list;
mod moving;
mod replication_factor;

const TOPIC_ALREADY_EXISTS: i16 = 36;

/// Create, list, describe, analyze, alter, move and delete topics.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain topic create orders --partitions 12 --config retention.ms=604800000
  ringmain topic list
  ringmain topic describe orders
  ringmain topic analyze orders
  ringmain topic alter orders --config cleanup.policy=compact --unset retention.ms
  ringmain topic delete-records orders --before -7d
  ringmain topic delete orders")]
pub struct TopicArgs {
    #[command(subcommand)]
    command: TopicCommand,
}

#[derive(Debug, Subcommand)]
enum TopicCommand {
    Create(CreateArgs),
    #[command(visible_alias = "ls")]
    List(list::ListArgs),
    Describe(DescribeArgs),
    Analyze(analyze::AnalyzeArgs),
    Alter(alter::AlterArgs),
    Move(moving::MoveTopicArgs),
    #[command(visible_alias = "rm")]
    Delete(DeleteArgs),
    DeleteRecords(delete_records::DeleteRecordsArgs),
    AcceptLoss(accept_loss::AcceptLossArgs),
}

/// Create a topic.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain topic create orders
  ringmain topic create orders --partitions 12 --replication-factor 3
  ringmain topic create users --config cleanup.policy=compact --if-not-exists

`ringmain topic describe TOPIC --all` lists the available settings.")]
struct CreateArgs {
    /// Topic name: letters, digits, dots, underscores and hyphens
    topic: String,
    /// Number of partitions [default: the broker's num.partitions]
    #[arg(long, short, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Replication factor [default: the broker's default.replication.factor]
    #[arg(long, short, visible_alias = "replicas", value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Topic setting; can be repeated
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = parse_topic_setting)]
    config: Vec<(String, String)>,
    /// Succeed without changes if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Show a topic's partitions, their cores, and the settings that differ from the defaults.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain topic describe orders
  ringmain topic describe orders --all      # every setting, with its value
  ringmain topic describe --regex 'orders.*'    # with --json, an array
  ringmain topic describe orders --json | jq '[.partitions[].end_offset] | add'")]
struct DescribeArgs {
    /// Name of the topic
    topic: String,
    #[command(flatten)]
    patterns: PatternArgs,
    /// Show all settings, including defaults
    #[arg(long)]
    all: bool,
    /// Address of a broker's admin HTTP server, which tells the partitions' cores [default: the
    /// broker's host, at its configured port]
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Delete topics with all their records.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain topic delete orders
  ringmain topic delete orders users --yes --if-exists

On a terminal, asks for confirmation unless --yes is set.")]
struct DeleteArgs {
    /// Names of topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
    /// Ignore topics that do not exist
    #[arg(long)]
    if_exists: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub fn run(args: TopicArgs) -> Result<(), Failure> {
    match args.command {
        TopicCommand::Create(args) => create(&args),
        TopicCommand::List(args) => list::run(&args),
        TopicCommand::Describe(args) => describe(&args),
        TopicCommand::Analyze(args) => analyze::run(&args),
        TopicCommand::Alter(args) => alter::run(&args),
        TopicCommand::Move(args) => moving::run(&args),
        TopicCommand::Delete(args) => delete(&args),
        TopicCommand::DeleteRecords(args) => delete_records::run(&args),
        TopicCommand::AcceptLoss(args) => accept_loss::run(&args),
    }
}

/// The topic-level part of the output.
#[derive(Debug, Serialize)]
struct Summary<'a> {
    name: &'a str,
    id: Option<String>,
    partition_count: usize,
    replication_factor: usize,
    is_internal: bool,
}

impl<'a> Summary<'a> {
    fn new(topic: &'a TopicInfo) -> Self {
        Self {
            name: &topic.name,
            id: (topic.id != TopicId::ZERO).then(|| topic.id.to_string()),
            partition_count: topic.partitions.len(),
            replication_factor: topic_description::replication_factor(topic),
            is_internal: topic.is_internal,
        }
    }
}

fn create(args: &CreateArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    let name = &args.topic;
    let mut exists = args.if_not_exists && cluster.find_topic(name)?.is_some();
    if !exists {
        let topic = NewTopic {
            name,
            partitions: args.partitions.unwrap_or(-1),
            replication_factor: args.replication_factor.unwrap_or(-1),
            configs: &args.config,
        };
        let timeout_ms = args.connect.timeout_ms();
        match cluster.controller()?.create_topic(&topic, timeout_ms) {
            // Another client created the topic first.
            Err(ClientError::Refused { code, .. })
                if args.if_not_exists && code == TOPIC_ALREADY_EXISTS =>
            {
                exists = true;
            }
            created => created?,
        }
    }
    // Wait for leaders, so that a producer can start right after the command.
    let topic = cluster.new_topic(name)?;
    if !exists {
        warn_of_topic(&mut cluster, &topic, &args.config);
        warn_of_topic_settings(&mut cluster, &args.config);
    }
    if args.json {
        return print_json(&Summary::new(&topic));
    }
    let partitions = counted(topic.partitions.len() as u64, "partition");
    print_line(&match exists {
        true => format!("topic `{name}` exists already, with {partitions}"),
        false => format!("created topic `{name}` with {partitions}"),
    })
}

fn describe(args: &DescribeArgs) -> Result<(), Failure> {
    let selection = args.patterns.name_or_patterns(&args.topic)?;
    let mut cluster = args.connect.connect()?;
    let (mut objects, mut admin) = (Vec::new(), AdminLookup(None));
    for (index, topic) in selection.require(&mut cluster)?.iter().enumerate() {
        match description(args, &mut cluster, &mut admin, topic)? {
            Description::Json(object) => objects.push(object),
            Description::Text(text) if index == 0 => print_lines(&text)?,
            Description::Text(text) => print_lines(&format!("\n{text}"))?,
        }
    }
    match &objects[..] {
        [] => Ok(()),
        [object] if !args.patterns.regex => print_json(object),
        _ => print_json(&objects),
    }
}

/// The admin server, or why there is none. It is looked for once, when the first topic needs it.
struct AdminLookup(Option<Result<AdminClient, String>>);

impl AdminLookup {
    fn get(
        &mut self,
        args: &DescribeArgs,
        cluster: &mut Cluster,
    ) -> Result<&Result<AdminClient, String>, Failure> {
        let found = match self.0.take() {
            Some(found) => found,
            None => match locate(args.admin.as_deref(), &args.connect, cluster) {
                Ok(Some((admin, _))) => Ok(admin),
                Ok(None) => {
                    Err("no admin HTTP server was found; give --admin HOST:PORT".to_owned())
                }
                Err(Failure::Message { message, .. }) => Err(message),
                Err(failure) => return Err(failure),
            },
        };
        Ok(self.0.insert(found))
    }
}

enum Description {
    Json(Value),
    Text(String),
}

fn description(
    args: &DescribeArgs,
    cluster: &mut Cluster,
    admin: &mut AdminLookup,
    topic: &TopicInfo,
) -> Result<Description, Failure> {
    let partitions = describe_partitions(cluster, topic)?;
    let mut configs = cluster.home().topic_configs(&topic.name, None)?;
    // Other broker implementations, and earlier releases, do not report their cores.
    let cores = match args.admin.is_some() || configs.iter().any(|it| it.name == TOPIC_POOL) {
        true => TopicCores::query(admin.get(args, cluster)?, &args.connect, &topic.name),
        false => TopicCores::default(),
    };
    let is_tiered = |it: &DescribedConfig| it.name == ENABLE && it.value.as_deref() == Some("true");
    let mut tier = None;
    if configs.iter().any(is_tiered) {
        let admin = admin.get(args, cluster)?.as_ref().ok();
        tier = Some(super::tier::of_topic(admin, &args.connect, &topic.name));
    }
    configs.retain(|config| args.all || config.source == ConfigSource::Topic);
    if args.json {
        let mut object = json!(Summary::new(topic));
        if let Some(tier) = &tier {
            object["tier"] = json!(tier.as_ref().ok().map(|it| &it.partitions));
        }
        object["partitions"] = json!(partitions);
        object["configs"] = configs_json(&configs);
        object["cores"] = json!(cores.cores);
        object["core_warnings"] = json!(cores.warnings);
        return Ok(Description::Json(object));
    }
    let mut text = describe_text(topic, &partitions, &cores, &configs, args.all);
    match tier {
        Some(Ok(status)) => text += &format!("\n\n{}", super::tier::status_text(&status)),
        Some(Err(reason)) => text += &format!("\n\nno remote sizes: {}", printable(&reason)),
        None => {}
    }
    Ok(Description::Text(text))
}

fn configs_json(configs: &[DescribedConfig]) -> Value {
    let entries = configs
        .iter()
        .map(|config| (config.name.clone(), json!(config.value)));
    Value::Object(entries.collect::<Map<_, _>>())
}

fn describe_text(
    topic: &TopicInfo,
    partitions: &[DescribedPartition],
    cores: &TopicCores,
    configs: &[DescribedConfig],
    all: bool,
) -> String {
    let has_sizes = partitions.iter().any(|it| it.size_bytes.is_some());
    let mut columns = vec![
        Column::Number("PARTITION"),
        Column::Number("LEADER"),
        Column::Text("REPLICAS"),
        Column::Text("IN SYNC"),
        Column::Number("START"),
        Column::Number("END"),
    ];
    if has_sizes {
        columns.push(Column::Number("SIZE"));
    }
    let mut listing = Listing::new(&columns);
    for partition in partitions {
        let number = |number: Option<i64>| number.map_or("-".to_owned(), |it| it.to_string());
        let mut row = vec![
            partition.partition.to_string(),
            partition
                .leader
                .map_or("none".to_owned(), |it| it.to_string()),
            joined(&partition.replicas),
            joined(&partition.in_sync),
            number(partition.start_offset),
            number(partition.end_offset),
        ];
        if has_sizes {
            row.push(partition.size_bytes.map_or("-".to_owned(), show_bytes));
        }
        listing.row(row);
    }
    let id = match topic.id {
        TopicId::ZERO => String::new(),
        id => format!(" (id {id})"),
    };
    let mut text = format!(
        "topic `{}`{id}\n\n{}\n\n{}",
        printable(&topic.name),
        listing.text(),
        cores.text(all)
    );
    if configs.is_empty() {
        text.push_str("all settings have their defaults");
        return text;
    }
    text.push_str(if all {
        "settings, with * where set for this topic:"
    } else {
        "settings of its own:"
    });
    for config in configs {
        let is_own = config.source == ConfigSource::Topic;
        let mark = if all && is_own { "* " } else { "  " };
        let value = config
            .value
            .as_deref()
            .map_or("(hidden)".to_owned(), printable);
        text.push_str(&format!("\n{mark}{}={value}", printable(&config.name)));
    }
    text
}

pub(super) fn joined(brokers: &[i32]) -> String {
    let brokers: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    match brokers.is_empty() {
        true => "-".to_owned(),
        false => brokers.join(","),
    }
}

fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    let (mut topics, mut missing) = (Vec::new(), Vec::new());
    for name in distinct(&args.topics) {
        match cluster.find_topic(name)? {
            Some(topic) => topics.push(topic),
            None if args.if_exists => missing.push(name),
            // This lookup fails too, with an error that suggests a similar name.
            None => topics.push(cluster.topic(name)?),
        }
    }
    if topics.is_empty() && !args.json {
        return print_line("nothing to delete");
    }
    if !topics.is_empty() {
        let target = args.connect.target(&mut cluster);
        let question = || question(&mut cluster, &topics);
        target.confirm(args.yes, question, "nothing was deleted")?;
    }
    // Delete all topics even if stdout has been closed.
    let (mut printed, mut deleted) = (Ok(()), Vec::new());
    let result: Result<(), Failure> = topics.iter().try_for_each(|topic| {
        let timeout_ms = args.connect.timeout_ms();
        cluster
            .controller()?
            .delete_topic(&topic.name, timeout_ms)?;
        cluster.await_metadata(&topic.name, |partitions| partitions == 0);
        deleted.push(&topic.name);
        if !args.json && printed.is_ok() {
            printed = print_line(&format!("deleted topic `{}`", topic.name));
        }
        Ok(())
    });
    if args.json {
        printed = print_json(&json!({ "deleted": deleted, "missing": missing }));
    }
    result.and(printed)
}

/// Builds the confirmation prompt, with what would be lost as far as the cluster reports it.
fn question(cluster: &mut Cluster, topics: &[TopicInfo]) -> String {
    let losses = topics.iter().map(|topic| {
        let indexes = topic.indexes();
        let records = match ranges(cluster, topic, &indexes, false).and_then(all_of) {
            Ok(ranges) => {
                let offsets = ranges.into_iter().map(|(index, it)| (index, it.0..it.1));
                let counts = count_records(cluster, topic, &offsets.collect_compact(), &Unlimited);
                counts.into_values().sum::<RecordCount>().to_string()
            }
            Err(_) => "all its records".to_owned(),
        };
        format!("`{}` with {records}", topic.name)
    });
    let losses: Vec<String> = losses.collect();
    format!("Delete topic {}?", losses.join(" and "))
}
