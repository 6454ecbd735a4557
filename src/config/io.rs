//! The settings `ringmain.io.*`.

use std::fmt;

use super::BrokerConfig;
use super::layers::{BrokerSettings, Entries};
use ringmain_base::io_class::{IoClass, Resource, Shares};

pub const IO_BACKEND: &str = "ringmain.io.backend";

/// How executors reach sockets and files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IoBackend {
    IoUring,
    Epoll,
}

impl IoBackend {
    pub fn name(self) -> &'static str {
        match self {
            Self::IoUring => "io_uring",
            Self::Epoll => "epoll",
        }
    }
}

impl fmt::Display for IoBackend {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl BrokerConfig {
    /// Records the choice, so that DescribeConfigs, status and metrics show it.
    pub fn with_io_backend(&self, backend: IoBackend) -> Self {
        self.with_static(&Entries::from([(
            IO_BACKEND.to_owned(),
            backend.to_string(),
        )]))
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct IoConfig {
    /// `None` for `auto`, until the broker has chosen.
    pub backend: Option<IoBackend>,
    pub is_splice_enabled: bool,
    pub shares: Shares,
    /// The bytes and operations a second that settings state for each data directory.
    pub disk_limits: [Option<u64>; 2],
}

impl IoConfig {
    pub(super) fn from_settings(settings: &BrokerSettings) -> Self {
        let reader = settings.reader();
        let backend = reader.text(IO_BACKEND).unwrap_or_default();
        let mut backends = [IoBackend::IoUring, IoBackend::Epoll].into_iter();
        let share_key = |it: IoClass| format!("ringmain.io.share.{}", it.name().replace('_', "."));
        let limit_key = |it: Resource| format!("ringmain.disk.{}.per.second", it.name());
        Self {
            backend: backends.find(|it| backend.eq_ignore_ascii_case(it.name())),
            is_splice_enabled: reader.boolean("ringmain.io.splice.enable"),
            shares: Shares(IoClass::ALL.map(|it| reader.unsigned(&share_key(it)))),
            disk_limits: Resource::ALL.map(|it| reader.unless_zero(&limit_key(it))),
        }
    }
}
