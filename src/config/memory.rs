//! Divides `ringmain.memory.bytes` among the shards and their budgets.
//!
//! ```text
//!   the whole    [ a quarter: not budgeted ][ process ][ schema registry ][ shard 0 ][ shard 1 ] ...
//!   one shard    [ fixed ][ budgets that are set ][ the others, all shrunk by one factor ]
//! ```
//! The quarter is for what has no budget: partitions, connections, metadata, socket buffers and the allocator's slack.
//! HTTP requests may hold half of it, and the backlog's index an eighth.
//! A budget that differs between cores counts with its mean, so raising it on one core shrinks the defaults on all.

use super::broker::BrokerConfig;
use super::core_keys::{COORDINATOR, CoreKey, NETWORK_IN, PRODUCER_STATE, TAIL_CACHE};
use super::layers::{BrokerSettings, Entries};
use super::per_core::Overrides;
use ringmain_base::limits::{
    INDEX_CACHE_BYTES, NOTED_KEYS_BYTES_MAX, QUEUED_BATCH_BYTES_PER_CORE_MAX,
    UNSENT_REPLY_BYTES_PER_CORE_HARD_MAX, UNSENT_REPLY_BYTES_PER_CORE_MAX,
};

pub const MEMORY: &str = "ringmain.memory.bytes";
pub const COMMIT_LOG: &str = "ringmain.commit.log.bytes";
const REQUEST: &str = "socket.request.max.bytes";
const CLEANER: &str = "log.cleaner.dedupe.buffer.size";

const MIB: u64 = 1 << 20;
/// For the code, and the threads other than shards.
const PROCESS_BYTES: u64 = 32 * MIB;
/// A shard's stacks, rings and I/O buffers.
const SHARD_BYTES: u64 = 8 * MIB;
/// With less for its budgets, a shard could not hold a few requests of the usual 1 MiB.
const SHARD_BUDGET_BYTES_MIN: u64 = 40 * MIB;

/// Each setting that sizes a budget, the multiple of that size that a shard may use, and its minimum default.
///
/// The commit log counts because its batches stay in memory until they are written back, and are read at a recovery.
/// Requests count twice, for the copy in the log.
const SETTINGS: [(&str, u64, u64); 5] = [
    (TAIL_CACHE, 1, MIB),
    (COMMIT_LOG, 1, 4 * MIB),
    (NETWORK_IN, 2, 2 * MIB),
    (COORDINATOR, 1, MIB),
    (PRODUCER_STATE, 1, MIB),
];

/// The sum of the non-configurable budgets at their full size.
const INTERNAL_BYTES: u64 = (INDEX_CACHE_BYTES
    + NOTED_KEYS_BYTES_MAX
    + QUEUED_BATCH_BYTES_PER_CORE_MAX
    + UNSENT_REPLY_BYTES_PER_CORE_HARD_MAX) as u64;

/// The non-configurable budgets never shrink below this fraction of their full size.
const INTERNAL_FACTOR_MIN: f64 = 1.0 / 128.0;

/// A shard's non-configurable budgets, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InternalBudgets {
    pub index_cache: usize,
    pub noted_keys: usize,
    pub queued_batches: usize,
    pub unsent_replies: usize,
}

/// What the console, admin HTTP and the schema registry may hold, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HttpBudgets {
    /// Bodies, responses, and the work between them.
    pub requests: usize,
    /// The buffers of one listener's connections.
    pub connections: usize,
    /// The schema registry rejects new schemas beyond this size.
    pub schemas: usize,
    /// The schema registry stops reading its topic if other writers have filled it beyond this size.
    pub loaded_schemas: usize,
}

impl HttpBudgets {
    /// `memory_bytes` is `None` where it is not known.
    pub fn new(memory_bytes: Option<u64>, has_registry: bool) -> Self {
        let memory = memory_bytes.unwrap_or(8192 * MIB);
        let (parsing, schemas) = registry_bytes(memory);
        let size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        Self {
            requests: size(memory / 8 + if has_registry { parsing } else { 0 }),
            connections: size(memory / 32),
            schemas: size(schemas),
            loaded_schemas: size(memory / 2),
        }
    }
}

