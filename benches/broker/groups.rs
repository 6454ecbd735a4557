//! Rebalance times, and the CPU cost of offset commits and heartbeats.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Barrier;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use bytes::{BufMut, BytesMut};
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, JoinGroupResponse};

use crate::support::calls::{create_topic, name, text};
use crate::support::groups::{
    code, commit_request, find_coordinator, group_id, heartbeat, join, join_request, sync_request,
};
use crate::support::wire::Wire;
use crate::support::{Settings, unique_topic};

const MEMBERS: usize = 100;
const PARTITIONS: usize = 1000;

/// Sends SyncGroup. The leader assigns ten partitions to each member.
fn sync(wire: &mut Wire, joined: &JoinGroupResponse, group: &str) -> i16 {
    let mut next = 0;
    let assignments = joined.members.iter().map(|member| {
        let mut partitions = BytesMut::new();
        for partition in next..next + PARTITIONS / MEMBERS {
            partitions.put_u32(partition as u32);
        }
        next += PARTITIONS / MEMBERS;
        SyncGroupRequestAssignment::default()
            .with_member_id(member.member_id.clone())
            .with_assignment(partitions.freeze())
    });
    let mut request = sync_request(joined, group);
    request.assignments = assignments.collect();
    wire.call(5, &request).error_code
}

/// Measures the time until all members have their partitions, after the group's initial delay and after one member
/// triggers a rebalance.
pub fn a_hundred_members_over_a_thousand_partitions_settle() {
    const DELAY: Duration = Duration::from_millis(1000);
    let config = "group.initial.rebalance.delay.ms = 1000\n";
    let broker = Settings::default().config(config).start();
    let topic = unique_topic("settle");
    let mut wire = broker.wire();
    create_topic(&mut wire, &topic, PARTITIONS as i32);
    find_coordinator(&mut wire, &topic);
    let address = broker.address();
    let all = Barrier::new(MEMBERS);
    let settled = AtomicUsize::new(0);
    thread::scope(|scope| {
        for number in 0..MEMBERS {
            let (topic, all, settled) = (&topic, &all, &settled);
            scope.spawn(move || {
                let mut wire = Wire::connect(address);
                all.wait();
                let started = Instant::now();
                let request = join_request(topic, "", topic).with_rebalance_timeout_ms(60_000);
                let mut joined = join(&mut wire, 9, request);
                assert_eq!((joined.error_code, sync(&mut wire, &joined, topic)), (0, 0));
                if settled.fetch_add(1, Ordering::Relaxed) + 1 == MEMBERS {
                    println!(
                        "settled after {:?}, the delay of {DELAY:?} included",
                        started.elapsed()
                    );
                }
                all.wait();
                // The leader triggers a rebalance. The other members learn of it from their heartbeats.
                let started = Instant::now();
                let id = joined.member_id.to_string();
                if joined.leader != joined.member_id {
                    while heartbeat(&mut wire, topic, joined.generation_id, &id)
                        != code::REBALANCE_IN_PROGRESS
                    {
                        thread::sleep(Duration::from_millis(100));
                    }
                }
                let request = join_request(topic, &id, topic).with_rebalance_timeout_ms(60_000);
                joined = wire.call(9, &request);
                assert_eq!(
                    (joined.error_code, sync(&mut wire, &joined, topic)),
                    (0, 0),
                    "{number}"
                );
                let count = settled.fetch_add(1, Ordering::Relaxed) + 1;
                if count == 2 * MEMBERS {
                    println!(
                        "rebalanced in {:?}, heartbeats every 100 ms",
                        started.elapsed()
                    );
                }
            });
        }
    });
}

const CLIENTS: u32 = 50;
const RATE: u32 = 10_000;
const LENGTH: Duration = Duration::from_secs(10);

/// Calls `step` on a fixed schedule for [`LENGTH`], at one client's fraction of [`RATE`]. Each call counts as `weight`.
fn at_the_rate(weight: u32, mut step: impl FnMut(u32)) {
    let started = Instant::now();
    for count in 0.. {
        let due = Duration::from_secs(1) * count * weight / (RATE / CLIENTS);
        if due > LENGTH {
            break;
        }
        thread::sleep(due.saturating_sub(started.elapsed()));
        step(count);
    }
}

fn print_cost(what: &str, requests: usize, spent: Duration, elapsed: Duration) {
    println!(
        "{what}: {:.0} requests a second, {:.1} % of a core, {:.1} us a request",
        requests as f64 / elapsed.as_secs_f64(),
        100.0 * spent.as_secs_f64() / elapsed.as_secs_f64(),
        spent.as_secs_f64() * 1e6 / requests as f64
    );
}

/// Measures the CPU cost of ten thousand committed offsets per second on a one-core broker: with ten partitions per
/// request, as consumers commit them, and with one.
pub fn ten_thousand_committed_offsets_a_second() {
    let mut settings = Settings::default();
    settings.cores = settings.cores.split(',').next().unwrap().to_owned();
    let broker = settings.start();
    let topic = unique_topic("commits");
    let mut wire = broker.wire();
    create_topic(&mut wire, &topic, 10);
    find_coordinator(&mut wire, &topic);
    let address = broker.address();
    for partitions in [10, 1] {
        let answered = AtomicUsize::new(0);
        let (spent_before, started) = (broker.cpu_time(), Instant::now());
        thread::scope(|scope| {
            for number in 0..CLIENTS {
                let (topic, answered) = (&topic, &answered);
                scope.spawn(move || {
                    let mut wire = Wire::connect(address);
                    let group = format!("{topic}-{number}");
                    at_the_rate(partitions, |count| {
                        let offsets = (0..partitions).map(|it| (it as i32, i64::from(count)));
                        let offsets: Vec<(i32, i64)> = offsets.collect();
                        let request = commit_request(&group, (-1, ""), topic, &offsets);
                        let response = wire.call(8, &request);
                        let answers = &response.topics[0].partitions;
                        assert!(answers.iter().all(|it| it.error_code == 0), "{answers:?}");
                        answered.fetch_add(1, Ordering::Relaxed);
                    });
                });
            }
        });
        let spent = broker.cpu_time() - spent_before;
        let what = format!("{partitions} offsets a request");
        print_cost(&what, answered.into_inner(), spent, started.elapsed());
    }
}

