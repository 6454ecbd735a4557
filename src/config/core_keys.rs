//! The syntax of `ringmain.core.LIST.KEY`, which sets `ringmain.KEY` for the cores in LIST.

use super::cores::{CoreSelection, InvalidCores, format_cores};
use super::families::Family;
use super::layers::Entries;
use super::table::{self, Setting};

const PREFIX: &str = "ringmain.core.";
pub(super) const OWN_PREFIX: &str = "ringmain.";

/// Long enough to list every second core of 256. Bounds the work of parsing a key.
const LIST_BYTES_MAX: usize = 512;

pub(super) const COORDINATOR: &str = "ringmain.coordinator.bytes";
pub(super) const DIRECT: &str = "ringmain.direct.bytes";
pub(super) const NETWORK_IN: &str = "ringmain.network.in.bytes";
pub(super) const POLL: &str = "ringmain.poll.us";
pub(super) const PRODUCER_STATE: &str = "ringmain.producer.state.bytes";
pub(super) const TAIL_CACHE: &str = "ringmain.tail.cache.bytes";

/// The settings that can differ between cores.
pub(super) const BY_CORE: [&str; 6] = [
    COORDINATOR,
    DIRECT,
    NETWORK_IN,
    POLL,
    PRODUCER_STATE,
    TAIL_CACHE,
];

pub(super) const FAMILY: Family = Family {
    prefix: PREFIX,
    setting_of: |key| Some(CoreKey::parse(key)?.setting),
    identity,
    advice,
};

pub(super) struct CoreKey<'a> {
    /// As it was written.
    pub key: &'a str,
    /// Ascending.
    pub cores: Vec<usize>,
    /// The row of the node-wide key.
    pub setting: &'static Setting,
}

impl<'a> CoreKey<'a> {
    pub fn parse(key: &'a str) -> Option<Self> {
        Self::read(key).ok()
    }

    /// The keys of this family in `entries`, with their values.
    pub fn all_in(entries: &'a Entries) -> impl Iterator<Item = (Self, &'a str)> {
        entries
            .iter()
            .filter_map(|(key, text)| Some((Self::parse(key)?, text.as_str())))
    }

    /// The error tells the user how to fix the key.
    fn read(key: &'a str) -> Result<Self, &'static str> {
        const SYNTAX: &str = "write `ringmain.core.LIST.KEY` with a list of cores such as `2`, `0-3` or `0_2` \
                              (in a variable: `2`, `0___3` or `0__2`), or `ringmain.KEY` for all cores";
        let rest = key.strip_prefix(PREFIX).ok_or(SYNTAX)?;
        let (list, name) = rest.split_once('.').ok_or(SYNTAX)?;
        if list.len() > LIST_BYTES_MAX {
            return Err("the list of cores is too long; use ranges, or several keys");
        }
        if list.contains(char::is_whitespace) || name.starts_with(|it: char| it.is_ascii_digit()) {
            return Err(SYNTAX);
        }
        // `kafka-configs` and TOML's bare keys do not take a comma.
        let cores = match CoreSelection::parse(&list.replace('_', ",")) {
            Ok(CoreSelection::List(cores)) => cores,
            Err(InvalidCores::Backwards(_)) => {
                return Err("a range runs backwards; write the smaller core first");
            }
            Err(InvalidCores::TooLarge(_)) => {
                return Err("there is no such core; `ringmain cluster status --cores` lists them");
            }
            _ => return Err(SYNTAX),
        };
        let setting = BY_CORE
            .into_iter()
            .find(|it| it.strip_prefix(OWN_PREFIX) == Some(name))
            .and_then(table::broker_setting)
            .ok_or(
                "is no setting of a core; `ringmain.core.LIST.` can precede `poll.us`, `tail.cache.bytes`, \
                 `direct.bytes`, `network.in.bytes`, `coordinator.bytes` and `producer.state.bytes`",
            )?;
        Ok(Self {
            key,
            cores,
            setting,
        })
    }
}

fn identity(key: &str) -> String {
    let Some(CoreKey { cores, setting, .. }) = CoreKey::parse(key) else {
        return key.to_owned();
    };
    let name = &setting.name[OWN_PREFIX.len()..];
    format!("{PREFIX}{}.{name}", format_cores(&cores))
}

fn advice(key: &str) -> &'static str {
    CoreKey::read(key).err().unwrap_or_default()
}