/// For parsing, which may take a hundred times a schema's size, and for the stored schemas.
fn registry_bytes(memory_bytes: u64) -> (u64, u64) {
    let part = (memory_bytes / 4).min(128 * MIB);
    (part, part.max(memory_bytes / 16))
}

impl BrokerConfig {
    pub fn http_budgets(&self) -> HttpBudgets {
        HttpBudgets::new(self.memory_bytes, self.schema_registry.listen.is_some())
    }

    /// The memory for the index of the node's backlog, which comes out of the quarter.
    pub fn backlog_index_bytes(&self) -> u64 {
        self.memory_bytes.unwrap_or(8192 * MIB) / 32
    }

    /// The internal budgets get the memory that the static budgets leave, and are fixed while the broker runs.
    pub fn internal_budgets(&self, shards: usize) -> InternalBudgets {
        let factor = self.internal_factor(shards);
        let shrunk = |bytes: usize| (bytes as f64 * factor) as usize;
        InternalBudgets {
            index_cache: shrunk(INDEX_CACHE_BYTES),
            noted_keys: shrunk(NOTED_KEYS_BYTES_MAX),
            queued_batches: shrunk(QUEUED_BATCH_BYTES_PER_CORE_MAX),
            unsent_replies: shrunk(UNSENT_REPLY_BYTES_PER_CORE_MAX),
        }
    }

    /// Returns a message if the effective budgets exceed the memory and have grown since `before`.
    pub fn memory_excess(&self, before: &Self) -> Option<String> {
        let (memory, shards) = (self.memory_bytes?, self.settings.running_cores()?.len());
        let configured = configured_bytes(&self.settings, shards);
        let internal = (INTERNAL_BYTES as f64 * self.internal_factor(shards)) as u64;
        let budgets = configured.saturating_add(internal);
        let given_up = registry_share_bytes(&self.settings, memory, shards);
        let has_grown = configured > configured_bytes(&before.settings, shards);
        (has_grown && budgets > share_bytes(&self.settings, memory, shards)).then(|| {
            format!(
                "with these budgets the broker may need {} MiB of memory, and it has {} MiB (`{MEMORY}`)",
                whole_bytes(budgets.saturating_add(given_up), shards).div_ceil(MIB),
                memory / MIB
            )
        })
    }

    fn internal_factor(&self, shards: usize) -> f64 {
        let settings = BrokerSettings::from_static(self.settings.static_entries.clone());
        let left = self.memory_bytes.map_or(u64::MAX, |memory| {
            share_bytes(&settings, memory, shards)
                .saturating_sub(configured_bytes(&settings, shards))
        });
        (left as f64 / INTERNAL_BYTES as f64).clamp(INTERNAL_FACTOR_MIN, 1.0)
    }
}

/// Rejects a change that sets budgets beyond a running broker's memory. Earlier releases accepted any node-wide
/// `ringmain.producer.state.bytes`, so that key alone is never rejected.
pub(super) fn check_growth(
    before: &BrokerConfig,
    after: &BrokerConfig,
    set: &Entries,
) -> Result<(), String> {
    let is_checked = |key: &String| {
        CoreKey::parse(key).is_some()
            || [TAIL_CACHE, NETWORK_IN, COORDINATOR].contains(&key.as_str())
    };
    match after.memory_excess(before) {
        Some(excess) if set.keys().any(is_checked) => Err(format!(
            "{excess}; choose a smaller value, or lower another budget in the same change"
        )),
        _ => Ok(()),
    }
}

/// Returns the most shards that fit in `memory_bytes`; may be 0.
pub fn shards_max(memory_bytes: u64) -> usize {
    let shards = for_shards(memory_bytes) / (SHARD_BYTES + SHARD_BUDGET_BYTES_MIN);
    usize::try_from(shards).unwrap_or(usize::MAX)
}

