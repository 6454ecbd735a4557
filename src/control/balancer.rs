//! Assigns partitions to cores. Each partition must run on an allowed core (`allowed_shards`), and within that
//! constraint no core should be busy while another is idle.
//!
//! The constraint is enforced after every metadata change. For balancing, each core's busy time is attributed to its
//! partitions once per interval, in proportion to their work. A partition that has moved is not moved again for a
//! while, whatever its cost.
//!
//! Under a light load, [`packing`] then runs the partitions of several cores on one.
//!
//! With pools or pins, all topics are walked when a partition needs another core, and the warnings are checked when
//! topics or replicas change. A change of leader or ISR causes neither.

mod moving;
mod packing;

use std::collections::{BTreeSet, HashMap};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ringmain_base::compact::SortCompact;
use ringmain_base::log::{info, warn};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

use self::moving::{MOVES_AT_A_TIME, Move};
use self::packing::Packer;
use ringmain_base::{ShardId, TopicId};
use ringmain_cluster::{MetadataImage, TopicImage};
use ringmain_config::{BrokerConfig, format_cores};
use ringmain_engine::shard::coordinators::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use ringmain_engine::shard::messages::{Cost, PartitionKey, ShardCosts};
use ringmain_engine::shard::{EffectiveConfig, ShardsHandle};
use ringmain_observability::ShardActivity;
use ringmain_placement::balance::{CoreLoad, Displaced, Placed, even_out, place};
use ringmain_placement::log_dirs::assignment::Assignment;
use ringmain_placement::pools::warnings::Warning;
use ringmain_placement::pools::{CoreLayout, ShardSet};
use ringmain_status::placement;
use ringmain_status::state::AdminState;

/// The initial backoff after a partition has failed to move to an allowed core. It doubles, since each attempt pauses
/// the partition's requests and reloads its coordinator.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(500);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(16);

/// If the metadata changes, a series of moves to allowed cores is abandoned once its plan is this old.
const STALE_PLAN_MAX: Duration = Duration::from_millis(200);

/// The number of intervals for which a moved partition is not moved again.
const COOLDOWN_INTERVALS: u32 = 30;

/// The CPU cost of one append or read, and of one byte. Only their ratio matters, because the core's total time is
/// measured.
const CALL_PICOSECONDS: u64 = 12_000_000;
const BYTE_PICOSECONDS: u64 = 600;

/// Held while partitions move. Shutdown takes it and never releases it.
pub type MoveLock = Arc<Mutex<()>>;

pub struct Balancer {
    pub shards: ShardsHandle,
    pub state: AdminState,
    pub config: Arc<BrokerConfig>,
    pub turn: MoveLock,
}

/// The state that is kept between two rounds.
#[derive(Default)]
struct BalancerState {
    activity: Vec<ShardActivity>,
    moved_at: HashMap<PartitionKey, Instant>,
    /// The last logged reason why each partition could not be moved.
    obstacles: HashMap<PartitionKey, String>,
    displaced: HashMap<PartitionKey, Displaced>,
    layout: Arc<CoreLayout>,
    warnings: Vec<Warning>,
    packer: Packer,
}

/// What placement and its warnings depend on, apart from the balancer's own moves.
struct Inputs {
    config: Arc<BrokerConfig>,
    /// Counts disk moves and rebuilds. Each can change a partition's owner.
    disk_changes: u64,
    assignment: Assignment,
}

impl Inputs {
    /// `None` if any topic may be affected.
    fn topics_changed_since(&self, former: &Self) -> Option<BTreeSet<TopicId>> {
        (self.config == former.config && self.disk_changes == former.disk_changes)
            .then(|| self.assignment.topics_changed_since(&former.assignment))
    }
}

impl Balancer {
    /// Spawns [`Self::run`] on the current runtime.
    pub fn start(self) {
        ringmain_io::tasks::spawn(self.run());
    }

