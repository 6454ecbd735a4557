//! Members of a share group, and the checker of their deliveries.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::{Decodable, Request};
use ringmain_client::Client;

use super::readers;
use super::workload::{EVENTS, PARTITIONS, Worker, Workers};
use crate::harness::{wait_equal, wait_for};
use crate::support::calls::metadata_request;
use crate::support::share::{ACCEPT, acknowledge_request, acquired, fetch_request, reset_request};

const GROUP: &str = "queue";
/// `group.share.record.lock.duration.ms`
const LOCK: Duration = Duration::from_secs(5);

/// One delivery of one record.
#[derive(Debug, Clone, Copy)]
struct Holding {
    asked_at: Instant,
    received_at: Instant,
    acknowledged_at: Instant,
    confirmed_at: Option<Instant>,
    /// Set if the leader epoch was the same before and after the delivery.
    leader_epoch: Option<i32>,
}

/// By partition and offset.
type Holdings = BTreeMap<(i32, i64), Vec<Holding>>;

#[derive(Clone, Default)]
pub struct Queue(Arc<Mutex<Holdings>>);

fn call<R: Request>(client: &mut Client, version: i16, request: &R) -> Option<R::Response> {
    let mut body = client
        .call(ApiKey::try_from(R::KEY).unwrap(), version, request)
        .ok()?;
    Some(R::Response::decode(&mut body, version).unwrap())
}

fn leader_epoch(client: &mut Client, partition: i32) -> Option<i32> {
    let response = call(client, 12, &metadata_request(EVENTS, false))?;
    let mut partitions = response.topics.first()?.partitions.iter();
    Some(
        partitions
            .find(|it| it.partition_index == partition)?
            .leader_epoch,
    )
}

impl Queue {
    pub fn start(workers: &mut Workers) -> Self {
        let mut cluster = workers.shared.connect().unwrap();
        let reset = reset_request(GROUP, EVENTS, &[0; PARTITIONS as usize]);
        wait_equal("a share group", Some(true), || {
            let response = cluster
                .call_coordinator(GROUP, |it| Ok(call(it, 0, &reset)))
                .ok()??;
            let partitions = &response.responses.first()?.partitions;
            Some(partitions.iter().all(|it| it.error_code == 0))
        });
        let queue = Self::default();
        for name in ["share-1", "share-2"] {
            let queue = queue.clone();
            workers.spawn(name, move |worker| {
                while worker.pace(100) {
                    queue.work(worker);
                }
            });
        }
        queue
    }

    /// Visits the partitions in turn, each with its own share session. Any failure ends all sessions.
    fn work(&self, worker: &Worker) -> Option<()> {
        let mut cluster = worker.connect().ok()?;
        let topic = cluster.topic(EVENTS).ok()?;
        let mut epochs = [0; PARTITIONS as usize];
        for partition in topic.partitions.iter().cycle() {
            worker.pace(5).then_some(())?;
            let (index, epoch) = (partition.index, &mut epochs[partition.index as usize]);
            let member = format!("{}-{index}", worker.name);
            let client = cluster.broker(partition.leader.as_ref()?).ok()?;
            let (before, asked_at) = (leader_epoch(client, index), Instant::now());
            let fetched = call(
                client,
                1,
                &fetch_request((GROUP, &member, *epoch), topic.id.0, index),
            )?;
            let (received_at, data) = (
                Instant::now(),
                fetched.responses.first()?.partitions.first()?,
            );
            (data.error_code == 0).then_some(())?;
            *epoch += 1;
            if data.acquired_records.is_empty() {
                continue;
            }
            // Long enough for the other member to fetch in the meantime.
            worker.pace(20);
            let ranges = data.acquired_records.iter();
            let ranges: Vec<_> = ranges
                .map(|it| (it.first_offset, it.last_offset, ACCEPT))
                .collect();
            let acknowledged_at = Instant::now();
            let response = call(
                client,
                1,
                &acknowledge_request((GROUP, &member, *epoch), topic.id.0, index, &ranges),
            );
            *epoch += 1;
            let code =
                response.and_then(|it| Some(it.responses.first()?.partitions.first()?.error_code));
            let confirmed_at = (code == Some(0)).then(Instant::now);
            let leader_epoch = confirmed_at
                .and(before)
                .filter(|it| leader_epoch(client, index) == Some(*it));
            let holding = Holding {
                asked_at,
                received_at,
                acknowledged_at,
                confirmed_at,
                leader_epoch,
            };
            let mut history = self.0.lock().unwrap();
            for (offset, _) in acquired(data) {
                history.entry((index, offset)).or_default().push(holding);
            }
            drop(history);
            confirmed_at?;
            worker.succeeded(asked_at);
        }
        None
    }

    /// Call after the writers have stopped.
    pub fn check(&self, clients: &Worker) {
        let state = readers::final_state(clients);
        wait_for("the share group to get every record", || {
            let history = self.0.lock().unwrap();
            let records = state.records.iter().filter(|it| it.partition.0 == EVENTS);
            let missing = records
                .map(|it| (it.partition.1, it.offset))
                .find(|it| !history.contains_key(it));
            missing.map_or(Ok(()), Err)
        });
        for (record, holdings) in self.0.lock().unwrap().iter() {
            assert_eq!(violation(holdings), None, "{record:?}: {holdings:?}");
        }
    }
}

fn violation(holdings: &[Holding]) -> Option<&'static str> {
    for (place, first) in holdings.iter().enumerate() {
        for (_, second) in holdings
            .iter()
            .enumerate()
            .filter(|(other, _)| *other != place)
        {
            if first.confirmed_at.is_some_and(|it| it < second.asked_at) {
                return Some("delivered after a confirmed acknowledgement");
            }
            let is_same_leader =
                first.leader_epoch.is_some() && first.leader_epoch == second.leader_epoch;
            let held = first.received_at..first.acknowledged_at.min(first.asked_at + LOCK);
            if is_same_leader
                && held.contains(&second.received_at)
                && second.received_at < second.asked_at + LOCK
            {
                return Some("held by two members at once");
            }
        }
    }
    None
}

#[test]
fn the_checker_finds_a_second_holder_and_a_late_delivery() {
    let start = Instant::now();
    let at = |ms: u64| start + Duration::from_millis(ms);
    let holding = |ms, epoch| Holding {
        asked_at: at(ms),
        received_at: at(ms + 1),
        acknowledged_at: at(ms + 10),
        confirmed_at: Some(at(ms + 11)),
        leader_epoch: Some(epoch),
    };
    assert_eq!(violation(&[holding(0, 1), holding(5, 2)]), None);
    assert_eq!(
        violation(&[holding(0, 1), holding(5, 1)]),
        Some("held by two members at once")
    );
    assert_eq!(
        violation(&[holding(0, 1), holding(20, 2)]),
        Some("delivered after a confirmed acknowledgement")
    );
}