/// Returns the minimum memory for these settings, which must already include [`shrunk_defaults`].
pub fn needed_bytes(settings: &BrokerSettings, shards: usize) -> u64 {
    let internal = (INTERNAL_BYTES as f64 * INTERNAL_FACTOR_MIN) as u64;
    let budgets = configured_bytes(settings, shards).saturating_add(internal);
    whole_bytes(budgets.max(SHARD_BUDGET_BYTES_MIN), shards)
}

/// The memory at which no budget needs to shrink.
#[cfg(test)]
fn ample_bytes(settings: &BrokerSettings, shards: usize) -> u64 {
    whole_bytes(
        configured_bytes(settings, shards).saturating_add(INTERNAL_BYTES),
        shards,
    )
}

/// Values for the budgets that are not set and whose defaults do not fit.
pub fn shrunk_defaults(settings: &BrokerSettings, memory_bytes: u64, shards: usize) -> Entries {
    let share = share_bytes(settings, memory_bytes, shards);
    let with_factor = |factor: f64| {
        let mut shrunk = settings.clone();
        let mut set = |name: &str, bytes: u64| {
            if !settings.is_explicit(name) && bytes < number(settings, name) {
                shrunk
                    .static_entries
                    .insert(name.to_owned(), bytes.to_string());
            }
        };
        let scaled = |name| ((number(settings, name) as f64 * factor) as u64) / MIB * MIB;
        // Clients notice this limit, so it shrinks only if a single request could exhaust the memory.
        set(
            REQUEST,
            (memory_bytes / 8).max(number(settings, "message.max.bytes") + MIB),
        );
        for (name, _, least) in SETTINGS {
            set(name, scaled(name).max(least));
        }
        set(CLEANER, scaled(CLEANER).max(MIB));
        shrunk
    };
    // The sizes have lower bounds and are rounded, so the factor is searched for.
    let factors = (1..=128)
        .rev()
        .map(|steps| f64::from(steps) * INTERNAL_FACTOR_MIN);
    let fits = |factor: &f64| {
        let internal = (INTERNAL_BYTES as f64 * factor) as u64;
        configured_bytes(&with_factor(*factor), shards).saturating_add(internal) <= share
    };
    let factor = factors
        .into_iter()
        .find(fits)
        .unwrap_or(INTERNAL_FACTOR_MIN);
    let mut entries = with_factor(factor).static_entries;
    entries.retain(|name, _| !settings.is_explicit(name));
    entries
}

/// The sum of the configurable budgets of an average shard.
fn configured_bytes(settings: &BrokerSettings, shards: usize) -> u64 {
    let overrides = Overrides::of(settings);
    let budgets = SETTINGS
        .iter()
        .map(|(name, uses, _)| overrides.mean(name).saturating_mul(*uses));
    budgets.fold(
        number(settings, CLEANER) / shards.max(1) as u64,
        u64::saturating_add,
    )
}

fn for_shards(memory_bytes: u64) -> u64 {
    (memory_bytes - memory_bytes / 4).saturating_sub(PROCESS_BYTES)
}

/// The memory available for all budgets of one shard.
fn share_bytes(settings: &BrokerSettings, memory_bytes: u64, shards: usize) -> u64 {
    gross_share_bytes(memory_bytes, shards) - registry_share_bytes(settings, memory_bytes, shards)
}

/// The memory that each shard cedes to the schema registry. A shard always keeps its minimum.
fn registry_share_bytes(settings: &BrokerSettings, memory_bytes: u64, shards: usize) -> u64 {
    let (parsing, schemas) = registry_bytes(memory_bytes);
    let spare = gross_share_bytes(memory_bytes, shards).saturating_sub(SHARD_BUDGET_BYTES_MIN);
    match super::schema_registry::is_set(settings) {
        true => ((parsing + schemas) / shards.max(1) as u64).min(spare),
        false => 0,
    }
}