    /// Begins when clients are served, and runs until it is dropped.
    pub(crate) async fn run(self) {
        loop {
            let changed = self.state.changed();
            if self.state.is_serving() {
                break;
            }
            changed.await;
        }
        let mut config = Arc::clone(&self.config);
        let effective = EffectiveConfig::new(Arc::clone(&self.config));
        let mut memory = BalancerState::default();
        let mut looked_at = Instant::now();
        let mut retry_pause = RETRY_PAUSE_MIN;
        // The inputs of the last round, if that round needed no moves.
        let mut settled: Option<Inputs> = None;
        loop {
            let changed = self.state.changed();
            let image = self.state.image();
            config = effective.at(&image).unwrap_or(config);
            let inputs = self.inputs(&image, &config);
            let topics = settled
                .take()
                .and_then(|it| inputs.topics_changed_since(&it));
            if topics.as_ref().is_none_or(|it| !it.is_empty()) {
                self.follow_settings(&image, &config, &mut memory);
            }
            self.limit_packing(&config, &mut memory);
            let are_settled = topics.is_some_and(|it| self.are_settled(&it, &image, &memory));
            let are_all_there = are_settled || self.enforce(&image, &mut memory).await;
            let next_round = config
                .placement
                .interval
                .map(|interval| looked_at + interval);
            if let Some(interval) = config.placement.interval
                && next_round.is_some_and(|at| at <= Instant::now())
            {
                looked_at = Instant::now();
                self.even_out(&image, interval, &mut memory).await;
                continue;
            }
            settled = are_all_there.then_some(inputs);
            let retry_at = (!are_all_there).then(|| Instant::now() + retry_pause);
            let mut changed = pin!(changed);
            retry_pause = loop {
                tokio::select! {
                    () = &mut changed => break RETRY_PAUSE_MIN,
                    () = reached(next_round) => break retry_pause,
                    () = reached(retry_at) => break RETRY_PAUSE_MAX.min(2 * retry_pause),
                    () = reached(memory.packer.next_at()) => self.pack(&mut memory).await,
                }
            };
        }
    }

    fn inputs(&self, image: &MetadataImage, config: &Arc<BrokerConfig>) -> Inputs {
        let dirs = self.state.log_dirs();
        Inputs {
            config: Arc::clone(config),
            disk_changes: dirs
                .as_ref()
                .map_or(0, |it| it.moves.completed_total() + it.rebuild_count()),
            assignment: Assignment {
                image: image.clone(),
                replicas: dirs.map(|it| it.homes().replicas).unwrap_or_default(),
            },
        }
    }

    /// The shards that a partition may run on; never empty. Every move is to one of them.
    fn allowed_shards(
        &self,
        layout: &CoreLayout,
        topic: &TopicImage,
        key: PartitionKey,
    ) -> ShardSet {
        match self.state.log_dirs() {
            Some(dirs) => layout.shards_on_disk(topic, key.partition, dirs.homes().shards_of(key)),
            None => layout.shards_for(topic, key.partition),
        }
    }

    /// Applies the configured pools and pins, and logs any changes.
    fn follow_settings(
        &self,
        image: &MetadataImage,
        config: &BrokerConfig,
        memory: &mut BalancerState,
    ) {
        let shards = self.state.metrics().shards();
        let cores: Vec<usize> = shards.iter().map(|shard| shard.core()).collect();
        let layout = Arc::new(CoreLayout::new(config, &cores));
        let former = std::mem::replace(&mut memory.layout, Arc::clone(&layout));
        for pool in layout.pools() {
            if !former.pools().contains(pool) {
                let of_pool = pool.shards.iter().map(|it| cores[usize::from(it.0)]);
                let cores = format_cores(&of_pool.collect::<Vec<_>>());
                info!(pool = pool.name, cores, listeners = ?pool.listeners, "a core pool is in effect");
            }
        }
        for pool in former.pools() {
            if layout.pools().iter().all(|it| it.name != pool.name) {
                info!(pool = pool.name, "a core pool was removed");
            }
        }
        let warnings = placement::warnings(&self.state, &layout, config, image, None);
        for warning in warnings.iter().filter(|it| !memory.warnings.contains(it)) {
            warn!("{}", warning.text);
        }
        memory.warnings = warnings;
    }

