//! The settings `ringmain.io.*`.

use std::fmt;

use super::BrokerConfig;
use super::layers::{Entries, Reader};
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

    pub fn is_splice_enabled(&self) -> bool {
        Reader(|name: &str| self.settings.value(name)).boolean("ringmain.io.splice.enable")
    }

    pub fn io_shares(&self) -> Shares {
        let reader = Reader(|name: &str| self.settings.value(name));
        let key = |class: IoClass| format!("ringmain.io.share.{}", class.name().replace('_', "."));
        Shares(IoClass::ALL.map(|it| reader.unsigned(&key(it))))
    }

    /// The bytes and operations a second that settings state for each data directory.
    pub fn disk_limits(&self) -> [Option<u64>; 2] {
        let reader = Reader(|name: &str| self.settings.value(name));
        let limit =
            |it: Resource| reader.unsigned(&format!("ringmain.disk.{}.per.second", it.name()));
        Resource::ALL.map(|it| Some(limit(it)).filter(|it| *it > 0))
    }

    /// `None` for `auto`, until the broker has chosen.
    pub fn io_backend(&self) -> Option<IoBackend> {
        let text = Reader(|name: &str| self.settings.value(name)).text(IO_BACKEND)?;
        [IoBackend::IoUring, IoBackend::Epoll]
            .into_iter()
            .find(|it| text.eq_ignore_ascii_case(it.name()))
    }
}
