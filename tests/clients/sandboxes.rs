//! Hosts that block io_uring, or many more system calls.

use std::process::Command;

use rustix::fs::OFlags;
use serde_json::Value;

use crate::cgroup::Cgroup;
use crate::confine::{EPERM, Rule, deny, with_filter};
use crate::hosts::{check, with_memlock, with_shards, write};
use crate::support::skip::{current_test, lacks_io_uring};
use crate::support::{Broker, Settings, broker_binary, lacks_own_process, run_to_end, temp_dir};

/// Record sizes for both write paths: through the commit log, and direct to the segment.
const LENGTHS: [usize; 4] = [100, 900_000, 3_000, 700_000];

fn backend(broker: &Broker) -> Value {
    get(broker, "/v1/status")["io_backend"].clone()
}

fn get(broker: &Broker, path: &str) -> Value {
    serde_json::from_str(&broker.admin_get(path).1).unwrap()
}

fn without_io_uring<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    with_filter(&[deny(libc::SYS_io_uring_setup, EPERM)], work)
}

fn assert_falls_back(broker: &mut Broker, remedy: &str) {
    assert_eq!(backend(broker), "epoll");
    write(broker, "t", 2, &LENGTHS);
    check(broker, "t", 2, &LENGTHS);
    let log = broker.stop_and_read_log();
    let lines: Vec<_> = log.lines().filter(|it| it.contains("epoll")).collect();
    assert!(
        matches!(lines[..], [it] if it.contains("WARN") && it.contains(remedy)),
        "{log}"
    );
}

#[test]
#[ignore = "gate, release"]
fn whatever_keeps_the_ring_from_a_broker_it_warns_once_and_serves() {
    if lacks_own_process(&current_test()) || lacks_io_uring() {
        return;
    }
    let errno = |number: i32| libc::SECCOMP_RET_ERRNO | number as u32;
    for (call, action, remedy) in [
        (libc::SYS_io_uring_setup, EPERM, "seccomp profile"),
        (
            libc::SYS_io_uring_setup,
            errno(libc::ENOSYS),
            "CONFIG_IO_URING",
        ),
        (libc::SYS_io_uring_setup, errno(libc::EINVAL), "Linux 6.1"),
        (libc::SYS_io_uring_setup, errno(libc::ENOMEM), "memory"),
        (
            libc::SYS_io_uring_setup,
            libc::SECCOMP_RET_KILL_PROCESS,
            "SystemCallFilter",
        ),
        (libc::SYS_io_uring_enter, EPERM, "io_uring_enter"),
        (libc::SYS_io_uring_register, EPERM, "io_uring_register"),
    ] {
        with_filter(&[deny(call, action)], || {
            assert_falls_back(&mut with_shards(2).start(), remedy)
        });
    }
    assert_falls_back(
        &mut with_memlock(with_shards(2), 64 << 10).start(),
        "LimitMEMLOCK",
    );
}

#[test]
fn a_kernel_that_calls_itself_old_keeps_its_ring() {
    if lacks_own_process(&current_test()) || lacks_io_uring() {
        return;
    }
    let broker = with_shards(1).wrapper(&["setarch", "--uname-2.6"]).start();
    assert_eq!(backend(&broker), "io_uring");
}

#[test]
#[ignore = "gate"]
fn a_directory_moves_between_the_backends_after_a_kill() {
    if lacks_own_process(&current_test()) || lacks_io_uring() {
        return;
    }
    let home = temp_dir();
    let run = |expected: &str, topics: &[&str]| {
        let mut broker = with_shards(2)
            .data_dir(&home.path().join("data"))
            .disks(&["a", "b"])
            .start();
        assert_eq!(backend(&broker), expected);
        write(&broker, topics[0], 4, &LENGTHS);
        topics.iter().for_each(|it| check(&broker, it, 4, &LENGTHS));
        broker.kill();
    };
    run("io_uring", &["one"]);
    without_io_uring(|| run("epoll", &["two", "one"]));
    run("io_uring", &["three", "two", "one"]);
}