    /// A topic's partitions on this node.
    fn placed<'a>(
        &self,
        topic: &'a TopicImage,
        memory: &BalancerState,
    ) -> Vec<Placed<(&'a TopicImage, PartitionKey)>> {
        let node = self.state.node_id();
        let partitions = topic.keys().zip(&topic.partitions);
        let own = partitions.filter(|(_, it)| it.replicas.contains(&node));
        let placed = own.map(|(key, _)| Placed {
            partition: (topic, key),
            owner: memory.packer.origin_of(key, self.state.owner_of(key)),
            allowed: self.allowed_shards(&memory.layout, topic, key),
            displaced: memory.displaced.get(&key).cloned(),
        });
        placed.collect()
    }

    /// Whether no partition of these topics needs a new core. Choosing a core would need the partition counts of all
    /// topics.
    fn are_settled(
        &self,
        topics: &BTreeSet<TopicId>,
        image: &MetadataImage,
        memory: &BalancerState,
    ) -> bool {
        let mut topics = topics.iter().filter_map(|id| image.topic_by_id(*id));
        topics.all(|topic| self.placed(topic, memory).iter().all(Placed::is_settled))
    }

    /// Moves partitions to allowed shards. Returns false if any partition is not on one yet.
    async fn enforce(&self, image: &Arc<MetadataImage>, memory: &mut BalancerState) -> bool {
        let layout = Arc::clone(&memory.layout);
        let exists = |key: &PartitionKey| image.topic_by_id(key.topic_id).is_some();
        memory.displaced.retain(|key, _| exists(key));
        memory.obstacles.retain(|key, _| exists(key));
        if layout.is_unrestricted() && memory.displaced.is_empty() {
            return true;
        }
        let mut topics = Vec::with_capacity(image.topic_count());
        for topic in image.topics() {
            topics.push(self.placed(topic, memory));
        }
        let mut chosen = place(&topics, self.state.metrics().shards().len());
        // Try partitions that failed before last, because a failing move can take seconds.
        chosen
            .sort_compact_by_key(|(placed, _)| memory.obstacles.contains_key(&placed.partition.1));
        let (planned_at, mut are_all_there) = (Instant::now(), true);
        for chosen in chosen.chunks(MOVES_AT_A_TIME) {
            if planned_at.elapsed() > STALE_PLAN_MAX && !Arc::ptr_eq(image, &self.state.image()) {
                return false;
            }
            let mut moves = Vec::new();
            for &(placed, to) in chosen {
                let (topic, key) = placed.partition;
                let is_pinned = layout.pin_of(topic, key.partition).is_some();
                let pool_of = |shard| layout.pool_name(layout.pool_of_shard(shard));
                let reason = match (pool_of(placed.owner), pool_of(to)) {
                    _ if is_pinned => "it is pinned".to_owned(),
                    (_, Some(pool)) => format!("its topic is in pool `{pool}`"),
                    (Some(pool), None) => format!("its core is reserved for pool `{pool}`"),
                    (None, None) => "the pools have changed".to_owned(),
                };
                moves.push(Move {
                    key,
                    to,
                    reason: reason.into(),
                    is_routine: false,
                });
            }
            let stayed = self.execute_moves(&moves, memory).await;
            for &(placed, to) in chosen {
                let (topic, key) = placed.partition;
                let origin = (placed.displaced.as_ref()).map_or(placed.owner, |it| it.origin);
                if stayed.contains(&key) {
                    are_all_there = false;
                    continue;
                }
                memory.packer.forget(key);
                if layout.pin_of(topic, key.partition).is_some() || to == origin {
                    memory.displaced.remove(&key);
                } else {
                    let among = Arc::clone(&placed.allowed);
                    memory.displaced.insert(key, Displaced { origin, among });
                }
            }
        }
        are_all_there
    }

    async fn even_out(
        &self,
        image: &MetadataImage,
        interval: Duration,
        memory: &mut BalancerState,
    ) {
        let shards = self.state.metrics().shards();
        let activity: Vec<ShardActivity> = shards.iter().map(|shard| shard.activity()).collect();
        let former = std::mem::replace(&mut memory.activity, activity.clone());
        let costs = self.shards.take_costs().await;
        if former.len() != activity.len() || costs.len() != activity.len() {
            return; // the first round
        }
        let rest = interval * COOLDOWN_INTERVALS;
        memory.moved_at.retain(|_, at| at.elapsed() < rest);
        let mut movable = HashMap::new();
        // Skip host cores: an overloaded host first returns the partitions of other cores.
        for (key, _) in costs
            .iter()
            .filter(|it| !memory.packer.is_host(it.shard))
            .flat_map(|it| &it.partitions)
        {
            if let Some(topic) = image.topic_by_id(key.topic_id)
                && !has_coordinators(topic)
                && !memory.moved_at.contains_key(key)
            {
                movable.insert(*key, self.allowed_shards(&memory.layout, topic, *key));
            }
        }
        let may_move = |key: &PartitionKey| movable.contains_key(key);
        let may_run = |key: &PartitionKey, place: usize| {
            movable[key].contains(&ShardId(shards[place].shard()))
        };
        let loads: Vec<_> = (former.iter().zip(&activity).zip(costs))
            .map(|((former, now), costs)| load(former, now, costs, may_move))
            .collect();
        let busy: Vec<f64> = loads.iter().map(|core| 100.0 * core.busy).collect();
        let mut moves = Vec::new();
        for advice in even_out(loads, may_run) {
            let reason = format!(
                "core {} was busy for {:.0} % of the time and core {} for {:.0} %; it took {:.0} %",
                shards[advice.from].core(),
                busy[advice.from],
                shards[advice.to].core(),
                busy[advice.to],
                100.0 * advice.share,
            );
            let to = ShardId(shards[advice.to].shard());
            moves.push(Move {
                key: advice.partition,
                to,
                reason: reason.into(),
                is_routine: false,
            });
        }
        self.execute_moves(&moves, memory).await;
    }
}

