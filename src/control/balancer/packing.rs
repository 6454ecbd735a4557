//! Measures the cores for the [policy](ringmain_placement::packing), and moves partitions to their host cores and back.
//!
//! Only partitions that are being written are packed. The others cost nothing where they are.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ringmain_base::log::info;
use tokio::time::Instant;

use super::moving::{MOVES_AT_A_TIME, Move};
use super::{Balancer, BalancerState, has_coordinators};
use ringmain_base::time::monotonic_now;
use ringmain_base::{PartitionKey, ShardId};
use ringmain_config::pools::CORES_MIN;
use ringmain_config::{BrokerConfig, format_cores};
use ringmain_engine::shard::packing::{Hosting, Reading};
use ringmain_observability::cpu_use::CpuUse;
use ringmain_placement::packing::{Change, Limits, PROBE_INTERVAL, Packing, ROUND_INTERVAL};
use ringmain_status::placement::CoresInUse;

const RETRY_ROUNDS_MAX: u32 = 32;

/// A move needs a write and an fsync, so moves are throttled to one set per [`PROBE_INTERVAL`], unless the node is
/// spreading and its disks have no limit. A set is the pending moves divided by this number, or the minimum size while
/// packing on a volume with limits.
const PACED_PART: usize = 16;
const PACED_MOVES_MIN: usize = 4;

/// Returns how many of the pending partitions move together, and the pause afterwards.
fn pace(pending: usize, is_spreading: bool, is_limited: bool) -> (usize, Duration) {
    let part = (pending / PACED_PART).clamp(PACED_MOVES_MIN, MOVES_AT_A_TIME);
    match (is_spreading, is_limited) {
        (true, false) => (MOVES_AT_A_TIME, Duration::ZERO),
        (false, true) => (PACED_MOVES_MIN, PROBE_INTERVAL),
        (true, true) | (false, false) => (part, PROBE_INTERVAL),
    }
}

#[derive(Default)]
pub(super) struct Packer {
    policy: Packing,
    /// The host that the policy assigns to each shard.
    hosts: Vec<ShardId>,
    reason: Arc<str>,
    packed: HashMap<PartitionKey, Packed>,
    /// Partitions that may need to move to their hosts. Processed from the end.
    pending: Vec<PartitionKey>,
    /// Partitions that could not leave a former host.
    refused: BTreeSet<PartitionKey>,
    /// Rounds since the hosts changed.
    rounds: u32,
    /// The state last published to the shards.
    hosting: Hosting,
    /// The partitions' end offsets at the end of the last window.
    end_offsets: Option<HashMap<PartitionKey, i64>>,
    last_probes: BTreeMap<ShardId, Reading>,
    last_round: Vec<Reading>,
    /// CPU use at the last round. `None` if the shards are not pinned.
    cpu_use: Option<CpuUse>,
    /// The shards on which a partition has grown. Only their hosts are probed, and get connections and budgets.
    written: BTreeSet<ShardId>,
    probe_at: Duration,
    round_at: Duration,
    move_at: Duration,
    /// Whether the last change was caused by a lack of capacity.
    is_spreading: bool,
}

/// A partition that packing has moved.
#[derive(Clone, Copy)]
struct Packed {
    origin: ShardId,
    host: ShardId,
}

impl Packer {
    /// Where a partition would be if all cores were in use.
    pub fn origin_of(&self, key: PartitionKey, owner: ShardId) -> ShardId {
        self.packed
            .get(&key)
            .filter(|it| it.host == owner)
            .map_or(owner, |it| it.origin)
    }

    /// Stops tracking a partition that has been placed for another reason.
    pub fn forget(&mut self, key: PartitionKey) {
        self.packed.remove(&key);
    }

    /// Whether the core runs partitions from other cores.
    pub fn is_host(&self, shard: ShardId) -> bool {
        self.hosting.packed_counts.contains_key(&shard)
    }

