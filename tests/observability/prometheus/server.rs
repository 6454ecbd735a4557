//! Runs `prometheus` and `promtool`.

use std::fs::{self, File};
use std::io::Write;
use std::process::{Child, Command, Stdio};

use fancy_regex::Regex;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{TIMEOUT, wait_for};
use crate::support::temp_dir;

fn spawn(command: &mut Command) -> Child {
    command.spawn().unwrap_or_else(|error| {
        let program = command.get_program();
        panic!("cannot run {program:?}: {error}; run `apt-get install prometheus`")
    })
}

/// Whether it succeeded, and all that it printed.
pub fn promtool(arguments: &[&str], input: &str) -> (bool, String) {
    let mut command = Command::new("promtool");
    command.args(arguments).stdin(Stdio::piped());
    let mut child = spawn(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
    child
        .stdin
        .take()
        .unwrap()
        .write_all(input.as_bytes())
        .unwrap();
    let output = child.wait_with_output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.success(), printed)
}

pub struct Prometheus {
    process: Child,
    agent: ureq::Agent,
    home: TempDir,
}

impl Prometheus {
    /// Scrapes the targets as the job `ringmain`.
    pub fn start<'a>(targets: impl Iterator<Item = &'a str>, rules: &str) -> Self {
        let home = temp_dir();
        // JSON is YAML.
        let config = json!({
            "global": {"scrape_interval": "1s"},
            "rule_files": [rules],
            "scrape_configs": [{
                "job_name": "ringmain",
                "static_configs": [{"targets": targets.collect::<Vec<_>>()}],
            }],
        });
        fs::write(home.path().join("prometheus.yml"), config.to_string()).unwrap();
        let process = spawn(
            Command::new("prometheus")
                .current_dir(home.path())
                .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"])
                .arg("--web.listen-address=127.0.0.1:0")
                // Without it, the first scrape waits for 5 s.
                .arg("--scrape.discovery-reload-interval=100ms")
                .stderr(File::create(home.path().join("log")).unwrap()),
        );
        let agent = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .proxy(None)
            .timeout_global(Some(TIMEOUT))
            .build()
            .new_agent();
        Self {
            process,
            agent,
            home,
        }
    }

    /// Waits until the server is ready.
    fn address(&self) -> String {
        let listening = Regex::new(r#""Listening on" address=(\S+)"#).unwrap();
        wait_for("Prometheus to start", || {
            let log = fs::read_to_string(self.home.path().join("log")).unwrap();
            let address = listening
                .captures(log.as_str())
                .unwrap()
                .map(|it| it[1].to_owned());
            address
                .filter(|_| log.contains("Server is ready"))
                .ok_or(log)
        })
    }

    fn get(&self, path: &str, parameters: &[(&str, &str)]) -> Value {
        let request = self
            .agent
            .get(format!("http://{}/api/v1/{path}", self.address()));
        let response = request.query_pairs(parameters.iter().copied()).call();
        let text = response.unwrap().body_mut().read_to_string().unwrap();
        let mut body: Value = serde_json::from_str(&text).unwrap_or_default();
        assert_eq!(body["status"], "success", "{parameters:?}: {text}");
        body["data"].take()
    }

    /// The series of a query that must be valid.
    pub fn query(&self, query: &str) -> Vec<Value> {
        serde_json::from_value(self.get("query", &[("query", query)])["result"].take()).unwrap()
    }

    pub fn rules(&self) -> Vec<Value> {
        let data = self.get("rules", &[]);
        let groups = data["groups"].as_array().unwrap().iter();
        groups
            .flat_map(|it| it["rules"].as_array().unwrap().clone())
            .collect()
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
