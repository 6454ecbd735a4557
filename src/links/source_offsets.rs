//! Reads the source's high watermarks on separate connections, for partitions without a recent fetch response. A
//! fetcher gets no high watermarks while a quota, the link's throttle or a disk delays it.
//!
//! **Invariant:** a lag of 0 is reported only on the basis of a recent response from the source.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::progress::{Progress, SourceOffsets};
use super::runner::Runner;
use super::source::Source;
use ringmain_base::Offset;
use ringmain_client::topics::LATEST;
use ringmain_storage::log_manager::PartitionKey;

const INTERVAL: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(100);

pub(super) fn run(runner: &Runner) {
    let Ok(access) = runner.access() else {
        return;
    };
    let (mut source, mut due) = (Source::new(access), Instant::now());
    let mut last_pass = Instant::now();
    while runner.sleep(TICK) {
        if Instant::now() < due
            && !runner
                .shared()
                .progress
                .values()
                .any(Progress::awaits_probe)
        {
            continue;
        }
        due = Instant::now() + INTERVAL;
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        for (key, progress) in &runner.shared().progress {
            let is_seen = progress.source.is_some_and(|it| it.received > last_pass);
            if (!is_seen || progress.awaits_probe())
                && let Some((address, topic)) = progress.probe.clone()
            {
                by_leader.entry(address).or_default().push((*key, topic));
            }
        }
        for (address, partitions) in by_leader {
            probe(runner, &mut source, &address, &partitions);
        }
        last_pass = Instant::now();
    }
}

/// A failure makes the lag unknown. The fetcher or the directory reports its cause.
fn probe(
    runner: &Runner,
    source: &mut Source,
    address: &str,
    partitions: &[(PartitionKey, Arc<str>)],
) {
    let wanted: Vec<_> = partitions
        .iter()
        .map(|(key, topic)| (&**topic, key.partition))
        .collect();
    let asked = Instant::now();
    let ends = source.call(address, |it| it.source_offsets(&wanted, LATEST, false));
    let (received, mut ends) = (Instant::now(), ends.unwrap_or_default().into_iter());
    let (mut shared, mut growth) = (runner.shared(), 0_u64);
    for (key, _) in partitions {
        let end = ends.next().and_then(Result::ok).map(Offset);
        let Some(progress) = shared.progress.get_mut(key).filter(|it| it.probe.is_some()) else {
            continue;
        };
        progress.probed = Some(asked);
        if let Some(end) = end {
            let start = progress.source.map_or(Offset::ZERO, |it| it.start);
            let observation = SourceOffsets {
                start,
                end,
                asked,
                received,
            };
            growth = growth.saturating_add(progress.handle_observation(observation));
        }
    }
    shared.rates.add([0, 0, growth]);
}
