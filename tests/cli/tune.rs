//! `ringmain tune` on this machine, and the profiles in `tuning/`.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use crate::runner::{command, run};
use crate::support::{self, Settings, temp_dir, two_cores};

#[test]
fn tune_check_judges_this_machine_for_programs_and_people() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path().join("not-yet-there");
    let words = ["tune", "check", "--data-dir", dir.to_str().expect("UTF-8")];
    let judged = run("", &[&words[..], &["--json"]].concat(), b"");
    let report = judged.json();
    let is_fit = report["is_fit"].as_bool().expect("a verdict");
    assert_eq!(judged.code, Some(i32::from(!is_fit)), "{}", judged.stderr);
    let points = report["points"].as_array().expect("points");
    // The other tests run brokers on this machine, so these checks must pass.
    for point in ["kernel", "open files", "free space", "direct I/O"] {
        let found = points.iter().find(|it| it["point"] == point);
        let level = &found.expect("the point")["level"];
        assert!(level == "ok" || level == "advice", "{point}: {level}");
    }
    let shown = run("", &words, b"");
    let summary = shown.text().lines().last().expect("a summary");
    assert!(
        summary.starts_with(&format!("{} checks: ", points.len())),
        "{summary}"
    );
    assert!(!dir.exists(), "it makes no directory");
}

#[test]
fn tune_apply_shows_what_it_would_change() {
    let advice = run("", &["tune", "check", "--json"], b"").json();
    let points = advice["points"].as_array().expect("points");
    let commands = points
        .iter()
        .flat_map(|it| it["commands"].as_array().expect("commands"));
    let commands = commands.filter_map(Value::as_str);
    let settings = commands.filter(|it| it.starts_with("sysctl ") || it.starts_with("echo "));
    let shown = run("", &["tune", "apply", "--dry-run"], b"").ok();
    let changes = shown.text().lines().filter(|line| line.contains(" -> "));
    assert_eq!(changes.count(), settings.count(), "{}", shown.text());
    let again = run("", &["tune", "apply", "--dry-run"], b"").ok();
    assert_eq!(again.text(), shown.text(), "it changed nothing");
    let report = run("", &["tune", "apply", "--dry-run", "--json"], b"")
        .ok()
        .json();
    assert_eq!(report["dry_run"], true);
    let changes = report["changes"].as_array().expect("changes");
    assert_eq!(changes.len(), shown.text().matches(" -> ").count());
    for change in changes {
        assert!(
            ["path", "value", "former"]
                .iter()
                .all(|it| change[*it].is_string())
        );
    }
}

fn first_core() -> String {
    two_cores().split(',').next().unwrap().to_owned()
}

#[test]
fn tune_check_takes_cores_and_several_directories() {
    let home = temp_dir();
    let [a, b] = ["a", "b"].map(|it| home.path().join(it).display().to_string());
    let config = home.path().join("server.properties").display().to_string();
    fs::write(&config, format!("log.dirs={a},{b}")).unwrap();
    let core = first_core();
    for dirs in [
        &["--data-dir", &a, "--data-dir", &b][..],
        &["--config", &config],
    ] {
        let words = [&["tune", "check", "--json", "--cores", &core], dirs].concat();
        let report = run("", &words, b"").json();
        let with = |id: &'static str| {
            report["points"]
                .as_array()
                .unwrap()
                .iter()
                .filter(move |it| it["point"] == id)
        };
        let directories: Vec<_> = with("disk NUMA node")
            .map(|it| it["directory"].as_str().unwrap())
            .collect();
        assert_eq!(directories, [&a, &b]);
        assert_eq!(with("separate disks").next().unwrap()["level"], "advice");
        let cores = with("cores").next().unwrap()["found"].as_str().unwrap();
        assert!(cores.contains(&format!("uses core {core};")), "{cores}");
        run("", &[&["tune", "apply", "--dry-run"], dirs].concat(), b"").ok();
    }
}