    /// Returns when [`Balancer::pack`] should next be called.
    pub fn next_at(&self) -> Option<Instant> {
        let at = if !self.pending.is_empty() {
            self.move_at
        } else if !self.hosting.packed_counts.is_empty() {
            self.probe_at.min(self.round_at)
        } else if self.policy.is_enabled() {
            self.round_at
        } else {
            return None;
        };
        Some(Instant::now() + at.saturating_sub(monotonic_now()))
    }
}

impl Balancer {
    /// Restarts the policy with all cores in use if the settings or the disks have changed which cores can be grouped.
    pub(super) fn limit_packing(&self, config: &BrokerConfig, memory: &mut BalancerState) {
        let (layout, dirs, count) = (
            &memory.layout,
            self.state.log_dirs(),
            self.state.metrics().shards().len(),
        );
        let kinds = (0..).map(ShardId).take(count).map(|shard| {
            let disks = dirs
                .iter()
                .flat_map(|it| it.iter())
                .map(|(_, dir)| dir.position_of(shard).is_some());
            (
                layout.pool_of_shard(shard),
                layout.has_pins(shard).then_some(shard),
                disks.collect::<Vec<_>>(),
                config.of_core(self.core_of(shard)),
            )
        });
        let kinds: Vec<_> = kinds.collect();
        let classes = kinds
            .iter()
            .filter_map(|kind| kinds.iter().position(|it| it == kind));
        let (in_use_min, reason) = match config.placement.cores_in_use_min {
            _ if count == 1 => (1, "the node has one core".to_owned()),
            _ if config.placement.interval.is_none() => {
                (count, "ringmain.placement.interval.ms is 0".to_owned())
            }
            min if min >= count => (count, format!("{CORES_MIN} asks for all")),
            min => (min, "the load has not been low enough for fewer".to_owned()),
        };
        let (limits, packer) = (
            Limits {
                classes: classes.collect(),
                in_use_min,
                window_min: config.placement.window,
                first_host: match config.unpinned_shards {
                    Some(_) => 0,
                    None => (config.node_id.0 as usize + count - 1) % count,
                },
            },
            &mut memory.packer,
        );
        if limits != *packer.policy.limits() {
            packer.policy = Packing::new(limits, monotonic_now());
            packer.last_round.clear();
            packer.cpu_use = config.unpinned_shards.is_none().then(CpuUse::default);
            self.follow_policy(reason, packer);
        }
    }

    /// Takes any scheduled measurements, and moves one set of partitions. Packing takes many calls, so that the node
    /// can spread again in between.
    pub(super) async fn pack(&self, memory: &mut BalancerState) {
        let (packer, now) = (&mut memory.packer, monotonic_now());
        if now >= packer.probe_at {
            packer.probe_at = now + PROBE_INTERVAL;
            self.probe_hosts(packer).await;
        }
        let is_round = now >= packer.round_at;
        if is_round {
            packer.round_at = now + ROUND_INTERVAL;
            self.measure_round(packer).await;
        }
        if (is_round || !packer.pending.is_empty()) && now >= packer.move_at {
            self.move_pending(memory).await;
        }
    }

    async fn probe_hosts(&self, packer: &mut Packer) {
        let hosts: Vec<_> = packer.hosting.packed_counts.keys().copied().collect();
        let readings = self.shards.read_load(&hosts).await;
        let former = std::mem::take(&mut packer.last_probes);
        for (host, reading) in hosts.into_iter().zip(readings) {
            packer.last_probes.insert(host, reading);
            if let Some(former) = former.get(&host)
                && let Some(change) =
                    packer
                        .policy
                        .probe(host, reading.since(former), monotonic_now())
            {
                self.follow_change(change, packer);
            }
        }
    }

