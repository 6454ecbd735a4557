//! Sizes and times as people write them.

pub use crate::base::units::parse_bytes;
use crate::base::units::parse_duration;

/// Reads a number of seconds, or a duration with a unit such as `500ms` or `2m`. For clap.
pub(super) fn parse_seconds(text: &str) -> Result<f64, String> {
    let number = text.strip_suffix('s').unwrap_or(text).parse();
    number
        .or_else(|_| parse_duration(text).map(|it| it.as_secs_f64()))
        .map_err(|_| "give a number of seconds, or a duration such as 500ms or 2m".to_owned())
}

/// Bytes in the unit of the same size or just below, for a table.
pub fn show_bytes(bytes: u64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut size = bytes as f64;
    let mut unit = 0;
    while size >= 1024.0 && unit + 1 < units.len() {
        size /= 1024.0;
        unit += 1;
    }
    let decimals = usize::from(unit > 0 && size.fract() > 0.05);
    format!("{size:.decimals$} {}", units[unit])
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Command, CommandFactory};

    use super::*;

    /// Returns how many options it has checked.
    fn check_options(command: &Command) -> usize {
        let is_in_seconds = |arg: &&Arg| arg.get_value_names().is_some_and(|it| it[0] == "SECONDS");
        let options: Vec<&Arg> = command.get_arguments().filter(is_in_seconds).collect();
        for option in &options {
            let alone = Arg::new("value").value_parser(option.get_value_parser().clone());
            let parsed = Command::new("x")
                .arg(alone)
                .try_get_matches_from(["x", "2m"]);
            let (command, option) = (command.get_name(), option.get_id());
            assert!(
                parsed.is_ok(),
                "`{option}` of `{command}` lacks `parse_seconds`"
            );
        }
        options.len() + command.get_subcommands().map(check_options).sum::<usize>()
    }

    #[test]
    fn every_option_in_seconds_takes_a_unit() {
        assert!(check_options(&crate::cli::Cli::command()) > 0);
        for (text, seconds) in [("1.5", 1.5), ("30s", 30.0), ("500ms", 0.5), ("2m", 120.0)] {
            assert_eq!(parse_seconds(text), Ok(seconds), "{text}");
        }
        assert!(parse_seconds("4GiB").is_err());
    }
}
