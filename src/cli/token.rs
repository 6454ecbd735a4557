//! `ringmain token`: delegation tokens. Commands name a token by its id, and fetch the HMAC that the requests need.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use clap::{Args, Subcommand};
use jiff::tz::TimeZone;
use serde::Serialize;
use serde_json::json;

use ringmain_base::TimestampMs;
use ringmain_base::compact::SortCompact;
use ringmain_client::Cluster;
use ringmain_client::tokens::Token;
use ringmain_command::options::parse_timeout;
use ringmain_command::output::{print_json, print_line, print_result};
use ringmain_command::when::show_time;
use ringmain_command::{Column, ConnectArgs, Failure, Listing, print_notice};
use ringmain_security::acl::validation::{parse_new_principal, parse_principal};

/// Create, list, renew and expire delegation tokens.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain token create --renewer User:scheduler --command-config alice.properties
  ringmain token list
  ringmain token renew ID
  ringmain token expire ID

A token is a short-lived SCRAM log-in with its owner's ACLs. Its ID is the user name, and its HMAC
the password. The brokers need a delegation.token.secret.key.")]
pub(super) struct TokenArgs {
    #[command(subcommand)]
    command: TokenCommand,
}

#[derive(Debug, Subcommand)]
enum TokenCommand {
    Create(CreateArgs),
    #[command(visible_alias = "ls")]
    List(ListArgs),
    Renew(RenewArgs),
    Expire(ExpireArgs),
}

#[derive(Debug, Args)]
struct CommonArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Create a token.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain token create --show-hmac
  ringmain token create --owner User:etl --renewer User:scheduler --max-lifetime 12h")]
struct CreateArgs {
    /// Whose ACLs and quotas the token has, such as User:etl [default: the logged-in user]
    #[arg(long, value_name = "PRINCIPAL", value_parser = parse_new_principal)]
    owner: Option<String>,
    /// Who else may renew and expire it; can be repeated
    #[arg(long, value_name = "PRINCIPAL", value_parser = parse_new_principal)]
    renewer: Vec<String>,
    /// How long it can be renewed [default and limit: delegation.token.max.lifetime.ms]
    #[arg(long, value_name = "SECONDS", value_parser = parse_period_ms)]
    max_lifetime: Option<i64>,
    /// Also print the HMAC, which is the token's password
    #[arg(long)]
    show_hmac: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// List the tokens that the logged-in user may see.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain token list --owner User:etl
  ringmain token list ID --show-hmac --json | jq -r '.[0].hmac'")]
struct ListArgs {
    /// Only this token
    id: Option<String>,
    /// Only the tokens of this owner
    #[arg(long, value_name = "PRINCIPAL", value_parser = parse_principal, conflicts_with = "id")]
    owner: Option<String>,
    /// Also print the HMACs, which are the tokens' passwords
    #[arg(long)]
    show_hmac: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// Extend a token, up to its maximum lifetime.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ringmain token renew ID\n  ringmain token renew ID --for 2h")]
struct RenewArgs {
    /// The token's ID
    id: String,
    /// How long it is valid from now [default: delegation.token.expiry.time.ms]
    #[arg(long = "for", value_name = "SECONDS", value_parser = parse_period_ms)]
    period: Option<i64>,
    #[command(flatten)]
    common: CommonArgs,
}

/// Revoke a token, now or after a time.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  ringmain token expire ID\n  ringmain token expire ID --in 10m"
)]
struct ExpireArgs {
    /// The token's ID
    id: String,
    /// Let it expire after this time [default: delete it now]
    #[arg(long = "in", value_name = "SECONDS", value_parser = parse_period_ms)]
    period: Option<i64>,
    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Serialize)]
struct Row<'a> {
    id: &'a str,
    owner: &'a str,
    requester: &'a str,
    renewers: &'a [String],
    issued_at_ms: i64,
    expires_at_ms: i64,
    renewable_until_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    hmac: Option<String>,
}

impl<'a> Row<'a> {
    fn new(token: &'a Token, show_hmac: bool) -> Self {
        Self {
            id: &token.id,
            owner: &token.owner,
            requester: &token.requester,
            renewers: &token.renewers,
            issued_at_ms: token.issued_at_ms,
            expires_at_ms: token.expires_at_ms,
            renewable_until_ms: token.renewable_until_ms,
            hmac: show_hmac.then(|| BASE64_STANDARD.encode(&token.hmac)),
        }
    }
}

pub fn run(args: TokenArgs) -> Result<(), Failure> {
    match args.command {
        TokenCommand::Create(args) => create(&args),
        TokenCommand::List(args) => list(&args),
        TokenCommand::Renew(args) => renew(&args),
        TokenCommand::Expire(args) => expire(&args),
    }
}

