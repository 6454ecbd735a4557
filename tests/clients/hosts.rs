//! Hosts unlike the test machine: many shards, little memory, no privileges, volatile file systems.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use rdkafka::Message;
use rdkafka::producer::{BaseRecord, Producer};

use crate::clients::{self, Deliveries};
use crate::support::calls::create_topic;
use crate::support::skip::{self, current_test};
use crate::support::{Broker, Settings, broker_binary, lacks_own_process, temp_dir};

const TIMEOUT: Duration = Duration::from_secs(120);
const MIB: u64 = 1 << 20;
const COMMIT_LOG_BYTES: u64 = 4 * MIB;

/// Without a tail cache, so that fetches read the segments.
pub fn with_shards(count: usize) -> Settings {
    Settings::default().config(&format!(
        "ringmain.shards = {count}\nringmain.commit.log.bytes = {COMMIT_LOG_BYTES}\nringmain.tail.cache.bytes = 0"
    ))
}

/// Root is exempt from the limit unless it gives up CAP_IPC_LOCK.
pub fn with_memlock(settings: Settings, bytes: u64) -> Settings {
    let limit = format!("--memlock={bytes}");
    match rustix::process::geteuid().is_root() {
        true => settings.wrapper(&["prlimit", &limit, "setpriv", "--bounding-set=-ipc_lock"]),
        false => settings.wrapper(&["prlimit", &limit]),
    }
}

fn value(partition: i32, number: usize, len: usize) -> Vec<u8> {
    let word = format!("{partition}/{number} ");
    let mut bytes = word.repeat(len.div_ceil(word.len())).into_bytes();
    bytes.truncate(len);
    bytes
}

/// Writes one record of each length to every partition.
pub fn write(broker: &Broker, topic: &str, partitions: i32, lengths: &[usize]) {
    create_topic(&mut broker.wire(), topic, partitions);
    let deliveries = Deliveries::default();
    let mut config = clients::config(&broker.bootstrap());
    let producer = clients::producer(config.set("enable.idempotence", "true"), &deliveries);
    for (number, len) in lengths.iter().enumerate() {
        for partition in 0..partitions {
            let payload = value(partition, number, *len);
            let record = BaseRecord::with_opaque_to(topic, Box::new(number));
            clients::send(&producer, record.partition(partition).payload(&payload[..]));
        }
    }
    producer.flush(TIMEOUT).unwrap();
    assert_eq!(
        deliveries.acknowledged_count(),
        partitions as usize * lengths.len()
    );
}

pub fn check(broker: &Broker, topic: &str, partitions: i32, lengths: &[usize]) {
    let consumer = clients::consumer(&broker.bootstrap(), topic, partitions);
    let mut counts = BTreeMap::<i32, usize>::new();
    clients::consume(
        &consumer,
        partitions as usize * lengths.len(),
        TIMEOUT,
        |message| {
            let number = counts.entry(message.partition()).or_default();
            assert!(
                message.payload() == Some(&value(message.partition(), *number, lengths[*number]))
            );
            *number += 1;
        },
    );
}