fn gross_share_bytes(memory_bytes: u64, shards: usize) -> u64 {
    (for_shards(memory_bytes) / shards.max(1) as u64).saturating_sub(SHARD_BYTES)
}

/// The inverse of [`gross_share_bytes`].
fn whole_bytes(share_bytes: u64, shards: usize) -> u64 {
    let shards = share_bytes
        .saturating_add(SHARD_BYTES)
        .saturating_mul(shards as u64);
    let budgeted = shards.saturating_add(PROCESS_BYTES);
    budgeted.saturating_add(budgeted / 3)
}

fn number(settings: &BrokerSettings, name: &str) -> u64 {
    settings.reader().limit(name).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fitted(set: &[(&str, u64)], memory_bytes: u64, shards: usize) -> BrokerConfig {
        let mut settings = BrokerSettings::default();
        let set = set.iter().copied().chain([(MEMORY, memory_bytes)]);
        settings
            .static_entries
            .extend(set.map(|(name, it)| (name.to_owned(), it.to_string())));
        let shrunk = shrunk_defaults(&settings, memory_bytes, shards);
        settings.static_entries.extend(shrunk);
        BrokerConfig::from_settings(settings).unwrap()
    }

    #[test]
    fn all_budgets_together_fit_whatever_the_memory_and_the_shards() {
        for memory in [107, 128, 256, 512, 1000, 4096, 24_000, 262_144].map(|it| it * MIB) {
            for shards in [1, 2, 3, 16, 64]
                .into_iter()
                .filter(|it| *it <= shards_max(memory))
            {
                let config = fitted(&[], memory, shards);
                let it = config.internal_budgets(shards);
                let internal =
                    it.index_cache + it.noted_keys + it.queued_batches + 2 * it.unsent_replies;
                let used = whole_bytes(
                    configured_bytes(&config.settings, shards) + internal as u64,
                    shards,
                );
                assert!(used <= memory, "{shards} shards take {used} of {memory}");
                assert!(needed_bytes(&config.settings, shards) <= memory);
                let ample = ample_bytes(&BrokerSettings::default(), shards);
                assert!(
                    used >= memory.min(ample) / 10 * 9,
                    "{shards} shards take only {used} of {memory}"
                );
            }
        }
    }

    #[test]
    fn ample_memory_changes_no_default() {
        let settings = BrokerSettings::default();
        let ample = ample_bytes(&settings, 4);
        assert_eq!(shrunk_defaults(&settings, ample + 4, 4), Entries::new());
        assert!(shrunk_defaults(&settings, ample - MIB, 4).contains_key(TAIL_CACHE));
    }

    #[test]
    fn an_explicit_budget_stays_and_the_others_shrink() {
        let plain = fitted(&[], 1024 * MIB, 1);
        let cached = fitted(&[(TAIL_CACHE, 300 * MIB)], 1024 * MIB, 1);
        assert_eq!(cached.tail_cache_bytes, 300 << 20);
        assert!(cached.commit_log_bytes < plain.commit_log_bytes);
        assert!(needed_bytes(&cached.settings, 1) <= 1024 * MIB);
        let too_large = fitted(&[(TAIL_CACHE, 800 * MIB)], 1024 * MIB, 1);
        assert!(needed_bytes(&too_large.settings, 1) > 1024 * MIB);
    }

    #[test]
    fn the_largest_request_still_holds_the_largest_batch() {
        assert_eq!(fitted(&[], 256 * MIB, 1).socket_request_max_bytes, 32 << 20);
        let config = fitted(&[("message.max.bytes", 40 * MIB)], 256 * MIB, 1);
        assert_eq!(config.socket_request_max_bytes, 41 << 20);
        assert_eq!(
            fitted(&[], 1024 * MIB, 8).socket_request_max_bytes,
            100 << 20
        );
    }
}
