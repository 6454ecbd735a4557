//! Members of a Streams group beside the random faults. No task may be active twice.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError as Error;
use kafka_protocol::messages::StreamsGroupHeartbeatRequest;
use kafka_protocol::messages::streams_group_heartbeat_request::{Subtopology, TaskIds, Topology};

use super::clients::Load;
use super::faults::Injector;
use super::members::TOPIC;
use super::plan::Plan;
use super::seeds::run_seeds;
use super::settings::GROUP_SESSION_TIMEOUT_MS;
use super::wire::{Client, Coordinator::Group, text};
use super::world::{CLIENTS, Cluster};
use ringmain_base::NodeId;
use ringmain_base::testing::sized;

/// Each subtopology reads the only partition of one topic, and so has one task.
const TASKS: usize = 4;
const FAULTS_MS: u64 = 10_000;

/// Who runs each task, and the earliest time at which the coordinator may remove that member.
type Owners = Rc<RefCell<BTreeMap<String, (u64, Duration)>>>;

fn heartbeat(id: u64, epoch: i32, active: &[String]) -> StreamsGroupHeartbeatRequest {
    let subtopology = |number: usize| {
        Subtopology::default()
            .with_subtopology_id(text(&number.to_string()))
            .with_source_topics(vec![text(TOPIC)])
    };
    let task = |id: &String| {
        TaskIds::default()
            .with_subtopology_id(text(id))
            .with_partitions(vec![0])
    };
    let topology = || Topology::default().with_subtopologies((0..TASKS).map(subtopology).collect());
    StreamsGroupHeartbeatRequest::default()
        .with_group_id(text("streams"))
        .with_member_id(text(&id.to_string()))
        .with_member_epoch(epoch)
        .with_process_id(Some(text(&(id % 2).to_string())))
        .with_rebalance_timeout_ms(60_000)
        .with_topology((epoch == 0).then(topology))
        .with_active_tasks(Some(active.iter().map(task).collect()))
        .with_standby_tasks(Some(Vec::new()))
        .with_warmup_tasks(Some(Vec::new()))
}

impl Load {
    /// The member sometimes leaves or dies, and a new one starts.
    async fn run_streams_member(self: Rc<Self>, owners: Owners) {
        let (world, mut client) = (&self.world, Client::new(&self.world));
        let (mut id, mut epoch, mut active) = (world.ledger.next_number(), 0, Vec::new());
        while self.pause(600).await {
            if world.percent(4) {
                owners.borrow_mut().retain(|_, it| it.0 != id);
                if world.percent(50) {
                    let request = heartbeat(id, -1, &[]);
                    let _ = client
                        .call_coordinator(Group, (1, &request), |it| it.error_code)
                        .await;
                }
                (id, epoch, active) = (world.ledger.next_number(), 0, Vec::new());
            }
            let request = heartbeat(id, epoch, &active);
            let session_end =
                world.clock.now() + Duration::from_millis(GROUP_SESSION_TIMEOUT_MS as u64);
            match client
                .call_coordinator(Group, (1, &request), |it| it.error_code)
                .await
            {
                Ok(response) => {
                    epoch = response.member_epoch;
                    if let Some(tasks) = response.active_tasks {
                        active = tasks
                            .iter()
                            .map(|it| it.subtopology_id.to_string())
                            .collect();
                    }
                }
                Err(Error::FencedMemberEpoch | Error::UnknownMemberId) => {
                    (epoch, active) = (0, Vec::new())
                }
                Err(_) => continue,
            }
            let (mut owners, now) = (owners.borrow_mut(), world.clock.now());
            owners.retain(|_, it| it.0 != id && now < it.1);
            for task in active.iter().filter(|_| now < session_end) {
                let other = owners.insert(task.clone(), (id, session_end));
                assert!(
                    other.is_none() || world.may_lose_records(),
                    "task {task} is active in {id} and in {other:?}"
                );
            }
            if owners.len() == TASKS && active.len() < TASKS {
                world.trace.count(CLIENTS, "tasks shared");
            }
        }
    }
}

fn run(seed: u64) -> Cluster {
    let mut plan = Plan {
        allows_unclean_election: false,
        flush_messages: 1,
        ..Plan::random(seed)
    };
    if !plan.has_coordinators() {
        plan.add_coordinators(|| [3, 1, 2].map(NodeId).into());
    }
    let cluster = Cluster::start(plan);
    let (load, owners) = (Load::start(&cluster), Owners::default());
    for _ in 0..3 {
        (cluster.clients).spawn(Rc::clone(&load).run_streams_member(Rc::clone(&owners)));
    }
    Injector::run(&cluster, FAULTS_MS);
    let before = cluster.trace.count_of("tasks shared");
    cluster.run_until("every task runs", || {
        cluster.trace.count_of("tasks shared") > before
    });
    load.finish();
    cluster.check_convergence();
    cluster
}

#[test]
#[ignore = "gate"]
fn streams_seeds_keep_the_invariants() {
    run_seeds("streams_seeds", sized(1, 10), &[], run);
}
