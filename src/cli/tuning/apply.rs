//! Applies the recommendations of [`check`](super::check) that are writes to `/proc/sys` and `/sys`, and saves the
//! previous values.

use std::{fmt, io};

use serde::Serialize;

use super::finding::{Finding, Setting};
use super::machine::Machine;
use super::system::chosen;
use ringmain_command::Failure;

/// The values from before the first change, as JSON. A reboot clears this file, just as it reverts the changes.
pub(crate) const FORMER: &str = "/run/ringmain/tune-former.json";

/// A setting whose current value differs from the desired one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Change {
    #[serde(flatten)]
    setting: Setting,
    former: String,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Setting { path, value } = &self.setting;
        let name = self.setting.sysctl().unwrap_or_else(|| path.clone());
        let shown = |value: &str| match value {
            "" => "nothing".to_owned(),
            _ => value.to_owned(),
        };
        write!(f, "{name}: {} -> {}", shown(&self.former), shown(value))
    }
}

/// Returns the changes needed to follow the recommendations.
pub(crate) fn advised(machine: &Machine, findings: Vec<Finding>) -> Result<Vec<Change>, Failure> {
    changes(machine, findings.into_iter().flat_map(|it| it.settings))
}

/// Returns the changes that restore the saved values, in reverse order of application.
pub(crate) fn former(machine: &Machine) -> Result<Vec<Change>, Failure> {
    changes(machine, read_former(machine)?.into_iter().rev())
}

fn changes(
    machine: &Machine,
    settings: impl Iterator<Item = Setting>,
) -> Result<Vec<Change>, Failure> {
    let mut changes: Vec<Change> = Vec::new();
    for setting in settings {
        // Several directories may be on one disk.
        if changes.iter().any(|it| it.setting.path == setting.path) {
            continue;
        }
        let found = machine.read(&setting.path).map_err(Failure::run)?;
        let former = chosen(&found).to_owned();
        if former != setting.value {
            changes.push(Change { setting, former });
        }
    }
    Ok(changes)
}

/// Saves the current values, then makes each change and passes it to `on_change`. A value that was saved earlier is not
/// overwritten.
///
/// # Errors
/// Fails at the first file that cannot be written; the changes before it stay applied.
pub(crate) fn apply(
    machine: &Machine,
    changes: &[Change],
    on_change: impl FnMut(&Change),
) -> Result<(), Failure> {
    if changes.is_empty() {
        return Ok(());
    }
    let mut saved = read_former(machine)?;
    for Change { setting, former } in changes {
        if !saved.iter().any(|it| it.path == setting.path) {
            saved.push(Setting {
                path: setting.path.clone(),
                value: former.clone(),
            });
        }
    }
    let text = serde_json::to_string(&saved).map_err(Failure::run)?;
    let written = machine.create(FORMER, &text);
    written.map_err(|error| refusal(FORMER, &error))?;
    write(machine, changes, on_change)
}

/// Makes each change and passes it to `on_change`, then deletes the saved values.
///
/// # Errors
/// As [`apply`]; the saved values are then kept.
pub(crate) fn undo(
    machine: &Machine,
    changes: &[Change],
    on_change: impl FnMut(&Change),
) -> Result<(), Failure> {
    write(machine, changes, on_change)?;
    match machine.remove(FORMER) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(refusal(FORMER, &error)),
        _ => Ok(()),
    }
}

fn write(
    machine: &Machine,
    changes: &[Change],
    mut on_change: impl FnMut(&Change),
) -> Result<(), Failure> {
    for change in changes {
        let Setting { path, value } = &change.setting;
        let written = machine.write(path, value);
        written.map_err(|error| refusal(path, &error))?;
        on_change(change);
    }
    Ok(())
}

fn read_former(machine: &Machine) -> Result<Vec<Setting>, Failure> {
    if !machine.exists(FORMER) {
        return Ok(Vec::new());
    }
    let text = machine.read(FORMER).map_err(Failure::run)?;
    serde_json::from_str(&text).map_err(|error| {
        Failure::run(format!(
            "{FORMER} is damaged: {error}; remove it, and reboot to restore the previous values"
        ))
    })
}

pub(crate) fn refusal(path: &str, error: &io::Error) -> Failure {
    let remedy = match error.kind() {
        io::ErrorKind::PermissionDenied => "; run it as root: `sudo ringmain tune apply`",
        io::ErrorKind::ReadOnlyFilesystem => "; a container cannot change it, run it on the host",
        _ => "",
    };
    Failure::run(format!("cannot write {path}: {error}{remedy}"))
}
