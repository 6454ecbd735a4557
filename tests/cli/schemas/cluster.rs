//! The registry in `cluster dev` and `cluster status`.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::thread;

use super::{ORDER, Registry};
use crate::runner::{TIMEOUT, command, run};
use crate::support::waiting::wait_until;
use crate::support::{signal, temp_dir, two_cores, wait};

/// Stops its nodes when it is dropped.
struct Dev(Child);

impl Drop for Dev {
    fn drop(&mut self) {
        if let Ok(None) = self.0.try_wait() {
            signal(self.0.id(), "TERM");
            wait(&mut self.0, TIMEOUT);
        }
    }
}

#[test]
fn cluster_dev_prints_a_registry_for_each_node() {
    let dir = temp_dir();
    let line = format!(
        "cluster dev --schema-registry --nodes 2 --port 0 --cores {} --set ringmain.commit.log.bytes=16777216 --data-dir {}",
        two_cores(),
        dir.path().join("data").display()
    );
    let mut command = command("", &line.split(' ').collect::<Vec<_>>());
    let mut dev = Dev(command.stderr(Stdio::null()).spawn().unwrap());
    let mut lines = BufReader::new(dev.0.stdout.take().unwrap()).lines();
    let reader = thread::spawn(move || lines.next());
    wait_until("the ready line", || reader.is_finished());
    let line = reader.join().unwrap().expect("a ready line").unwrap();
    let urls = line.split(' ').find_map(|it| it.strip_prefix("registry="));
    let (first, second) = urls.and_then(|it| it.split_once(',')).expect(&line);
    let register = [
        "schema",
        "register",
        "s",
        "--type",
        "avro",
        "--registry",
        first,
    ];
    run("", &register, ORDER.as_bytes()).ok();
    run("", &["schema", "show", "s", "--registry", second], b"").ok();
}

#[test]
fn cluster_status_warns_of_another_writer() {
    let it = Registry::start();
    it.register("s", "avro", ORDER);
    let noop = r#"{"keytype":"NOOP","magic":0}|"#;
    it.without("produce _schemas -K |", noop).ok();
    let status = format!("cluster status --admin {}", it.broker.ready().admin);
    wait_until("the warning", || {
        let shown = it.without(&status, "").ok();
        let warnings = shown.text().lines();
        let warnings: Vec<_> = warnings
            .filter(|it| it.starts_with("WARNING: schema registry of node"))
            .collect();
        matches!(warnings[..], [only] if only.contains("another registry writes"))
    });
}
