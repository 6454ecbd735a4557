//! `tracing`'s macros, with logger names that do not depend on the crate that a module is in.
//!
//! Operators filter by names such as `ringmain::storage::log`, where `tracing` would say `ringmain_storage::log`.

pub use tracing;

pub use crate::{log_debug as debug, log_error as error, log_info as info, log_warn as warn};

/// Prefixes of module paths and their replacements. The first match wins.
const PREFIXES: [(&str, &str); 9] = [
    ("ringmain_engine::replica_manager", "ringmain::shard"),
    ("ringmain_engine", "ringmain"),
    ("ringmain_http", "ringmain"),
    ("ringmain_status", "ringmain::admin"),
    ("ringmain_links", "ringmain::mirror"),
    ("ringmain_control::balancer", "ringmain::admin::balancer"),
    ("ringmain_control", "ringmain::node"),
    ("ringmain_placement", "ringmain::cluster"),
    ("ringmain_", "ringmain::"),
];

/// A module's logger name, computed at compile time.
pub struct LoggerName {
    bytes: [u8; 96],
    len: usize,
}

impl LoggerName {
    pub const fn of_module(path: &str) -> Self {
        let (prefix, rest) = replace_prefix(path);
        let (mut bytes, len) = ([0; 96], prefix.len() + rest.len());
        let (head, tail) = bytes.split_at_mut(len).0.split_at_mut(prefix.len());
        head.copy_from_slice(prefix.as_bytes());
        tail.copy_from_slice(rest.as_bytes());
        Self { bytes, len }
    }

    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.bytes.split_at(self.len).0) {
            Ok(name) => name,
            Err(_) => panic!("two strings were joined"),
        }
    }
}

/// Splits a module or function path into its logger prefix and the remainder.
pub const fn replace_prefix(path: &str) -> (&'static str, &str) {
    let mut row = 0;
    while row < PREFIXES.len() {
        let (old, new) = PREFIXES[row];
        // `==` on strings is not `const`.
        if let Some((head, rest)) = path.split_at_checked(old.len())
            && head.eq_ignore_ascii_case(old)
        {
            return (new, rest);
        }
        row += 1;
    }
    ("", path)
}

#[macro_export]
macro_rules! log_event {
    ($level:ident, target: $($event:tt)+) => {
        $crate::log::tracing::$level!(target: $($event)+)
    };
    ($level:ident, $($event:tt)+) => {{
        const LOGGER_NAME: &str = $crate::log::LoggerName::of_module(module_path!()).as_str();
        $crate::log::tracing::$level!(target: LOGGER_NAME, $($event)+)
    }};
}

#[macro_export]
macro_rules! log_debug {
    ($($event:tt)+) => { $crate::log_event!(debug, $($event)+) };
}

#[macro_export]
macro_rules! log_info {
    ($($event:tt)+) => { $crate::log_event!(info, $($event)+) };
}

#[macro_export]
macro_rules! log_warn {
    ($($event:tt)+) => { $crate::log_event!(warn, $($event)+) };
}

#[macro_export]
macro_rules! log_error {
    ($($event:tt)+) => { $crate::log_event!(error, $($event)+) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_module_keeps_its_released_logger_name_in_any_crate() {
        for (module, logger) in [
            ("ringmain_storage::log", "ringmain::storage::log"),
            ("ringmain_engine::shard::core", "ringmain::shard::core"),
            ("ringmain_tier::cache", "ringmain::tier::cache"),
            ("ringmain_cluster::plane", "ringmain::cluster::plane"),
            ("ringmain_node", "ringmain::node"),
            ("ringmain_node::waiting", "ringmain::node::waiting"),
            ("ringmain_http::admin", "ringmain::admin"),
            ("ringmain_status::stats", "ringmain::admin::stats"),
            ("ringmain_links::sync", "ringmain::mirror::sync"),
            ("ringmain_control::transport", "ringmain::node::transport"),
            ("ringmain_cli::serve", "ringmain::cli::serve"),
        ] {
            assert_eq!(LoggerName::of_module(module).as_str(), logger);
        }
    }
}
