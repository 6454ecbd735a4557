//! The problem of a setting whose value in force is not the one that some nodes have.

use super::problems::{Commands, Problem, Severity};
use ringmain_cluster::settings::differences::{Cause, DifferingSetting, NodesValue};
use ringmain_config::table::{UpdateMode, broker_setting};

pub const KIND: &str = "settings_differ";

pub fn problem(setting: &DifferingSetting, commands: &Commands) -> Problem {
    let (name, in_force) = (&setting.name, shown(&setting.in_force));
    let values: Vec<String> = setting.values.iter().map(describe).collect();
    let values = values.join("; ");
    let is_dynamic = broker_setting(name).is_some_and(|it| it.update != UpdateMode::ReadOnly);
    let set = commands.of(&format!("config set {name}=VALUE"));
    let or_set = match is_dynamic {
        true => format!(", or run {set}"),
        false => String::new(),
    };
    let (summary, action) = match setting.cause {
        Cause::Files => (
            format!(
                "The nodes differ in {name}, so the safest value, {in_force}, is in force ({values})"
            ),
            format!(
                "Give all nodes' files the same value and restart those that you change{or_set}."
            ),
        ),
        Cause::FormerNode => (
            format!(
                "{name} stays {in_force}, which a former node had, so that nothing is deleted ({values})"
            ),
            format!(
                "To keep less, change {name} in one node's file and restart that node{or_set}. A restart without a change is not enough."
            ),
        ),
        Cause::EarlierRelease => (
            format!(
                "{name} is {in_force} on this node until all nodes report their files ({values})"
            ),
            format!("Upgrade the remaining nodes{or_set}."),
        ),
        Cause::PerBroker => (
            format!(
                "{name} is {in_force} on all nodes, but is also set for single brokers ({values})"
            ),
            format!(
                "Set the value that you want with {set}, and then run {} for each of them.",
                commands.of(&format!("config unset {name} --broker ID"))
            ),
        ),
    };
    Problem::new(Severity::Warning, KIND, summary, action)
}

fn describe(of_nodes: &NodesValue) -> String {
    let ids: Vec<String> = of_nodes.nodes.iter().map(i32::to_string).collect();
    let noun = if ids.len() == 1 { "node" } else { "nodes" };
    let value = of_nodes.value.as_deref().map_or("unknown", shown);
    format!("{noun} {}: {value}", ids.join(", "))
}

fn shown(value: &str) -> &str {
    if value.is_empty() { "empty" } else { value }
}
