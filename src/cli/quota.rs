//! `ringmain quota`: limits for users, client ids and addresses.

use std::net::IpAddr;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde::Serialize;

use ringmain_base::compact::CollectCompact;
use ringmain_base::text::counted;
use ringmain_base::units::{parse_bytes, show_bytes};
use ringmain_client::Cluster;
use ringmain_client::quotas::{Entity, Limits, check_new_entity};
use ringmain_command::output::{print_json, print_lines, print_result};
use ringmain_command::{Column, ConnectArgs, Failure, Listing};
use ringmain_security::quota::{QuotaEntity, QuotaKey};

/// List, set and delete quotas of users, client ids and IP addresses.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain quota set --user alice --producer-byte-rate 10MiB
  ringmain quota list
  ringmain quota delete --user alice

A quota holds for each broker separately. The most specific one applies.")]
pub(super) struct QuotaArgs {
    #[command(subcommand)]
    command: QuotaCommand,
}

#[derive(Debug, Subcommand)]
enum QuotaCommand {
    /// List quotas: all, or those that name a user, client id or address.
    #[command(
        after_help = "Examples:\n  ringmain quota list\n  ringmain quota list --user alice --json"
    )]
    List(CommonArgs),
    Set(SetArgs),
    Delete(DeleteArgs),
}

#[derive(Debug, Args)]
struct CommonArgs {
    /// A user's name, without `User:`
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    user: Option<String>,
    /// Each user that has no quota of its own
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// A client id; with a user, only that user's clients
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    client_id: Option<String>,
    /// Each client id that has no quota of its own
    #[arg(long, conflicts_with = "client_id")]
    default_client_id: bool,
    /// An IP address
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = CLIENT_OPTIONS)]
    ip: Option<IpAddr>,
    /// Each address that has no quota of its own
    #[arg(long, conflicts_with = "ip", conflicts_with_all = CLIENT_OPTIONS)]
    default_ip: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

const CLIENT_OPTIONS: [&str; 4] = ["user", "default_user", "client_id", "default_client_id"];

/// Set quotas. The entity's other quotas stay.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain quota set --user alice --producer-byte-rate 10MiB --consumer-byte-rate 50MiB
  ringmain quota set --user alice --client-id backfill --request-percentage 25
  ringmain quota set --default-user --producer-byte-rate 1MiB
  ringmain quota set --default-ip --connection-creation-rate 100")]
struct SetArgs {
    /// Bytes per second that may be produced, such as 10MiB
    #[arg(long, value_name = "BYTES", value_parser = parse_byte_rate)]
    producer_byte_rate: Option<f64>,
    /// Bytes per second that may be fetched, such as 50MiB
    #[arg(long, value_name = "BYTES", value_parser = parse_byte_rate)]
    consumer_byte_rate: Option<f64>,
    /// Time for handling requests, in percent of one thread
    #[arg(long, value_name = "PERCENT", value_parser = parse_positive)]
    request_percentage: Option<f64>,
    /// Partitions per second that may be created or deleted
    #[arg(long, value_name = "RATE", value_parser = parse_positive)]
    controller_mutation_rate: Option<f64>,
    /// New connections per second; the only quota of an address
    #[arg(long, value_name = "RATE", value_parser = clap::value_parser!(i32).range(1..))]
    connection_creation_rate: Option<i32>,
    #[command(flatten)]
    common: CommonArgs,
}

/// Delete some or all quotas of a user, client id or address.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain quota delete --user alice
  ringmain quota delete --default-user producer-byte-rate --yes")]
struct DeleteArgs {
    /// The quotas to delete, such as producer-byte-rate [default: all]
    #[arg(value_name = "QUOTA", value_parser = parse_key)]
    keys: Vec<QuotaKey>,
    /// Do not ask for confirmation
    #[arg(long, short = 'y')]
    yes: bool,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Serialize)]
struct Row {
    entity: Entity,
    quotas: Limits,
}

impl CommonArgs {
    fn entity(&self) -> Entity {
        let ip = self.ip.map(|it| it.to_canonical().to_string());
        [
            (QuotaEntity::USER, self.user.clone(), self.default_user),
            (
                QuotaEntity::CLIENT_ID,
                self.client_id.clone(),
                self.default_client_id,
            ),
            (QuotaEntity::IP, ip, self.default_ip),
        ]
        .into_iter()
        .filter(|(_, name, is_default)| name.is_some() || *is_default)
        .map(|(kind, name, _)| (kind.to_owned(), name))
        .collect_compact()
    }

    fn required_entity(&self) -> Result<Entity, Failure> {
        let entity = self.entity();
        if entity.is_empty() {
            return Err(Failure::usage(
                "give --user, --client-id or --ip, or --default-user, --default-client-id or --default-ip",
            ));
        }
        Ok(entity)
    }
}

pub fn run(args: QuotaArgs) -> Result<(), Failure> {
    match args.command {
        QuotaCommand::List(args) => list(&args),
        QuotaCommand::Set(args) => set(&args),
        QuotaCommand::Delete(args) => delete(&args),
    }
}

fn list(args: &CommonArgs) -> Result<(), Failure> {
    let rows = find(&mut args.connect.connect()?, &args.entity())?;
    print_result(args.json, &rows, || table(&rows))
}