    async fn measure_round(&self, packer: &mut Packer) {
        // Retry failed moves with exponential backoff, since each attempt may pause the partitions' requests.
        packer.rounds += 1;
        if packer.rounds.is_power_of_two() || packer.rounds.is_multiple_of(RETRY_ROUNDS_MAX) {
            packer.pending.extend(std::mem::take(&mut packer.refused));
        }
        let readings = self.shards.read_all_loads().await;
        let mut loads: Vec<_> = readings
            .iter()
            .zip(&packer.last_round)
            .map(|(it, former)| it.since(former))
            .collect();
        packer.last_round = readings;
        if let Some(former) = &mut packer.cpu_use {
            let cpu_use = CpuUse::read();
            for (it, shard) in loads.iter_mut().zip(self.state.metrics().shards()) {
                let busy = cpu_use.busy_share(former, shard.core()).unwrap_or(0.0);
                it.neighbours = (busy - it.load.cpu).max(0.0);
            }
            *former = cpu_use;
        }
        if loads.len() < packer.hosts.len() {
            return;
        }
        let round = packer.policy.round(&loads, monotonic_now());
        if let Some(change) = round.change {
            self.follow_change(change, packer);
        }
        if round.is_calm || packer.end_offsets.is_none() {
            self.find_written(packer);
        }
    }

    /// Queues the partitions that have grown since the last call and are not on a host core.
    fn find_written(&self, packer: &mut Packer) {
        let mut ends = HashMap::new();
        for (shard, host) in self.state.metrics().shards().iter().zip(&packer.hosts) {
            for it in &shard.snapshots().latest().partitions {
                let key = PartitionKey {
                    topic_id: it.topic_id,
                    partition: it.partition,
                };
                let former = packer
                    .end_offsets
                    .as_ref()
                    .map(|ends| ends.get(&key).copied().unwrap_or(0));
                if former.is_some_and(|end| end != it.end_offset) {
                    packer.written.insert(ShardId(shard.shard()));
                    packer
                        .pending
                        .extend((host.0 != shard.shard()).then_some(key));
                }
                ends.insert(key, it.end_offset);
            }
        }
        packer.end_offsets = Some(ends);
        // Packed partitions may have left the node, or moved to another disk.
        let (image, node) = (self.state.image(), self.state.node_id());
        packer.packed.retain(|key, it| {
            self.state.owner_of(*key) == it.host
                && image
                    .partition(*key)
                    .is_some_and(|(_, it)| it.replicas.contains(&node))
        });
    }

    fn follow_change(&self, change: Change, packer: &mut Packer) {
        packer.is_spreading = !matches!(change, Change::Packed(_));
        packer.move_at = Duration::ZERO;
        let reason = match change {
            Change::Packed(peak) => {
                format!("the load was at most {:.0} % of a core", 100.0 * peak.cpu)
            }
            Change::Split(host, load) => format!(
                "the partitions of core {} needed {:.0} % of its time, {:.0} % of a memory budget, {:.0} % of its \
                 disk capacity, and {:.0} % more fsyncs to recycle its commit log",
                self.core_of(host),
                100.0 * load.cpu,
                100.0 * load.memory,
                100.0 * load.disk,
                100.0 * load.log.recycling()
            ),
            Change::Saturated(host) => format!("core {} was saturated", self.core_of(host)),
            Change::Contended(host) => {
                format!("other processes delayed core {}", self.core_of(host))
            }
        };
        self.follow_policy(reason, packer);
    }

    /// Reports the cores in use, and queues the partitions that are on a former host.
    fn follow_policy(&self, reason: String, packer: &mut Packer) {
        let former = std::mem::replace(&mut packer.hosts, packer.policy.hosts());
        let mut cores = Vec::new();
        for (shard, host) in self.state.metrics().shards().iter().zip(&packer.hosts) {
            shard.set_in_use(host.0 == shard.shard());
            cores.extend((host.0 == shard.shard()).then_some(shard.core()));
        }
        if !former.is_empty() && former != packer.hosts {
            info!(
                cores = format_cores(&cores),
                reason, "the cores in use have changed"
            );
        }
        (packer.reason, packer.rounds) = (reason.as_str().into(), 0);
        self.state.set_cores_in_use(CoresInUse { cores, reason });
        let misplaced = packer
            .packed
            .iter()
            .filter(|(_, it)| packer.hosts[usize::from(it.origin.0)] != it.host);
        packer.pending = misplaced.map(|(key, _)| *key).collect();
        // Move one core's partitions together, so that its connections can follow.
        packer
            .pending
            .sort_by_cached_key(|key| packer.packed[key].origin);
    }

