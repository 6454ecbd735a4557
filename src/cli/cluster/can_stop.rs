//! `ringmain cluster status --can-stop`: whether one node can be stopped safely.

use super::StatusArgs;
use super::admin::locate;
use crate::cluster::admin::StatusPages;
use ringmain_base::text::printable;
use ringmain_base::units::parse_seconds;
use ringmain_command::output::{print_json, print_line};
use ringmain_command::{AdminClient, Failure};
use ringmain_status::can_stop::{PERMIT_SECONDS, Reservation, StopCheck};

/// `--can-stop NODE`. Succeeds only if the node can stop, even if stdout is closed.
pub fn run(args: &StatusArgs, node: i32) -> Result<(), Failure> {
    let admin = match &args.admin {
        Some(admin) => AdminClient::new(admin, &args.connect)?,
        None => {
            let mut cluster = args.connect.connect()?;
            locate(None, &args.connect, &mut cluster)?
                .ok_or_else(|| {
                    Failure::usage(
                        "--can-stop needs a node's admin HTTP server; give --admin HOST:PORT",
                    )
                })?
                .0
        }
    };
    let check = match args.reserve {
        Some(seconds) => {
            let reservation = Reservation {
                node,
                seconds,
                ignore_partitions: args.ignore_partitions,
            };
            let reserved = admin.post("/v1/stop-permit", &reservation, args.connect.timeout);
            reserved.map_err(Failure::run)?
        }
        None => {
            let status = admin.status_with_stop_checks(args.connect.timeout)?;
            let mut checks = status.stop_checks.into_iter().flatten();
            let found = checks.find(|it| it.node == node);
            found.ok_or_else(|| {
                Failure::usage(format!(
                    "{} knows no node {node}; `ringmain cluster status` lists the nodes",
                    admin.address
                ))
            })?
        }
    };
    let printed = args.json.then(|| print_json(&check));
    if !check.can_stop {
        return Err(Failure::run(line(&check)));
    }
    printed.unwrap_or_else(|| match args.ignore_partitions {
        true => print_line(&format!("the quorum can do without node {node}")),
        false => print_line(&line(&check)),
    })
}

pub(super) fn parse_permit_seconds(text: &str) -> Result<u32, String> {
    let (seconds, (min, max)) = (
        parse_seconds(text)?.ceil() as u32,
        PERMIT_SECONDS.into_inner(),
    );
    (PERMIT_SECONDS.contains(&seconds).then_some(seconds))
        .ok_or_else(|| format!("give {min} to {max} seconds"))
}

fn line(check: &StopCheck) -> String {
    match check.can_stop {
        true => format!("node {} can be stopped safely", check.node),
        false => format!(
            "node {} cannot be stopped safely: {}",
            check.node,
            printable(&check.reasons.join("; "))
        ),
    }
}
