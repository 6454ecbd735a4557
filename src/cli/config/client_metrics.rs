//! `ringmain config client-metrics`.

use clap::Args;
use serde::Serialize;

use ringmain_base::units::parse_seconds;
use ringmain_client::configs::{ConfigChange, Resource};
use ringmain_client::{Client, ClientError};
use ringmain_command::output::{print_json, print_line, print_lines};
use ringmain_command::{Column, ConnectArgs, Failure, Listing, print_notice};
use ringmain_config::client_metrics::{INTERVAL, MATCH, METRICS};

/// Show or change the subscriptions by which clients push their metrics.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain config client-metrics                   # list the subscriptions
  ringmain config client-metrics all --metrics '*' --interval 30s
  ringmain config client-metrics billing --metrics org.apache.kafka.producer. --match 'client_id=billing-.*'
  ringmain config client-metrics billing --delete

What clients push appears in /metrics and on the console's Clients page. Restart the clients that
were running before the first subscription.")]
pub(super) struct ClientMetricsArgs {
    /// The subscription [default: list all]
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// Prefixes of metric names, separated by commas, or * for all
    #[arg(long, value_name = "PREFIXES", requires = "name")]
    metrics: Option<String>,
    /// How often clients push [default: 5m]
    #[arg(long, value_name = "SECONDS", value_parser = parse_seconds, requires = "name")]
    interval: Option<f64>,
    /// Only the clients that match all of these, separated by commas; '' for all clients
    #[arg(long = "match", value_name = "ATTRIBUTE=PATTERN", requires = "name")]
    matching: Option<String>,
    /// Delete the subscription
    #[arg(long, requires = "name", conflicts_with_all = ["metrics", "interval", "matching"])]
    delete: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Debug, Serialize)]
struct Row {
    name: String,
    metrics: Vec<String>,
    interval_ms: Option<u32>,
    #[serde(rename = "match")]
    matching: Vec<String>,
}

pub fn run(args: &ClientMetricsArgs) -> Result<(), Failure> {
    let mut cluster = args.connect.connect()?;
    let mut names = cluster.with_retries(|it| it.home().client_subscriptions())?;
    let is_first = names.is_empty();
    let changes = changes(args);
    if let Some(name) = &args.name {
        if !names.contains(name) && args.metrics.is_none() {
            return Err(Failure::run(format!(
                "there is no subscription `{name}`; create one with --metrics, or leave out the name to list them"
            )));
        }
        if args.delete {
            args.connect.target(&mut cluster).announce();
        }
        if !changes.is_empty() {
            cluster.with_failover(|it| it.home().alter_client_subscription(name, &changes))?;
            // Wait for all brokers, so that each offers the telemetry APIs to a client that starts next.
            cluster
                .await_brokers(|it| Ok(it.client_subscriptions()?.contains(name) != args.delete));
            if is_first {
                print_notice("clients that are running already push only after a restart");
            }
        }
        names = Vec::from_iter((!args.delete).then(|| name.clone()));
    }
    let mut rows = Vec::new();
    for name in names {
        rows.push(cluster.with_retries(|it| describe(it.home(), &name))?);
    }
    match &args.name {
        _ if args.json => print_json(&rows),
        Some(name) if args.delete => print_line(&format!("deleted subscription `{name}`")),
        _ => print(&rows),
    }
}

fn changes(args: &ClientMetricsArgs) -> Vec<ConfigChange> {
    let interval_ms = args.interval.map(|it| (it * 1000.0).round().to_string());
    let values = [
        (METRICS, args.metrics.clone()),
        (INTERVAL, interval_ms),
        (MATCH, args.matching.clone()),
    ];
    let changes = values
        .into_iter()
        .filter_map(|(key, value)| match args.delete {
            true => Some(ConfigChange::Unset(key.to_owned())),
            false => Some(ConfigChange::Set(key.to_owned(), value?)),
        });
    changes.collect()
}

fn describe(client: &mut Client, name: &str) -> Result<Row, ClientError> {
    let configs = client.describe_configs(Resource::ClientMetrics(name), None)?;
    let value = |key: &str| configs.iter().find(|it| it.name == key)?.value.as_deref();
    let list = |key| {
        let items = value(key).unwrap_or_default().split_terminator(',');
        items.map(str::to_owned).collect()
    };
    Ok(Row {
        name: name.to_owned(),
        metrics: list(METRICS),
        interval_ms: value(INTERVAL).and_then(|it| it.parse().ok()),
        matching: list(MATCH),
    })
}

fn print(rows: &[Row]) -> Result<(), Failure> {
    if rows.is_empty() {
        return print_line(
            "no subscriptions; create one with `ringmain config client-metrics all --metrics '*'`",
        );
    }
    let mut listing = Listing::new(&["NAME", "INTERVAL", "MATCH", "METRICS"].map(Column::Text));
    let joined = |items: &[String]| match items {
        [] => "-".to_owned(),
        _ => items.join(","),
    };
    for row in rows {
        let interval = row
            .interval_ms
            .map(|it| format!("{}s", f64::from(it) / 1000.0));
        listing.row([
            &*row.name,
            interval.as_deref().unwrap_or("-"),
            &joined(&row.matching),
            &joined(&row.metrics),
        ]);
    }
    print_lines(&listing.text())
}