    async fn move_pending(&self, memory: &mut BalancerState) {
        let (image, packer) = (self.state.image(), &mut memory.packer);
        let (mut moves, mut planned) = (Vec::new(), BTreeMap::new());
        let is_limited = packer.last_round.iter().any(Reading::has_limited_disk);
        let (count_max, pause) = pace(packer.pending.len(), packer.is_spreading, is_limited);
        while moves.len() < count_max
            && let Some(key) = packer.pending.pop()
        {
            let Some(topic) = image.topic_by_id(key.topic_id) else {
                continue;
            };
            let owner = self.state.owner_of(key);
            let origin = packer.origin_of(key, owner);
            let host = packer.hosts[usize::from(origin.0)];
            if has_coordinators(topic)
                || !self
                    .allowed_shards(&memory.layout, topic, key)
                    .contains(&host)
            {
                packer.forget(key);
            } else if host != owner && planned.insert(key, Packed { origin, host }).is_none() {
                moves.push(Move {
                    key,
                    to: host,
                    reason: Arc::clone(&packer.reason),
                    is_routine: true,
                });
            }
        }
        // A host gets the budgets before the partitions, and gives them back afterwards.
        self.publish_hosting(packer, &planned).await;
        if moves.is_empty() {
            return;
        }
        let stayed = self.execute_moves(&moves, memory).await;
        let packer = &mut memory.packer;
        packer.move_at = monotonic_now() + pause;
        for (key, packed) in planned {
            if stayed.contains(&key) {
                packer
                    .refused
                    .extend(packer.packed.contains_key(&key).then_some(key));
            } else if packed.origin == packed.host {
                packer.forget(key);
            } else {
                packer.packed.insert(key, packed);
            }
        }
        self.publish_hosting(packer, &BTreeMap::new()).await;
    }

    async fn publish_hosting(&self, packer: &mut Packer, planned: &BTreeMap<PartitionKey, Packed>) {
        let host_of = |it: &ShardId| packer.hosts[usize::from(it.0)];
        let active: BTreeSet<_> = packer.written.iter().map(host_of).collect();
        let guests = (0..).map(ShardId).zip(packer.hosts.iter().copied());
        let pairs: BTreeSet<_> = packer
            .packed
            .values()
            .chain(planned.values())
            .map(|it| (it.origin, it.host))
            .chain(guests.filter(|it| active.contains(&it.1)))
            .collect();
        let mut hosting = Hosting::default();
        for (origin, host) in pairs.into_iter().filter(|it| it.0 != it.1) {
            *hosting.packed_counts.entry(host).or_default() += 1;
            if packer.hosts[usize::from(origin.0)] == host {
                hosting.hosts.insert(origin, host);
            }
        }
        let mut moved = vec![0; packer.hosts.len()];
        for it in packer.packed.values() {
            moved[usize::from(it.origin.0)] += 1;
        }
        for guest in hosting.hosts.keys() {
            let index = usize::from(guest.0);
            let staying = self.state.metrics().shards()[index]
                .snapshots()
                .latest()
                .partitions
                .count();
            let percent = 100 * moved[index] / (moved[index] + staying).max(1);
            hosting.moved_percent.insert(*guest, percent);
        }
        if hosting != packer.hosting {
            self.shards.publish_hosting(&hosting).await;
            packer.hosting = hosting;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_spread_on_a_disk_without_a_limit_moves_partitions_without_a_pause() {
        assert_eq!(pace(5_000, true, false), (MOVES_AT_A_TIME, Duration::ZERO));
        assert_eq!(pace(800, true, true), (50, PROBE_INTERVAL));
        assert_eq!(pace(800, false, false), (50, PROBE_INTERVAL));
        assert_eq!(pace(800, false, true), (4, PROBE_INTERVAL));
        assert_eq!(pace(1, false, false), (4, PROBE_INTERVAL));
    }
}
