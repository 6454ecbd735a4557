//! `--report` and `ringmain bench compare`.

use std::fs;
use std::path::Path;

use serde_json::json;

use crate::runner::{Ended, run};
use crate::support::{Broker, temp_dir};

const RELEASED: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/fixtures/bench/all-32224f7.json"
);

/// `DIR` in `line` stands for `dir`.
fn bench(bootstrap: &str, dir: &Path, line: &str) -> Ended {
    let words = line
        .split(' ')
        .map(|word| word.replace("DIR", dir.to_str().unwrap()));
    let words: Vec<_> = words
        .map(|word| word.replace("RELEASED", RELEASED))
        .collect();
    let words: Vec<_> = ["bench"]
        .into_iter()
        .chain(words.iter().map(String::as_str))
        .collect();
    run(bootstrap, &words, b"")
}

#[test]
#[ignore = "gate, release"]
fn runs_get_a_page_and_compare_with_each_other_and_with_a_released_version() {
    let (broker, temp) = (Broker::start(), temp_dir());
    let (at, dir) = (broker.bootstrap(), temp.path());
    for (file, size) in [("a.json", "100"), ("b.json", "200")] {
        // The rate makes the run last several of the kernel's clock ticks.
        let line = format!(
            "produce --records 50 --rate 500 --batch-bytes 1 --record-size {size} --json --report DIR/run.html"
        );
        let runs = [(); 2].map(|()| bench(&at, dir, &line).ok().stdout);
        fs::write(dir.join(file), runs.concat()).unwrap();
    }
    let page = fs::read_to_string(dir.join("run.html")).unwrap();
    for part in [
        "Latency (ms)",
        "Load by core",
        "Kernel",
        "50 records of 200 B",
    ] {
        assert!(page.contains(part), "{part}");
    }
    assert!(!page.contains("Not measured"));

    let compared = bench("", dir, "compare DIR/a.json DIR/b.json --json")
        .ok()
        .json();
    assert_eq!(compared["loads"][0]["figures"][0]["sides"][1]["samples"], 2);
    let warnings = compared["warnings"].to_string();
    assert!(
        warnings.contains("record size (A 100 B, B 200 B)"),
        "{warnings}"
    );
    assert!(!warnings.contains("hardware"), "{warnings}");

    let compared = bench("", dir, "compare RELEASED DIR/a.json").ok();
    for part in [
        "throughput, MB/s",
        " 137  n=1",
        "A does not record its hardware",
        "Only in A",
    ] {
        assert!(
            compared.text().contains(part),
            "{part}: {}",
            compared.text()
        );
    }
}

#[test]
fn text_from_a_file_is_escaped_in_the_terminal_and_the_page() {
    let (temp, text) = (temp_dir(), "<q>\u{1b}[2J\nforged");
    let load =
        json!({"name": text, "title": text, "best": {}, "steps": [{}], "verdict": {"label": text}});
    let json = json!({"kind": "all", "run": {"broker": text, "warnings": [text], "loads": [load]}});
    fs::write(temp.path().join(text), json.to_string()).unwrap();
    let line = format!("compare DIR/{text} DIR/{text} --report DIR/page.html");
    let printed = bench("", temp.path(), &line).ok();
    let page = fs::read_to_string(temp.path().join("page.html")).unwrap();
    for output in [printed.text(), &page] {
        assert!(output.contains(r"\u{1b}[2J\nforged"), "{output}");
        assert!(
            !output.contains('\u{1b}') && !output.contains("\nforged"),
            "{output}"
        );
    }
    assert!(!page.contains("<q>"));
}

#[test]
fn bad_files_and_paths_are_refused_before_any_run() {
    let temp = temp_dir();
    let net = r#"{"kind":"net","megabytes_per_second":1}"#;
    fs::write(temp.path().join("net.json"), net).unwrap();
    fs::write(temp.path().join("other.json"), "{}").unwrap();
    let table = [
        (
            "produce --report DIR/no/run.html",
            "its directory does not exist",
        ),
        ("all --report DIR", "is a directory"),
        ("scale --report DIR/no/run.html", "cannot write"),
        (
            "compare DIR/net.json DIR/missing.json --report DIR/page.html",
            "cannot read",
        ),
        (
            "compare DIR/net.json DIR/other.json",
            "other.json is JSON, but not",
        ),
        ("compare DIR/net.json RELEASED", "no measurement in common"),
        (
            "compare DIR/net.json DIR/net.json --report DIR/net.json",
            "would overwrite",
        ),
    ];
    for (line, expected) in table {
        let ended = bench("", temp.path(), line);
        assert_eq!(ended.code, Some(2), "{line}");
        assert!(ended.stderr.contains(expected), "{line}: {}", ended.stderr);
    }
    assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 2);
    assert_eq!(
        fs::read_to_string(temp.path().join("net.json")).unwrap(),
        net
    );
}