/// Measures a KIP-848 group: the time until members that join one after another have their partitions, and the cost of
/// their heartbeats at Kafka's interval of five seconds.
pub fn a_thousand_members_of_the_newer_protocol() {
    const MEMBERS: usize = 1000;
    const ROUNDS: u32 = 10;
    let mut settings = Settings::default();
    settings.cores = settings.cores.split(',').next().unwrap().to_owned();
    let broker = settings.start();
    let topic = unique_topic("beating");
    let mut wire = broker.wire();
    create_topic(&mut wire, &topic, PARTITIONS as i32);
    find_coordinator(&mut wire, &topic);
    let mut beat = |member: usize, epoch: i32, owned: Option<Vec<TopicPartitions>>| {
        let joins = epoch == 0;
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group_id(&topic))
            .with_member_id(text(&format!("member-{member:04}")))
            .with_member_epoch(epoch)
            .with_rebalance_timeout_ms(if joins { 300_000 } else { -1 })
            .with_subscribed_topic_names(joins.then(|| vec![name(&topic)]))
            .with_topic_partitions(owned);
        let answer = wire.call(1, &request);
        assert_eq!(answer.error_code, 0, "{answer:?}");
        let owned = answer.assignment.map(|assignment| {
            let topics = assignment.topic_partitions.into_iter();
            let topics = topics.map(|it| {
                TopicPartitions::default()
                    .with_topic_id(it.topic_id)
                    .with_partitions(it.partitions)
            });
            topics.collect::<Vec<_>>()
        });
        (answer.member_epoch, owned)
    };
    let started = Instant::now();
    let joined = (0..MEMBERS).map(|member| beat(member, 0, Some(Vec::new())));
    let mut members: Vec<_> = joined.collect();
    println!("{MEMBERS} members joined after {:?}", started.elapsed());
    // Each join has raised the epoch. Continue until all members have the last epoch and get no new assignment.
    while members
        .iter()
        .any(|(epoch, owned)| *epoch < MEMBERS as i32 || owned.is_some())
    {
        for (member, known) in members.iter_mut().enumerate() {
            *known = beat(member, known.0, known.1.take());
        }
    }
    println!("all have their partitions after {:?}", started.elapsed());
    let spent_before = broker.cpu_time();
    for _ in 0..ROUNDS {
        for (member, known) in members.iter().enumerate() {
            beat(member, known.0, None);
        }
    }
    let round = (broker.cpu_time() - spent_before) / ROUNDS;
    println!(
        "a heartbeat of each takes {round:?} of processor time: {:.2} % of a core",
        round.as_secs_f64() / 5.0 * 100.0
    );
}

/// Measures the socket cost alone of ten thousand commits per second: a server on the same core responds to as many
/// requests of the same size with constant bytes.
pub fn ten_thousand_requests_to_an_empty_server_a_second() {
    const REQUEST: [u8; 150] = [1; 150];
    const RESPONSE: [u8; 60] = [2; 60];

    async fn answer(socket: tokio::net::TcpStream) -> std::io::Result<usize> {
        let (mut buffer, mut answered) = ([0; 4096], 0);
        loop {
            socket.readable().await?;
            match socket.try_read(&mut buffer) {
                Ok(0) => return Ok(answered),
                Ok(_) => {
                    socket.try_write(&RESPONSE)?;
                    answered += 1;
                }
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
    }

    async fn serve(listener: TcpListener) -> usize {
        listener.set_nonblocking(true).unwrap();
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        let mut connections = tokio::task::JoinSet::new();
        for _ in 0..CLIENTS {
            let (socket, _) = listener.accept().await.unwrap();
            socket.set_nodelay(true).unwrap();
            connections.spawn(answer(socket));
        }
        let answered = connections.join_all().await;
        answered.into_iter().map(|it| it.unwrap()).sum()
    }

    let cores = Settings::default().cores;
    let core = cores.split(',').next().unwrap().parse().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    for _ in 0..CLIENTS {
        thread::spawn(move || {
            let mut socket = TcpStream::connect(address).unwrap();
            socket.set_nodelay(true).unwrap();
            at_the_rate(1, |_| {
                socket.write_all(&REQUEST).unwrap();
                socket.read_exact(&mut [0; RESPONSE.len()]).unwrap();
            });
        });
    }
    assert!(core_affinity::set_for_current(core_affinity::CoreId {
        id: core
    }));
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let started = Instant::now();
    let answered = runtime
        .enable_io()
        .build()
        .unwrap()
        .block_on(serve(listener));
    let spent = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    let spent = Duration::new(spent.tv_sec as u64, spent.tv_nsec as u32);
    print_cost("an empty server", answered, spent, started.elapsed());
}
