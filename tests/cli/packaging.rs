//! The Debian unit's sandbox and the image's entry point, imitated with mount namespaces.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::support::{Ended, broker_binary, run_to_end, skip, temp_dir};

const PACKAGING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging");

/// Enters a root that has the host's programs, and the binary as `ringmain`. Each of `$VOLUMES` is a mount.
const ENTER_ROOT: &str = r#"set -e
root=$1; binary=$2; packaging=$3; shift 3
mount --bind "$root" "$root"
for it in bin dev lib lib64 proc sys usr; do
  [ ! -e /$it ] || { mkdir -p "$root/$it"; mount --rbind /$it "$root/$it"; }
done
mkdir -p "$root/image" "$root/var/lib/ringmain" "$root/tmp"
touch "$root/image/ringmain"
mount --bind "$binary" "$root/image/ringmain"
cp "$packaging/entrypoint" "$root/image/"
for it in $VOLUMES; do
  mkdir -p "$root/${it%%=*}" "$root/${it##*=}"
  mount --bind "$root/${it##*=}" "$root/${it%%=*}"
done
PATH=/image:$PATH exec chroot "$root" "$@""#;

fn has_namespaces() -> bool {
    let mut probe = Command::new("unshare");
    probe.args(["--mount", "true"]);
    let works = run_to_end(probe).code == Some(0);
    if !works {
        skip::unsupported(&skip::current_test(), "mount namespaces need root");
    }
    works
}

/// `variables` are words of the form NAME=VALUE. A volume is a path, or TARGET=SOURCE.
fn run_in_root(files: &[(&str, &str)], volumes: &str, variables: &str, line: &str) -> Ended {
    let root = temp_dir();
    for (path, text) in files {
        let path = root.path().join(path.trim_start_matches('/'));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let variables = variables
        .split_whitespace()
        .map(|it| it.split_once('=').unwrap());
    let mut command = Command::new("unshare");
    (command.args(["--mount", "sh", "-c", ENTER_ROOT, "sh"]))
        .arg(root.path())
        .arg(fs::canonicalize(broker_binary()).unwrap())
        .arg(PACKAGING)
        .args(line.split_whitespace())
        .envs(variables)
        .env("VOLUMES", volumes);
    run_to_end(command)
}

/// Runs the image's default command as far as the check of its configuration.
fn check_image(files: &[(&str, &str)], volumes: &str, variables: &str) -> Ended {
    let variables = format!("KAFKA_LOG_DIR=/var/lib/ringmain {variables}");
    let line = "bash /image/entrypoint serve --kafka-env --check --cores 0";
    run_in_root(files, volumes, &variables, line)
}

#[track_caller]
fn assert_ended(ended: &Ended, code: i32, words: &str) {
    assert!(
        ended.code == Some(code) && ended.stderr.contains(words),
        "not {code} with {words:?}: {ended:?}"
    );
}

#[test]
#[ignore = "gate"]
fn the_service_does_not_start_in_a_directory_that_the_system_erases() {
    if !has_namespaces() {
        return;
    }
    let unit = fs::read_to_string(Path::new(PACKAGING).join("debian/ringmain.service")).unwrap();
    let of_unit = unit
        .lines()
        .find_map(|it| it.strip_prefix("Environment="))
        .unwrap();
    let private = "/tmp=/systemd-private-1-ringmain.service-a/tmp";
    for (setting, volumes, variables, words) in [
        (
            "log.dirs=/tmp/kraft-combined-logs",
            private,
            "",
            "PrivateTmp",
        ),
        (
            "log.dirs=/var/lib/ringmain,/tmp/b",
            private,
            "",
            "PrivateTmp",
        ),
        ("ringmain.tier.url=file:///tmp/a", private, "", "tier.url"),
        ("log.dirs=/var/tmp/logs", "", of_unit, "temporary directory"),
        (
            "log.dirs=/dev/shm/ringmain-refused",
            "",
            of_unit,
            "in memory",
        ),
    ] {
        let text = format!("log.dir=/var/lib/ringmain\n{setting}");
        let line = "ringmain serve --config /s.properties --cores 0 --listen 127.0.0.1:0 --admin 127.0.0.1:0";
        let ended = run_in_root(&[("/s.properties", &text)], volumes, variables, line);
        // The unit does not restart the service after this exit code.
        assert_ended(&ended, 2, words);
    }
}

#[test]
#[ignore = "gate"]
fn the_image_reads_a_file_wherever_another_image_has_it() {
    if !has_namespaces() {
        return;
    }
    for (path, variables) in [
        ("/bitnami/kafka/config/server.properties", ""),
        ("/etc/kafka/docker/server.properties", ""),
        ("/etc/kafka/kafka.properties", ""),
        ("/etc/kafka/server.properties", ""),
        ("/kafka/config/broker.properties", "NODE_ROLE=broker"),
        ("/kafka/config/kraft/server.properties", "CLUSTER_ID=a"),
        ("/kafka/config/server.properties", ""),
        ("/mnt/shared/config/server.properties", ""),
        ("/opt/bitnami/kafka/config/server.properties", ""),
        ("/opt/kafka/config/server.properties", ""),
        ("/other/server.properties", "KAFKA_MOUNTED_CONF_DIR=/other"),
    ] {
        // The warning of an inert setting names its file.
        let ended = check_image(&[(path, "num.io.threads=3")], "", variables);
        assert_ended(&ended, 0, &format!("{path}:1: `num.io.threads`"));
    }
}

#[test]
#[ignore = "gate"]
fn debeziums_variables_override_the_identity_in_its_file() {
    if !has_namespaces() {
        return;
    }
    let text = "process.roles=broker,controller\nnode.id=1\n\
                controller.quorum.bootstrap.servers=localhost:9093\n\
                listeners=PLAINTEXT://:9092,CONTROLLER://:9093\n\
                advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093\n\
                controller.listener.names=CONTROLLER\n";
    let files = [("/kafka/config/server.properties", text)];
    let ended = check_image(&files, "", "NODE_ID=2 ADVERTISED_HOST_NAME=localhost");
    assert_ended(&ended, 0, "");
    assert!(!ended.stderr.contains("has no effect"), "{ended:?}");
}

#[test]
#[ignore = "gate"]
fn the_image_refuses_what_it_would_ignore_or_lose() {
    if !has_namespaces() {
        return;
    }
    let bitnami = "/bitnami/kafka/config/server.properties";
    let (sample, lost) = ("log.dirs=/tmp/logs", "/tmp/logs is on no volume");
    let apache = "/mnt/shared/config/server.properties";
    let template = "/etc/confluent/docker/kafka.properties.template";
    let refused = |files: &[(&str, &str)], volumes: &str, variables: &str, words: &str| {
        assert_ended(&check_image(files, volumes, variables), 2, words);
    };
    refused(&[(bitnami, ""), (apache, "#")], "", "", "several files");
    refused(&[("/docker-entrypoint-initdb.d/a.sh", "")], "", "", "a.sh");
    refused(&[(template, "")], "", "", template);
    refused(&[(apache, sample)], "/var/lib/ringmain", "", lost);
    let kept = "KAFKA_CFG_LOG_DIRS=/bitnami/kafka/data";
    refused(&[(bitnami, sample)], "/bitnami", kept, lost);
    let flags = "KAFKA_EXTRA_FLAGS=--override=log.dirs=/tmp/logs";
    refused(&[], "/bitnami", flags, lost);
    let ended = check_image(&[], "/data", "KAFKA_DATA=/data");
    assert_ended(&ended, 0, "the data is in /data");
}