async fn reached(at: Option<Instant>) {
    match at {
        Some(at) if at <= Instant::now() => {}
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// Moving a coordinator reloads it, which its clients notice. So only pools and pins move these topics' partitions.
fn has_coordinators(topic: &TopicImage) -> bool {
    [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].contains(&&*topic.name)
}

/// Returns a core's load between two rounds.
fn load(
    former: &ShardActivity,
    now: &ShardActivity,
    costs: ShardCosts,
    may_move: impl Fn(&PartitionKey) -> bool,
) -> CoreLoad<PartitionKey> {
    let grown = |of: fn(&ShardActivity) -> u64| of(now).saturating_sub(of(former)) as f64;
    // Time lost to other threads while the core had work counts as busy, since more would get done on another core.
    let busy = grown(|it| it.busy_ns) + grown(|it| it.delayed_ns);
    let all = busy + grown(|it| it.polling_ns) + grown(|it| it.parked_ns);
    let busy = if all > 0.0 { busy / all } else { 0.0 };
    let weight = |cost: &Cost| {
        (cost.calls * CALL_PICOSECONDS).saturating_add(cost.bytes * BYTE_PICOSECONDS) as f64
    };
    let total: f64 = costs.partitions.iter().map(|(_, cost)| weight(cost)).sum();
    let partitions = costs.partitions.iter();
    let partitions = partitions.filter(|(key, _)| may_move(key));
    CoreLoad {
        busy,
        partitions: partitions
            .map(|(key, cost)| (*key, busy * weight(cost) / total.max(1.0)))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringmain_observability::ShardMetrics;

    #[test]
    fn a_core_s_time_is_shared_out_by_what_its_partitions_did() {
        let key = |partition| PartitionKey {
            topic_id: TopicId::ZERO,
            partition,
        };
        let former = ShardMetrics::new(0, 0).activity();
        let now = ShardActivity {
            busy_ns: 500,
            delayed_ns: 100,
            polling_ns: 50,
            parked_ns: 350,
            ..former
        };
        let costs = ShardCosts {
            shard: ShardId(0),
            partitions: vec![
                (
                    key(0),
                    Cost {
                        calls: 10,
                        bytes: 0,
                    },
                ),
                // Bytes that cost as much as the calls.
                (
                    key(1),
                    Cost {
                        calls: 10,
                        bytes: 200_000,
                    },
                ),
                (
                    key(2),
                    Cost {
                        calls: 10,
                        bytes: 0,
                    },
                ),
            ],
        };
        let load = load(&former, &now, costs, |key| key.partition != 2);
        assert_eq!(load.busy, 0.6);
        let shares: Vec<_> = load
            .partitions
            .iter()
            .map(|(key, share)| (key.partition, (share * 100.0).round()))
            .collect();
        assert_eq!(shares, [(0, 15.0), (1, 30.0)]);
    }
}
