//! The log levels of this process, as named loggers that can change while it runs (KIP-412).
//!
//! A logger is a `tracing` target with dots for its `::`, because `kafka-configs` allows no colon in a name.

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock};

use ringmain_base::log::warn;
use tracing::level_filters::LevelFilter;
use tracing::{Level, enabled};
use tracing_subscriber::{EnvFilter, Registry, reload};

use ringmain_base::compact::CollectCompact;
use ringmain_base::sync::lock;

pub const ROOT: &str = "root";

/// Kafka's names. Only the line with which the process ends is fatal, and that is always written.
pub const LEVELS: [(&str, LevelFilter); 6] = [
    ("DEBUG", LevelFilter::DEBUG),
    ("ERROR", LevelFilter::ERROR),
    ("FATAL", LevelFilter::OFF),
    ("INFO", LevelFilter::INFO),
    ("TRACE", LevelFilter::TRACE),
    ("WARN", LevelFilter::WARN),
];

/// The targets that `RINGMAIN_LOG` names are also loggers.
const TARGETS: [&str; 22] = [
    "audit",
    "events",
    "events::groups",
    "events::log",
    "events::metadata",
    "events::retention",
    "events::transactions",
    "requests",
    "ringmain",
    "ringmain::admin",
    "ringmain::broker",
    "ringmain::cluster",
    "ringmain::console",
    "ringmain::io",
    "ringmain::net",
    "ringmain::node",
    "ringmain::partition",
    "ringmain::security",
    "ringmain::shard",
    "ringmain::shard::coordinators",
    "ringmain::shard::replication",
    "ringmain::storage",
];

static LOGGERS: OnceLock<Loggers> = OnceLock::new();

pub struct Loggers {
    levels: Mutex<Levels>,
    filter: reload::Handle<EnvFilter, Registry>,
}

pub(super) fn install(directives: &str, filter: reload::Handle<EnvFilter, Registry>) {
    let levels = Mutex::new(Levels::parse(directives));
    LOGGERS.get_or_init(|| Loggers { levels, filter });
}

/// `None` in a program that has installed a subscriber of its own.
pub fn loggers() -> Option<&'static Loggers> {
    LOGGERS.get()
}

impl Loggers {
    /// Each logger, with the name of the level that it has or inherits.
    pub fn list(&self) -> BTreeMap<String, &'static str> {
        lock(&self.levels).list()
    }

    /// With `None` a logger inherits its level again. Unknown loggers are ignored.
    pub fn change(&self, changes: &[(String, Option<LevelFilter>)]) {
        let log = || {
            for (logger, level) in changes {
                warn!(target: "events::log", event = "log_level_changed", logger,
                    new_level = level.map(level_name), "log level changed");
            }
        };
        let mut levels = lock(&self.levels);
        // Log before or after the change, so that it is recorded whether it disables or enables this line.
        let logs_before = enabled!(target: "events::log", Level::WARN);
        if logs_before {
            log();
        }
        for (logger, level) in changes {
            levels.set(logger, *level);
        }
        // It fails only without a subscriber.
        let _ = self.filter.reload(EnvFilter::new(levels.directives()));
        if !logs_before {
            log();
        }
    }
}

/// False for a dependency's target.
pub(super) fn is_own_target(target: &str) -> bool {
    let root = target.split_once("::").map_or(target, |(root, _)| root);
    TARGETS.contains(&root)
}

fn level_name(level: LevelFilter) -> &'static str {
    let named = LEVELS.iter().find(|(_, it)| *it == level);
    named.map_or("", |(name, _)| name)
}

fn logger_name(target: &str) -> String {
    target.replace("::", ".")
}

struct Levels {
    root: LevelFilter,
    /// `None` inherits.
    targets: BTreeMap<String, Option<LevelFilter>>,
    /// Directives that select by span or field. They stay in force.
    others: Vec<String>,
}

impl Levels {
    /// Takes a filter as [`EnvFilter`] prints it.
    fn parse(directives: &str) -> Self {
        let mut levels = Self {
            root: LevelFilter::OFF,
            targets: TARGETS.map(|target| (target.to_owned(), None)).into(),
            others: Vec::new(),
        };
        for directive in directives.split(',').filter(|it| !it.is_empty()) {
            let (target, level) = directive.rsplit_once('=').unwrap_or(("", directive));
            match level.parse() {
                Ok(level) if target.is_empty() => levels.root = level,
                Ok(level) if !target.contains('[') => {
                    levels.targets.insert(target.to_owned(), Some(level));
                }
                _ => levels.others.push(directive.to_owned()),
            }
        }
        levels
    }

    fn own_levels(&self) -> impl Iterator<Item = (&str, LevelFilter)> {
        let targets = self.targets.iter();
        targets.filter_map(|(target, level)| Some((target.as_str(), (*level)?)))
    }

    fn list(&self) -> BTreeMap<String, &'static str> {
        let loggers = self.targets.keys().map(|target| {
            let nearest = self
                .own_levels()
                .filter(|(prefix, _)| target.starts_with(prefix))
                .max_by_key(|(prefix, _)| prefix.len());
            let level = nearest.map_or(self.root, |(_, level)| level);
            (logger_name(target), level_name(level))
        });
        let root = (ROOT.to_owned(), level_name(self.root));
        loggers.chain([root]).collect_compact()
    }

    fn set(&mut self, logger: &str, level: Option<LevelFilter>) {
        if logger == ROOT {
            self.root = level.unwrap_or(self.root);
        }
        for (target, own) in &mut self.targets {
            if logger_name(target) == logger {
                *own = level;
            }
        }
    }

    fn directives(&self) -> String {
        let mut directives = vec![self.root.to_string()];
        let own = self.own_levels();
        directives.extend(own.map(|(target, level)| format!("{target}={level}")));
        directives.extend_from_slice(&self.others);
        directives.join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn levels(variable: &str) -> Levels {
        Levels::parse(&EnvFilter::new(variable).to_string())
    }

    #[test]
    fn the_variable_keeps_its_meaning_when_the_filter_is_rebuilt() {
        for variable in [
            "info",
            "warn,audit=info,hyper",
            "off,ringmain[{peer}]=debug",
        ] {
            let rebuilt = EnvFilter::new(levels(variable).directives());
            assert_eq!(rebuilt.to_string(), EnvFilter::new(variable).to_string());
        }
    }

    #[test]
    fn a_logger_inherits_from_the_nearest_one_that_has_a_level() {
        let mut levels = levels("ringmain=warn,ringmain::storage::log=trace");
        let shown = |levels: &Levels| {
            let names = [ROOT, "audit", "ringmain.storage", "ringmain.storage.log"];
            names.map(|name| levels.list()[name])
        };
        assert_eq!(shown(&levels), ["FATAL", "FATAL", "WARN", "TRACE"]);
        levels.set(ROOT, Some(LevelFilter::INFO));
        levels.set("ringmain.storage.log", None);
        assert_eq!(shown(&levels), ["INFO", "INFO", "WARN", "WARN"]);
        levels.set("ringmain.storage", Some(LevelFilter::DEBUG));
        assert_eq!(shown(&levels), ["INFO", "INFO", "DEBUG", "DEBUG"]);
    }
}