fn create(args: &CreateArgs) -> Result<(), Failure> {
    let mut cluster = args.common.connect.connect()?;
    cluster.discover()?;
    // Not retried, because a request whose response was lost may have created a token.
    let token =
        cluster
            .home()
            .create_token(args.owner.as_deref(), &args.renewer, args.max_lifetime)?;
    await_expiry(&cluster, &token.id, Some(token.expires_at_ms));
    let rows = [Row::new(&token, args.show_hmac)];
    print_result(args.common.json, &rows[0], || table(&rows))?;
    if !args.show_hmac && !args.common.json {
        print_notice(&format!(
            "`ringmain token list {} --show-hmac` shows its password",
            token.id
        ));
    }
    Ok(())
}

fn list(args: &ListArgs) -> Result<(), Failure> {
    let mut cluster = args.common.connect.connect()?;
    let mut tokens = match &args.id {
        Some(id) => vec![find(&mut cluster, id)?],
        None => cluster.with_retries(|it| it.home().tokens())?,
    };
    tokens.retain(|it| args.owner.as_ref().is_none_or(|owner| it.owner == *owner));
    tokens.sort_compact_by(|a, b| (a.issued_at_ms, &a.id).cmp(&(b.issued_at_ms, &b.id)));
    let rows = Vec::from_iter(tokens.iter().map(|it| Row::new(it, args.show_hmac)));
    print_result(args.common.json, &rows, || table(&rows))
}

fn renew(args: &RenewArgs) -> Result<(), Failure> {
    let mut cluster = args.common.connect.connect()?;
    let token = find(&mut cluster, &args.id)?;
    let expiry_ms = cluster.with_failover(|it| it.home().renew_token(&token, args.period))?;
    await_expiry(&cluster, &token.id, Some(expiry_ms));
    if expiry_ms >= token.renewable_until_ms {
        print_notice(
            "the token has reached its maximum lifetime; create another before it expires",
        );
    }
    report(&args.common, &token.id, Some(expiry_ms))
}

fn expire(args: &ExpireArgs) -> Result<(), Failure> {
    let mut cluster = args.common.connect.connect()?;
    let token = find(&mut cluster, &args.id)?;
    let question = || format!("Expire token {} of {}?", token.id, token.owner);
    args.common.connect.target(&mut cluster).confirm(
        args.yes,
        question,
        "the token is unchanged",
    )?;
    let expiry_ms = cluster.with_failover(|it| it.home().expire_token(&token, args.period))?;
    let expiry_ms = args.period.map(|_| expiry_ms);
    await_expiry(&cluster, &token.id, expiry_ms);
    report(&args.common, &token.id, expiry_ms)
}

fn find(cluster: &mut Cluster, id: &str) -> Result<Token, Failure> {
    let tokens = cluster.with_retries(|it| it.home().tokens())?;
    // The error omits the argument, because it may be an HMAC.
    tokens.into_iter().find(|it| it.id == id).ok_or_else(|| {
        Failure::run(
            "there is no token with that ID, or this user may not see it; `ringmain token list` shows the IDs",
        )
    })
}

/// Waits briefly until the brokers show this expiry time or, for `None`, have dropped the token.
fn await_expiry(cluster: &Cluster, id: &str, expiry_ms: Option<i64>) {
    cluster.await_brokers(|client| {
        let token = client.tokens()?.into_iter().find(|it| it.id == id);
        Ok(token.map(|it| it.expires_at_ms) == expiry_ms)
    });
}

/// `expiry_ms` is `None` for a token that was deleted.
fn report(args: &CommonArgs, id: &str, expiry_ms: Option<i64>) -> Result<(), Failure> {
    if args.json {
        return print_json(&json!({ "id": id, "expires_at_ms": expiry_ms }));
    }
    print_line(&match expiry_ms {
        Some(expiry_ms) => format!("token {id} expires at {}", time(expiry_ms)),
        None => format!("revoked token {id}"),
    })
}

fn table(rows: &[Row<'_>]) -> String {
    let mut titles = vec!["ID", "OWNER", "RENEWERS", "EXPIRES", "RENEWABLE UNTIL"];
    titles.extend(rows.iter().any(|it| it.hmac.is_some()).then_some("HMAC"));
    let mut listing = Listing::new(&Vec::from_iter(titles.into_iter().map(Column::Text)));
    for row in rows {
        let renewers = match row.renewers {
            [] => "-".to_owned(),
            renewers => renewers.join(","),
        };
        let cells = [
            row.id.to_owned(),
            row.owner.to_owned(),
            renewers,
            time(row.expires_at_ms),
            time(row.renewable_until_ms),
        ];
        listing.row(cells.iter().chain(&row.hmac));
    }
    listing.text()
}

fn time(timestamp_ms: i64) -> String {
    show_time(TimestampMs(timestamp_ms), &TimeZone::system())
}

fn parse_period_ms(text: &str) -> Result<i64, String> {
    Ok(i64::try_from(parse_timeout(text)?.as_millis()).unwrap_or(i64::MAX))
}