fn set(args: &SetArgs) -> Result<(), Failure> {
    let entity = args.common.required_entity()?;
    check_new_entity(&entity).map_err(Failure::usage)?;
    let given = [
        (QuotaKey::ProducerByteRate, args.producer_byte_rate),
        (QuotaKey::ConsumerByteRate, args.consumer_byte_rate),
        (QuotaKey::RequestPercentage, args.request_percentage),
        (
            QuotaKey::ControllerMutationRate,
            args.controller_mutation_rate,
        ),
        (
            QuotaKey::ConnectionCreationRate,
            args.connection_creation_rate.map(f64::from),
        ),
    ];
    let quotas: Limits = given
        .into_iter()
        .filter_map(|(key, limit)| Some((key.name().to_owned(), limit?)))
        .collect_compact();
    if quotas.is_empty() {
        return Err(Failure::usage(
            "give a quota, such as --producer-byte-rate 10MiB",
        ));
    }
    let is_address = entity.contains_key(QuotaEntity::IP);
    if quotas
        .keys()
        .any(|key| is_address != (key == QuotaKey::ConnectionCreationRate.name()))
    {
        return Err(Failure::usage(
            "--connection-creation-rate is for --ip and --default-ip, and the other quotas are for users and client ids",
        ));
    }
    let mut cluster = args.common.connect.connect()?;
    args.common.connect.target(&mut cluster).announce();
    apply(&mut cluster, &args.common, Row { entity, quotas }, true)
}

fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    let entity = args.common.required_entity()?;
    let mut cluster = args.common.connect.connect()?;
    let is_wanted = |key: &str| args.keys.is_empty() || args.keys.iter().any(|it| it.name() == key);
    let row = find(&mut cluster, &entity)?
        .into_iter()
        .filter(|row| row.entity.len() == entity.len())
        .find_map(|mut row| {
            row.quotas.retain(|key, _| is_wanted(key));
            (!row.quotas.is_empty()).then_some(row)
        })
        .ok_or_else(|| {
            Failure::run("no quota matches; `ringmain quota list` shows what there is")
        })?;
    let question = || {
        let keys: Vec<&str> = row.quotas.keys().map(String::as_str).collect();
        format!("Delete {}?", keys.join(" and "))
    };
    args.common
        .connect
        .target(&mut cluster)
        .confirm(args.yes, question, "nothing was deleted")?;
    apply(&mut cluster, &args.common, row, false)
}

/// Returns the entities that have all components of `wanted`.
fn find(cluster: &mut Cluster, wanted: &Entity) -> Result<Vec<Row>, Failure> {
    // Kafka stores an address as it was written, so compare canonical forms.
    let address =
        |name: &Option<String>| Some(name.as_ref()?.parse::<IpAddr>().ok()?.to_canonical());
    let has = |entity: &Entity, kind: &str, name: &Option<String>| {
        entity.get(kind).is_some_and(|it| {
            it == name
                || (kind == QuotaEntity::IP && name.is_some() && address(it) == address(name))
        })
    };
    let all = cluster.with_retries(|it| it.home().quotas())?.into_iter();
    Ok(all
        .filter(|(entity, _)| wanted.iter().all(|(kind, name)| has(entity, kind, name)))
        .map(|(entity, quotas)| Row { entity, quotas })
        .collect())
}

/// Sets or deletes the row's quotas, and shows them.
fn apply(cluster: &mut Cluster, args: &CommonArgs, row: Row, is_set: bool) -> Result<(), Failure> {
    let changes: Vec<(&str, Option<f64>)> = row
        .quotas
        .iter()
        .map(|(key, limit)| (key.as_str(), is_set.then_some(*limit)))
        .collect();
    cluster.change_quotas(&row.entity, &changes)?;
    if args.json {
        return print_json(&row);
    }
    let verb = if is_set { "set" } else { "deleted" };
    let count = counted(row.quotas.len() as u64, "quota");
    print_lines(&format!("{verb} {count}:\n{}", table(&[row])))
}

fn table(rows: &[Row]) -> String {
    let mut listing = Listing::new(&[
        Column::Text("USER"),
        Column::Text("CLIENT-ID"),
        Column::Text("IP"),
        Column::Text("QUOTA"),
        Column::Number("LIMIT"),
    ]);
    for row in rows {
        let [user, client_id, ip] = [QuotaEntity::USER, QuotaEntity::CLIENT_ID, QuotaEntity::IP]
            .map(|kind| {
                row.entity
                    .get(kind)
                    .map_or("-", |it| it.as_deref().unwrap_or("<default>"))
            });
        for (key, limit) in &row.quotas {
            let limit = match QuotaKey::from_name(key) {
                Some(QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate) => {
                    format!("{}/s", show_bytes(*limit as u64))
                }
                Some(QuotaKey::RequestPercentage) => format!("{limit} %"),
                Some(_) => format!("{limit}/s"),
                None => limit.to_string(),
            };
            listing.row([user, client_id, ip, key, &limit]);
        }
    }
    listing.text()
}

fn parse_byte_rate(text: &str) -> Result<f64, String> {
    match parse_bytes(text.strip_suffix("/s").unwrap_or(text))? {
        0 => Err("give a rate above 0".to_owned()),
        bytes => Ok(bytes as f64),
    }
}

fn parse_positive(text: &str) -> Result<f64, &'static str> {
    let number = text.parse::<f64>().ok();
    number
        .filter(|it| it.is_finite() && *it > 0.0)
        .ok_or("give a number above 0")
}

fn parse_key(text: &str) -> Result<QuotaKey, String> {
    QuotaKey::from_name(&text.replace('-', "_")).ok_or_else(|| {
        format!(
            "use one of {}",
            QuotaKey::ALL.map(QuotaKey::name).join(", ")
        )
    })
}