#[test]
fn bad_options_are_refused_before_anything_runs() {
    for (words, code, reason) in [
        ("check --cores 4000", 2, "core 4000 is not available"),
        ("profile --cores 3-1", 2, "backwards"),
        ("profile --goal speed", 2, "latency, throughput"),
        (
            "profile --goal latency --output missing/profile.toml",
            1,
            "give another --output",
        ),
        ("check --data-dir a --data-dir a/b", 2, "a/b is inside a"),
    ] {
        let words: Vec<&str> = ["tune"].into_iter().chain(words.split(' ')).collect();
        let ended = run("", &words, b"");
        assert_eq!(ended.code, Some(code), "{words:?}: {}", ended.stderr);
        assert!(ended.stderr.contains(reason), "{words:?}: {}", ended.stderr);
    }
}

/// The winning settings depend on the machine. The selection rules have unit tests.
fn assert_profile_is_what_was_tried(goal: &str) {
    let home = temp_dir();
    let [data, config, profile, json] =
        ["data", "broker.toml", "profile.toml", "out.json"].map(|it| home.path().join(it));
    fs::create_dir(&data).unwrap();
    fs::write(&config, "ringmain.commit.log.bytes = 4194304").unwrap();
    let mut tune = command(
        "",
        &[
            "tune",
            "profile",
            "--json",
            "--seconds",
            "0.01",
            "--goal",
            goal,
        ],
    );
    tune.args(["--cores", &first_core()])
        .arg("--data-dir")
        .arg(&data);
    tune.arg("--config")
        .arg(&config)
        .arg("--output")
        .arg(&profile);
    let mut child = tune
        .stdout(fs::File::create(&json).unwrap())
        .spawn()
        .unwrap();
    // It starts up to 35 brokers.
    if support::wait(&mut child, Duration::from_secs(300)).is_none() {
        child.kill().unwrap();
    }
    let ended = child.wait_with_output().unwrap();
    assert!(ended.status.success(), "{ended:?}");
    assert_eq!(
        fs::read_dir(&data).unwrap().count(),
        0,
        "it removes what it wrote"
    );

    let report: Value = serde_json::from_slice(&fs::read(json).unwrap()).unwrap();
    assert_eq!(report["goal"], goal);
    assert_eq!(report["cores"].to_string(), format!("[{}]", first_core()));
    let line = |it: &Value| format!("{} = {}", it["key"].as_str().unwrap(), it["value"]);
    let tried: Vec<String> = report["tried"]
        .as_array()
        .unwrap()
        .iter()
        .map(line)
        .collect();
    assert!(
        tried.len() >= 3 && report["tried"][0]["figures"][0]["before"].is_number(),
        "{report}"
    );
    let text = fs::read_to_string(&profile).unwrap();
    assert!(text.contains("BEFORE") && text.contains("AFTER"), "{text}");
    for setting in text.lines().filter(|it| it.starts_with("ringmain")) {
        assert!(tried.iter().any(|it| it == setting), "{text}");
    }
    Settings::default().profile(&text).start();
}

#[test]
#[ignore = "gate, release"]
fn a_profile_for_throughput_is_what_was_tried() {
    assert_profile_is_what_was_tried("throughput");
}

#[test]
#[ignore = "gate, release"]
fn a_profile_for_latency_is_what_was_tried() {
    assert_profile_is_what_was_tried("latency");
}

#[test]
#[ignore = "gate, release"]
fn each_shipped_profile_starts_a_broker_that_uses_it() {
    let tuning = Path::new(env!("CARGO_MANIFEST_DIR")).join("tuning");
    let paths = fs::read_dir(tuning).unwrap().map(|it| it.unwrap().path());
    let profiles: Vec<_> = paths
        .filter(|it| it.extension().is_some_and(|it| it == "toml"))
        .collect();
    assert_eq!(profiles.len(), 5);
    for path in profiles {
        let text = fs::read_to_string(&path).unwrap();
        let broker = Settings::default().profile(&text).start();
        let at = broker.bootstrap();
        run(&at, &["topic", "create", "t"], b"").ok();
        run(&at, &["produce", "t"], b"hello\n").ok();
        let read = run(&at, &["consume", "t", "--count", "1"], b"");
        assert_eq!(read.text(), "hello\n", "{path:?}");
    }
}