#[test]
#[ignore = "gate, release"]
fn sixty_four_shards_run_within_the_usual_locked_memory_and_all_can_splice() {
    if lacks_own_process(&current_test()) {
        return;
    }
    let hard_limit = rustix::process::getrlimit(rustix::process::Resource::Memlock).maximum;
    if !rustix::process::geteuid().is_root() && hard_limit.is_some_and(|bytes| bytes < 8 * MIB) {
        let reason = "it needs a hard limit of 8 MiB of locked memory (ulimit -Hl)";
        return skip::unsupported(&current_test(), reason);
    }
    let broker = with_memlock(with_shards(64), 8 * MIB).start();
    assert_eq!(broker.ready().cores, "0-63");
    let status = broker.admin_get("/v1/status").1;
    assert!(
        skip::lacks_io_uring() || status.contains(r#""io_backend":"io_uring""#),
        "{status}"
    );
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    if ringmain_io::probe::parse_release(&release) >= Some((6, 12)) {
        // Needed because some kernels do not charge rings to the limit, so a successful startup proves nothing.
        assert_eq!(broker.memory_bytes("VmPin"), 0);
    }
    write(&broker, "wide", 128, &[10, 200_000, 10]);
    check(&broker, "wide", 128, &[10, 200_000, 10]);
    // The kernel picks the shard of each connection, and each shard keeps as many pipes as it may.
    write(&broker, "large", 1, &[900_000; 3]);
    for _ in 0..60 {
        let before = broker.metric("fetched_spliced_bytes_total");
        let mut request =
            crate::support::calls::fetch_request("large", 0, 0).with_max_bytes(4 << 20);
        request.topics[0].partitions[0].partition_max_bytes = 4 << 20;
        broker
            .wire()
            .call(crate::support::calls::FETCH_BY_NAME, &request);
        crate::support::wait_until("a spliced response", || {
            broker.metric("fetched_spliced_bytes_total") >= before + 2_700_000
        });
    }
}

#[test]
#[ignore = "gate, release, alone"]
fn too_little_locked_memory_for_the_shards_names_the_limit_needed() {
    if lacks_own_process(&current_test()) || skip::lacks_io_uring() {
        return;
    }
    let home = temp_dir();
    let (data_dir, mut settings) = (home.path().join("data"), with_memlock(with_shards(64), MIB));
    settings
        .config
        .as_mut()
        .unwrap()
        .push_str("\nringmain.io.backend = 'io_uring'");
    let config = data_dir.with_extension("toml");
    let wrapper = settings.wrapper.clone();
    match settings.data_dir(&data_dir).try_start() {
        Ok(_) => skip::report(
            &current_test(),
            "this kernel does not charge rings to the limit",
        ),
        Err(log) => assert!(
            log.contains("64 shard(s) need 2752 KiB") && log.contains("LimitMEMLOCK"),
            "{log}"
        ),
    }
    let mut tune = Command::new(&wrapper[0]);
    let output = tune
        .args(&wrapper[1..])
        .arg(broker_binary())
        .args(["tune", "check", "--config"])
        .arg(config)
        .output();
    let report = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(
        report
            .contains("problem  locked memory limit: 1 MiB\n         Recommended: 2.7 MiB or more"),
        "{report}"
    );
}

#[test]
#[ignore = "gate, release"]
fn a_startup_reads_each_commit_log_once_and_none_after_a_clean_stop() {
    if lacks_own_process(&current_test()) {
        return;
    }
    let home = temp_dir();
    let start = |shards| {
        with_shards(shards)
            .data_dir(&home.path().join("data"))
            .start()
    };
    let mut broker = start(15);
    write(&broker, "t", 32, &[100; 3]);
    broker.kill();

    let mut broker = start(16);
    let (read, logs) = (broker.io_counter("read_bytes"), 15 * COMMIT_LOG_BYTES);
    assert!(
        (logs..logs * 3 / 2).contains(&read),
        "{read} bytes read, for logs of {logs}"
    );
    check(&broker, "t", 32, &[100; 3]);
    broker.stop();

    let broker = start(3);
    let read = broker.io_counter("read_bytes");
    assert!(read < COMMIT_LOG_BYTES, "{read} bytes read");
    check(&broker, "t", 32, &[100; 3]);
}

#[test]
#[ignore = "gate"]
fn a_clean_stop_of_many_small_partitions_writes_only_their_segments() {
    if lacks_own_process(&current_test()) {
        return;
    }
    let mut broker = with_shards(1).start();
    write(&broker, "t", 100, &[3000; 3]);
    broker.restart();
    let files = std::fs::read_dir(broker.data_dir().join("t-7")).unwrap();
    let mut names: Vec<_> = files
        .map(|it| it.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    assert_eq!(
        names,
        [
            "00000000000000000000.log",
            "leader-epoch-checkpoint",
            "partition.metadata"
        ]
    );
    check(&broker, "t", 100, &[3000; 3]);
}

#[test]
#[ignore = "gate, release"]
fn the_memory_setting_bounds_the_process_under_load_and_in_recovery() {
    const LIMIT_BYTES: u64 = 256 * MIB;
    if lacks_own_process(&current_test()) {
        return;
    }
    // The TOML comment keeps the harness from setting the commit log size.
    let config = format!("ringmain.memory.bytes = {LIMIT_BYTES}\n# commit.log.bytes is derived");
    let mut broker = Settings::default().config(&config).start();
    let loads = [
        "--topic large --bytes 600MiB --batch-bytes 1000000 --connections 32 --in-flight 16",
        "--topic small --bytes 150MiB --batch-bytes 16KiB --partitions 200 --connections 16",
    ];
    for load in loads {
        let mut bench = Command::new(broker_binary());
        bench.args(["bench", "produce", "--bootstrap", &broker.bootstrap()]);
        let output = bench.args(load.split(' ')).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    write(&broker, "t", 8, &[500_000; 20]);
    check(&broker, "t", 8, &[500_000; 20]);
    assert!(!broker.stderr().contains("does not read its replies"));
    let peak = broker.memory_bytes("VmHWM");
    assert!(peak < LIMIT_BYTES, "{peak} bytes under load");
    broker.kill_and_restart();
    check(&broker, "t", 8, &[500_000; 20]);
    let peak = broker.memory_bytes("VmHWM");
    assert!(peak < LIMIT_BYTES, "{peak} bytes after a recovery");
}

#[test]
fn a_hangup_is_ignored_and_tmpfs_is_warned_of() {
    if lacks_own_process(&current_test()) {
        return;
    }
    let Ok(home) = tempfile::tempdir_in("/dev/shm") else {
        return skip::unsupported(&current_test(), "there is no /dev/shm");
    };
    let mut broker = with_shards(1).data_dir(&home.path().join("data")).start();
    broker.signal("HUP");
    write(&broker, "t", 2, &[100, 200_000]);
    check(&broker, "t", 2, &[100, 200_000]);
    let log = broker.stop_and_read_log();
    assert!(log.contains("is held in memory only: a power cut"), "{log}");
}
