//! `ringmain cluster features`.

use std::collections::BTreeMap;

use clap::Args;

use crate::controllers::ControllerArgs;
use ringmain_client::features::{Feature, LevelChange};
use ringmain_command::options::parse_pair;
use ringmain_command::output::{Consent, print_result};
use ringmain_command::{Column, ConnectArgs, Failure, Listing, print_notice};

/// Show or change the cluster's feature levels.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ringmain cluster features
  ringmain cluster features share.version=2
  ringmain cluster features share.version=0 --yes       # turn share groups off

Level 0 turns a feature off. Lowering a level asks for confirmation, and needs --yes without a
terminal.")]
pub(super) struct FeaturesArgs {
    /// Levels to set
    #[arg(value_name = "FEATURE=LEVEL", value_parser = parse_level)]
    levels: Vec<(String, i16)>,
    /// Have the cluster check the change without applying it
    #[arg(long, requires = "levels")]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    controllers: ControllerArgs,
}

pub fn run(args: &FeaturesArgs) -> Result<(), Failure> {
    let mut cluster = args.controllers.connect(&args.connect)?;
    let mut features = cluster.with_retries(|it| it.home().features())?;
    // If a name is repeated, its last level wins.
    let wanted = BTreeMap::from_iter(args.levels.iter().map(|(name, it)| (name.as_str(), *it)));
    let changes = changes(&features, &wanted)?;
    if !changes.is_empty() {
        cluster.with_failover(|it| it.home().update_features(&changes, true))?;
        let lowered = changes.iter().filter(|it| it.is_downgrade);
        let lowered = Vec::from_iter(lowered.map(|it| format!("{} to {}", it.name, it.level)));
        for feature in &mut features {
            feature.level = *wanted.get(&*feature.name).unwrap_or(&feature.level);
        }
        if args.dry_run {
            print_notice("the cluster would accept these levels; nothing was changed");
        } else {
            let target = args.connect.target(&mut cluster);
            if lowered.is_empty() {
                target.announce();
            } else {
                let lowered = lowered.join(" and ");
                let question =
                    || format!("Clients that need a higher level stop working. Lower {lowered}?");
                let consent = Consent::required_unless(args.yes);
                target.confirm(consent, question, "no level was changed")?;
            }
            cluster.with_failover(|it| it.home().update_features(&changes, false))?;
            cluster.await_brokers(|client| {
                let is_set = |it: &Feature| wanted.get(&*it.name).is_none_or(|to| *to == it.level);
                Ok(client.features()?.iter().all(is_set))
            });
        }
    }
    print_result(args.json, &features, || table(&features))
}

fn changes<'a>(
    features: &[Feature],
    wanted: &BTreeMap<&'a str, i16>,
) -> Result<Vec<LevelChange<'a>>, Failure> {
    let change = |(&name, &level): (&&'a str, &i16)| {
        let feature = features.iter().find(|it| it.name == name).ok_or_else(|| {
            Failure::run(format!(
                "there is no feature `{name}`; `ringmain cluster features` lists them"
            ))
        })?;
        Ok(LevelChange {
            name,
            level,
            is_downgrade: level < feature.level,
        })
    };
    wanted.iter().map(change).collect()
}

fn table(features: &[Feature]) -> String {
    use Column::{Number, Text};
    let mut listing = Listing::new(&[
        Text("FEATURE"),
        Number("LEVEL"),
        Number("MIN"),
        Number("MAX"),
    ]);
    for it in features {
        let [level, min, max] = [it.level, it.level_min, it.level_max].map(|it| it.to_string());
        listing.row([&it.name, &level, &min, &max]);
    }
    listing.text()
}

fn parse_level(text: &str) -> Result<(String, i16), &'static str> {
    let pair = parse_pair(text).ok();
    pair.and_then(|(name, level)| Some((name, level.trim().parse().ok().filter(|it| *it >= 0)?)))
        .ok_or("give a feature and a level, such as share.version=2")
}
