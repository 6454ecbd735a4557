//! `ringmain txn`: lists and describes transactions, and aborts hanging ones.

use clap::{Args, Subcommand, ValueEnum};
use jiff::tz::TimeZone;
use serde::Serialize;
use serde_json::json;

use ringmain_base::TimestampMs;
use ringmain_base::text::{counted, printable};
use ringmain_client::groups::KeyType;
use ringmain_client::hanging::HangingTransaction;
use ringmain_client::transactions::{TransactionInfo, TransactionListing};
use ringmain_client::{Cluster, hanging};
use ringmain_command::output::{print_json, print_line, print_lines, print_result};
use ringmain_command::when::{parse_time, show_time};
use ringmain_command::{Column, ConnectArgs, Failure, Listing, print_notice};

/// List, describe and abort transactions.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain txn list --state Ongoing
  ringmain txn describe billing-1
  ringmain txn find-hanging                        # transactions that block read_committed consumers
  ringmain txn abort billing-1")]
pub struct TxnArgs {
    #[command(subcommand)]
    command: TxnCommand,
}

#[derive(Debug, Subcommand)]
enum TxnCommand {
    #[command(visible_alias = "ls")]
    List(ListArgs),
    Describe(DescribeArgs),
    FindHanging(HangingArgs),
    Abort(AbortArgs),
}

/// A transaction's state, as the protocol names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "PascalCase")]
enum State {
    Empty,
    Ongoing,
    PrepareCommit,
    PrepareAbort,
    CompleteCommit,
    CompleteAbort,
    PrepareEpochFence,
    Dead,
}

/// List transactional ids with the state of their last transaction.
#[derive(Debug, Args)]
struct ListArgs {
    /// Only transactions in this state; can be repeated
    #[arg(long, value_enum, ignore_case = true)]
    state: Vec<State>,
    /// Only transactions started before this time, such as -15m
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    before: Option<TimestampMs>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Show a transactional ID's producer and the partitions in its open transaction.
#[derive(Debug, Args)]
struct DescribeArgs {
    /// Transactional ID to describe
    #[arg(value_name = "TRANSACTIONAL_ID")]
    id: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Find transactions that are open in a partition but unknown to the coordinator. They block
/// consumers with isolation.level=read_committed.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain txn find-hanging --topic orders
  ringmain txn abort --topic orders --partition 3 --start-offset 1200")]
struct HangingArgs {
    /// Only this topic; can be repeated [default: all topics]
    #[arg(long)]
    topic: Vec<String>,
    /// Only transactions with no writes since this time
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true, default_value = "-15m")]
    before: TimestampMs,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Abort a transactional ID's transaction and fence its producer, or abort a hanging transaction
/// in one partition.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain txn abort billing-1
  ringmain txn abort --topic orders --partition 3 --start-offset 1200

`ringmain txn find-hanging` lists hanging transactions. On a terminal, asks for confirmation unless
--yes is set.")]
struct AbortArgs {
    /// Transactional ID whose transaction to abort
    #[arg(
        value_name = "TRANSACTIONAL_ID",
        required_unless_present = "topic",
        conflicts_with = "topic"
    )]
    id: Option<String>,
    /// Topic of the hanging transaction
    #[arg(long, requires_all = ["partition", "start_offset"])]
    topic: Option<String>,
    /// Partition of the hanging transaction
    #[arg(long, short, requires = "topic")]
    partition: Option<i32>,
    /// The first offset of the transaction in the partition
    #[arg(long, value_name = "OFFSET", requires = "topic")]
    start_offset: Option<i64>,
    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub fn run(args: TxnArgs) -> Result<(), Failure> {
    match args.command {
        TxnCommand::List(args) => list(&args),
        TxnCommand::Describe(args) => describe(&args),
        TxnCommand::FindHanging(args) => find_hanging(&args),
        TxnCommand::Abort(args) => abort(&args),
    }
}

fn list(args: &ListArgs) -> Result<(), Failure> {
    let longer_than_ms = args.before.map_or(-1, |before| {
        TimestampMs::now().0.saturating_sub(before.0).max(0)
    });
    let states = args.state.iter().filter_map(ValueEnum::to_possible_value);
    let states: Vec<String> = states.map(|state| state.get_name().to_owned()).collect();
    let list = |it: &mut Cluster| it.transactions(&states, longer_than_ms);
    let mut cluster = args.connect.connect()?;
    let (transactions, missing) = cluster.with_all_coordinators(KeyType::Transaction, list)?;
    match args.json {
        true => print_json(&transactions)?,
        false if !transactions.is_empty() => print_transactions(transactions)?,
        false if missing.is_none() => print_line("there are no such transactions")?,
        false => {}
    }
    match missing {
        Some(missing) => Err(Failure::run(format!(
            "transactions may be missing: {missing}"
        ))),
        None => Ok(()),
    }
}

fn print_transactions(transactions: Vec<TransactionListing>) -> Result<(), Failure> {
    let mut listing = Listing::new(&[
        Column::Text("TRANSACTIONAL ID"),
        Column::Text("STATE"),
        Column::Number("PRODUCER"),
    ]);
    for transaction in transactions {
        let producer = transaction.producer_id.to_string();
        listing.row([transaction.id, transaction.state, producer]);
    }
    print_lines(&listing.text())
}

