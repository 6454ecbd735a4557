//! The settings of the data directories.

use std::path::PathBuf;
use std::time::Duration;

use super::dir_moves::{CORDONED_DIRS, CordonedDirs};
use super::layers::BrokerSettings;

const IO_TIMEOUT: &str = "ringmain.log.dir.io.timeout.ms";

#[derive(Debug, Clone, PartialEq)]
pub struct DisksConfig {
    pub metadata_dir: Option<PathBuf>,
    pub cordoned: CordonedDirs,
    pub backlog_bytes: u64,
    pub is_overload_forced: bool,
    pub scrub_bytes_per_second: u64,
    pub scrub_interval: Duration,
    pub io_timeout: Duration,
    /// False if the operator has set `io_timeout`, which then applies to a frozen file system too.
    pub waits_while_frozen: bool,
    pub failure_timeout: Duration,
}

impl DisksConfig {
    pub(super) fn from_settings(settings: &BrokerSettings) -> Self {
        let reader = settings.reader();
        let metadata_dir = reader.text("metadata.log.dir").unwrap_or_default();
        let metadata_dir = Some(metadata_dir.trim()).filter(|it| !it.is_empty());
        Self {
            metadata_dir: metadata_dir.map(PathBuf::from),
            cordoned: CordonedDirs::parse(&reader.list(CORDONED_DIRS).join(",")),
            backlog_bytes: reader.unsigned("ringmain.backlog.bytes"),
            is_overload_forced: reader.boolean("ringmain.test.overload"),
            scrub_bytes_per_second: reader.unsigned("ringmain.scrub.bytes.per.second"),
            scrub_interval: reader.duration("ringmain.scrub.interval.ms"),
            io_timeout: reader.duration(IO_TIMEOUT),
            waits_while_frozen: !settings.is_explicit(IO_TIMEOUT),
            failure_timeout: reader.duration("log.dir.failure.timeout.ms"),
        }
    }
}
