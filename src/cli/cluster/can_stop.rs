//! The part of `ringmain cluster status` that says which nodes can be stopped safely.

use super::StatusArgs;
use super::admin::locate;
use crate::cluster::admin::StatusPages;
use ringmain_base::text::printable;
use ringmain_services::admin::can_stop::StopCheck;
use ringmain_tools::command::{AdminClient, Failure};
use ringmain_tools::output::{print_json, print_line};

/// `--can-stop NODE`. It succeeds only on a yes, also when nobody reads the output.
pub(super) fn run(args: &StatusArgs, node: i32) -> Result<(), Failure> {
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
    let status = admin.status_with_stop_checks(args.connect.timeout)?;
    let admin = admin.address;
    let check = status
        .stop_checks
        .iter()
        .find(|it| it.node == node)
        .ok_or_else(|| {
            Failure::usage(format!(
                "{admin} knows no node {node}; `ringmain cluster status` lists the nodes"
            ))
        })?;
    let printed = args.json.then(|| print_json(check));
    if !check.can_stop {
        return Err(Failure::run(line(check)));
    }
    printed.unwrap_or_else(|| print_line(&line(check)))
}

pub(super) fn line(check: &StopCheck) -> String {
    match check.can_stop {
        true => format!("node {} can be stopped safely", check.node),
        false => format!(
            "node {} cannot be stopped safely: {}",
            check.node,
            printable(&check.reasons.join("; "))
        ),
    }
}