#[derive(Debug, Serialize)]
struct DescribedTransaction<'a> {
    id: &'a str,
    state: &'a str,
    producer_id: i64,
    producer_epoch: i16,
    timeout_ms: i32,
    started_at_ms: Option<i64>,
    partitions: &'a [(String, i32)],
}

fn describe(args: &DescribeArgs) -> Result<(), Failure> {
    let info = find(&mut args.connect.connect()?, &args.id)?;
    if args.json {
        return print_json(&DescribedTransaction {
            id: &args.id,
            state: &info.state,
            producer_id: info.producer_id,
            producer_epoch: info.producer_epoch,
            timeout_ms: info.timeout_ms,
            started_at_ms: Some(info.started_at_ms).filter(|at| *at >= 0),
            partitions: &info.partitions,
        });
    }
    let began = match info.started_at_ms {
        ..0 => String::new(),
        at => format!(
            ", began {}",
            show_time(TimestampMs(at), &TimeZone::system())
        ),
    };
    let mut text = format!(
        "transactional id `{}`: {}{began}, producer {} in epoch {}, times out after {} s",
        printable(&args.id),
        printable(&info.state),
        info.producer_id,
        info.producer_epoch,
        f64::from(info.timeout_ms) / 1000.0
    );
    if !info.partitions.is_empty() {
        let mut listing = Listing::new(&[Column::Text("TOPIC"), Column::Number("PARTITION")]);
        for (topic, partition) in &info.partitions {
            listing.row([topic.as_str(), &partition.to_string()]);
        }
        text.push_str("\n\n");
        text.push_str(&listing.text());
    }
    print_lines(&text)
}

fn find(cluster: &mut Cluster, id: &str) -> Result<TransactionInfo, Failure> {
    let info = cluster.transaction(id)?;
    info.ok_or_else(|| {
        Failure::run(format!(
            "there is no transactional id `{id}`; `ringmain txn list` shows what there is"
        ))
    })
}

fn find_hanging(args: &HangingArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    let topics = match args.topic.is_empty() {
        true => cluster.info()?.topics,
        false => {
            let topics = args.topic.iter().map(|topic| cluster.topic(topic));
            topics.collect::<Result<_, _>>()?
        }
    };
    let mut unchecked = 0;
    let mut warn = |reason: String| {
        unchecked += 1;
        print_notice(&reason);
    };
    let hanging =
        hanging::find(&mut cluster, &topics, args.before, &mut warn).map_err(Failure::run)?;
    match args.json {
        true => print_json(&hanging)?,
        false if !hanging.is_empty() => print_hanging(hanging)?,
        false if unchecked == 0 => print_line("no transaction hangs")?,
        false => {}
    }
    match unchecked {
        0 => Ok(()),
        count => Err(Failure::run(format!(
            "{} could not be checked",
            counted(count, "partition")
        ))),
    }
}

fn print_hanging(hanging: Vec<HangingTransaction>) -> Result<(), Failure> {
    let mut listing = Listing::new(&[
        Column::Text("TOPIC"),
        Column::Number("PARTITION"),
        Column::Number("START OFFSET"),
        Column::Number("PRODUCER"),
        Column::Text("LAST WRITTEN"),
    ]);
    for transaction in hanging {
        listing.row([
            transaction.topic,
            transaction.partition.to_string(),
            transaction.start_offset.to_string(),
            transaction.producer_id.to_string(),
            show_time(
                TimestampMs(transaction.last_written_ms),
                &TimeZone::system(),
            ),
        ]);
    }
    print_lines(&listing.text())
}

fn abort(args: &AbortArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    if let Some(id) = &args.id {
        let info = find(&mut cluster, id)?;
        let question = || {
            format!(
                "Abort the transaction of `{id}` ({}) and fence its producer?",
                info.state
            )
        };
        args.connect
            .target(&mut cluster)
            .confirm(args.yes, question, "nothing was aborted")?;
        cluster.fence(id)?;
        if args.json {
            let aborted = info.state == "Ongoing";
            return print_json(&json!({"id": id, "former_state": info.state, "aborted": aborted}));
        }
        return print_line(&match info.state.as_str() {
            "Ongoing" => format!("the producer of `{id}` is fenced, and its transaction aborted"),
            state => format!(
                "the producer of `{id}` is fenced; its last transaction had ended before (state {state})"
            ),
        });
    }
    let (Some(topic), Some(partition), Some(offset)) =
        (&args.topic, args.partition, args.start_offset)
    else {
        return Err(Failure::usage(
            "name a transactional id, or --topic, --partition and --start-offset",
        ));
    };
    let topic = cluster.topic(topic)?;
    let writer = hanging::writer_at(&mut cluster, &topic, partition, offset)?;
    let writer = writer.ok_or_else(|| {
        Failure::run(format!(
            "no transaction begins at offset {offset} of {}-{partition}; `ringmain txn find-hanging` shows those that hang",
            topic.name
        ))
    })?;
    let question = || {
        let producer = writer.producer_id;
        format!(
            "Abort the transaction of producer {producer} in {}-{partition}?",
            topic.name
        )
    };
    args.connect
        .target(&mut cluster)
        .confirm(args.yes, question, "nothing was aborted")?;
    cluster.abort_writer(&topic, &writer)?;
    let result = json!({
        "topic": topic.name,
        "partition": partition,
        "start_offset": offset,
        "producer_id": writer.producer_id,
        "aborted": true,
    });
    print_result(args.json, &result, || {
        format!(
            "aborted the transaction in {}-{partition}",
            printable(&topic.name)
        )
    })
}
