//! `ringmain bench scale`: its steps and its cleanup, but never its speed.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::runner::{TIMEOUT, command, run};
use crate::support::{self, pair_of_cores, temp_dir, two_cores, wait_for};

fn words<'a>(dir: &'a Path, cores: &'a str, more: &[&'a str]) -> Vec<&'a str> {
    let place = [
        "bench",
        "scale",
        "--data-dir",
        dir.to_str().unwrap(),
        "--cores",
        cores,
    ];
    let small = [
        "--set=ringmain.commit.log.bytes=16777216",
        "--rounds=1",
        "--in-flight=1",
    ];
    [&place[..], &small, more].concat()
}

#[test]
#[ignore = "gate, release"]
fn load_grows_with_the_cores_and_a_shared_core_is_reported() {
    let Some([first, second]) = pair_of_cores() else {
        return;
    };
    let (data, out, cores) = (temp_dir(), temp_dir(), two_cores());
    let (page, saved) = (out.path().join("scale.html"), out.path().join("scale.json"));
    let generator = format!("--generator-cores={second}");
    let more = [
        "--seconds=1",
        "--json",
        &generator,
        "--report",
        page.to_str().unwrap(),
    ];
    let ended = run("", &words(data.path(), &cores, &more), b"").ok();
    let found = ended.json();
    let keys = [
        "broker_cores",
        "partitions",
        "connections",
        "generator_shares_cores",
    ];
    let steps = found["steps"].as_array().unwrap();
    let shapes: Vec<_> = steps
        .iter()
        .map(|step| keys.map(|key| &step[key]))
        .collect();
    assert_eq!(
        json!(shapes),
        json!([[[first], 8, 4, false], [[first, second], 16, 8, true]])
    );
    assert!(
        steps
            .iter()
            .all(|step| step["records_per_second"].as_f64() > Some(0.0))
    );
    let (ratio, apart) = (
        &steps[1]["independent"]["ratio"],
        &steps[1]["independent"]["records_per_second"],
    );
    let [ratio, apart, together] =
        [ratio, apart, &steps[1]["records_per_second"]].map(|it| it.as_f64().unwrap());
    assert!((ratio - together / apart).abs() < 1e-9 && steps[0]["independent"].is_null());
    assert_eq!(steps[0]["messages_per_record"], 0.0);
    for count in [
        "fsyncs_per_record",
        "wakeups_per_record",
        "messages_per_record",
    ] {
        assert!(steps[1][count].as_f64() > Some(0.0), "{count}: {found}");
    }
    let warning = "At 2 cores, the load generator shares the broker";
    assert!(found["warnings"].to_string().contains(warning), "{found}");
    assert!(fs::read_to_string(page).unwrap().contains(warning));
    assert_eq!(fs::read_dir(data.path()).unwrap().count(), 0);

    fs::write(&saved, &ended.stdout).unwrap();
    let saved = saved.to_str().unwrap();
    let compared = run("", &["bench", "compare", saved, saved], b"").ok();
    assert!(compared.text().contains("\n2 cores"), "{}", compared.text());
}

#[test]
#[ignore = "gate, release"]
fn ctrl_c_ends_broker_and_generator_and_removes_their_files() {
    let (data, cores) = (temp_dir(), two_cores());
    let words = words(data.path(), &cores, &["--seconds=60"]);
    let mut scale = command("", &words).spawn().unwrap();
    let children = wait_for("the broker and the generator run", || {
        let processes = fs::read_dir("/proc").unwrap().flatten().map(|it| it.path());
        let parent = format!("PPid:\t{}\n", scale.id());
        let is_child = |dir: &Path| {
            fs::read_to_string(dir.join("status")).is_ok_and(|it| it.contains(&parent))
        };
        let children: Vec<_> = processes.filter(|it| is_child(it)).collect();
        if children.len() == 2 {
            Ok(children)
        } else {
            Err(children)
        }
    });
    kill_process(Pid::from_child(&scale), Signal::INT).unwrap();
    let status = support::wait(&mut scale, TIMEOUT).expect("it ends");
    assert_eq!(status.signal(), Some(Signal::INT.as_raw()));
    assert!(!children.iter().any(|it| it.exists()), "{children:?}");
    assert_eq!(fs::read_dir(data.path()).unwrap().count(), 0);
}

#[test]
fn a_bad_core_or_setting_is_refused_and_leaves_nothing() {
    let (data, cores) = (temp_dir(), two_cores());
    let table = [
        ("4000", "--json", "4000"),
        (&cores, "--set=ringmain.pol.us=1", "ringmain.poll.us"),
        (&cores, "--set=log.dirs=elsewhere", "cannot be set"),
    ];
    for (cores, option, expected) in table {
        let ended = run("", &words(data.path(), cores, &[option]), b"");
        assert_eq!(ended.code, Some(2), "{option}: {}", ended.stderr);
        assert!(ended.stderr.contains(expected), "{}", ended.stderr);
        assert_eq!(fs::read_dir(data.path()).unwrap().count(), 0);
    }
}