#[test]
#[ignore = "gate, release"]
fn without_direct_io_fallocate_splice_and_affinity_it_serves_and_recovers() {
    if lacks_own_process(&current_test()) {
        return;
    }
    let calls = [
        libc::SYS_fallocate,
        libc::SYS_splice,
        libc::SYS_sched_setaffinity,
        libc::SYS_pwritev2,
    ];
    let mut rules = calls.map(|it| deny(it, EPERM)).to_vec();
    rules.push(Rule {
        third_argument: Some((OFlags::DIRECT | OFlags::LARGEFILE).bits()),
        ..deny(libc::SYS_fcntl, EPERM)
    });
    for backend in ["auto", "epoll"] {
        with_filter(&rules, || {
            let config =
                format!("ringmain.tail.cache.bytes = 0\nringmain.io.backend = '{backend}'");
            let mut broker = Settings::default().config(&config).start();
            write(&broker, "t", 4, &LENGTHS);
            let mut log = broker.stderr();
            broker.kill_and_restart();
            check(&broker, "t", 4, &LENGTHS);
            assert_eq!(broker.metric("fetched_spliced_bytes_total"), 0);
            log += &broker.stop_and_read_log();
            for feature in ["(O_DIRECT)", "fallocate", "splice", "CPU affinity"] {
                assert!(
                    log.contains(&format!("{feature} is not available")),
                    "{feature}: {log}"
                );
            }
        });
    }
}

#[test]
#[ignore = "gate"]
fn every_report_names_the_backend() {
    if lacks_own_process(&current_test()) {
        return;
    }
    without_io_uring(|| {
        let (broker, home) = (with_shards(1).start(), temp_dir());
        let metrics = broker.admin_get("/metrics").1;
        assert!(metrics.contains("ringmain_io_backend_info{backend=\"epoll\"} 1"));
        assert_eq!(
            get(&broker, "/v1/overview")["nodes"][0]["stats"]["io_backend"],
            "epoll"
        );
        let in_json = r#""io_backend":"epoll""#;
        for (words, expected) in [
            ("serve --check", "the I/O backend is epoll"),
            ("tune check", "the I/O backend is epoll"),
            ("cluster status", "I/O backend epoll: broker 1"),
            ("bench produce --bytes 1MiB --json", in_json),
            ("bench consume --json", in_json),
        ] {
            let mut command = Command::new(broker_binary());
            command
                .args(words.split(' '))
                .current_dir(&home)
                .env("RINGMAIN_BOOTSTRAP", broker.bootstrap());
            let ended = run_to_end(command);
            let text = format!("{} {}", ended.stdout, ended.stderr);
            let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(text.contains(expected), "{words}: {ended:?}");
        }
    });
}

#[test]
#[ignore = "gate"]
fn a_setting_turns_splice_off() {
    if lacks_own_process(&current_test()) {
        return;
    }
    let mut broker = Settings::default()
        .config("ringmain.io.splice.enable = false")
        .start();
    write(&broker, "t", 1, &LENGTHS);
    broker.restart();
    check(&broker, "t", 1, &LENGTHS);
    assert_eq!(broker.metric("fetched_spliced_bytes_total"), 0);
}

/// The client runs in the sandbox too, whose own TCP stack has the fault.
#[test]
#[ignore = "long: gvisor"]
fn under_gvisor_a_consumer_gets_the_right_bytes() {
    let script = r#"
        seq --format %0200g 20000 >records
        serve() { coproc { exec "$0" serve --cores 0 --override ringmain.commit.log.bytes=4194304; }; read -r <&"${COPROC[0]}"; }
        serve
        kcat -b 127.0.0.1 -t t -P <records
        kill "$COPROC_PID" && wait
        serve
        kcat -b 127.0.0.1 -t t -C -e -q | cmp - records
        echo equal
    "#;
    let (home, mut command) = (temp_dir(), Command::new("runsc"));
    command.args([
        "--network=none",
        "--ignore-cgroups",
        "do",
        "bash",
        "-ec",
        script,
        &broker_binary(),
    ]);
    command
        .current_dir(&home)
        .stdin(std::process::Stdio::null());
    let ended = run_to_end(command);
    assert_eq!(ended.stdout, "equal\n", "{ended:?}");
}

#[test]
#[ignore = "gate, release"]
fn disk_pools_leave_threads_free_and_a_node_survives_without_them() {
    if lacks_own_process(&current_test()) {
        return;
    }
    for is_refused_at_once in [false, true] {
        let Some(group) = Cgroup::with_threads(100) else {
            return;
        };
        let mut settings = with_shards(8);
        settings.wrapper = group.wrapper();
        let mut broker = without_io_uring(|| settings.start());
        if is_refused_at_once {
            group.refuse_threads();
        }
        write(&broker, "t", 64, &[100, 200_000]);
        check(&broker, "t", 64, &[100, 200_000]);
        let threads = std::fs::read_dir(format!("/proc/{}/task", broker.pid()));
        assert!(threads.unwrap().count() < 90);
        group.refuse_threads();
        for path in ["/metrics", "/v1/status", "/v1/overview", "/v1/topics"] {
            assert_eq!(broker.admin_get(path).0, 200, "{path}");
        }
        broker.stop();
    }
}
