//! Data directories of released versions open with nothing lost.
//!
//! Each archive in `tests/fixtures` holds a data directory and a [`manifest`] of what was written to it.
//! Archives are never rewritten. `tests/fixtures/generate` adds those of another version.

mod check;
mod manifest;
mod write;

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::support::backlog::{backlog_files, files, format};
use crate::support::batch::HEADER_BYTES;
use crate::support::{
    Settings, broker_binary, lacks_own_process, pair_of_cores, skip, temp_dir, two_cores,
};
use manifest::Manifest;

const CONFIG: &str = include_str!("upgrade/broker.toml");
/// The folders of `data` in an archive with several data directories.
const DISKS: [&str; 2] = ["a", "b"];
const ENDINGS: [&str; 2] = ["-killed.tar.gz", "-clean.tar.gz"];
pub const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures");

#[test]
#[ignore = "gate, release"]
fn released_directories_open_on_the_two_cores_that_wrote_them() {
    if pair_of_cores().is_some() {
        open_archives(&two_cores());
    }
}

#[test]
#[ignore = "long"]
fn released_directories_open_on_one_core() {
    open_archives(two_cores().split(',').next().unwrap());
}

#[test]
fn a_killed_node_with_a_backlog_opens() {
    if !lacks_own_process(&skip::current_test()) {
        let home = unpack(&Path::new(FIXTURES).join("format-3-killed.tar.gz"));
        open(home.path(), &two_cores());
    }
}

/// Also the generator: with `RINGMAIN_FIXTURE_OUTPUT=DIR` it leaves a copy of both directories there.
#[test]
#[ignore = "gate, release"]
fn freshly_written_directories_open() {
    write_and_open(&[]);
}

#[test]
#[ignore = "gate, release"]
fn two_freshly_written_directories_open() {
    write_and_open(&DISKS);
}

#[test]
#[ignore = "gate, release"]
fn released_directories_gain_a_second_one() {
    if lacks_own_process(&skip::current_test()) {
        return;
    }
    for release in ["9c774e8", "format-2", "format-3"] {
        let home = unpack(&Path::new(FIXTURES).join(format!("{release}-killed.tar.gz")));
        let (data, first) = (home.path().join("data"), home.path().join("first"));
        fs::rename(&data, &first).unwrap();
        fs::create_dir(&data).unwrap();
        fs::rename(first, data.join(DISKS[0])).unwrap();
        open(home.path(), &two_cores());
        assert_eq!(format(&data.join(DISKS[1])), 4);
    }
}

fn write_and_open(disks: &[&str]) {
    if lacks_own_process(&skip::current_test()) {
        return;
    }
    for ending in ["clean", "killed"] {
        let home = temp_dir();
        let data = home.path().join("data");
        let mut broker = Settings::default()
            .config(CONFIG)
            .data_dir(&data)
            .disks(disks)
            .start();
        let manifest = write::everything(&mut broker);
        match ending {
            "clean" => broker.stop(),
            _ => broker.kill(),
        }
        manifest.save(home.path());
        if let Some(output) = std::env::var_os("RINGMAIN_FIXTURE_OUTPUT") {
            run(Command::new("cp")
                .arg("-r")
                .arg(home.path())
                .arg(Path::new(&output).join(ending)));
        }
        open(home.path(), &two_cores());
    }
}

#[test]
fn the_first_release_left_empty_segments_and_records_only_in_the_commit_log() {
    for (ending, is_written_back) in [("clean", true), ("killed", false)] {
        let home = unpack(&Path::new(FIXTURES).join(format!("9c774e8-{ending}.tar.gz")));
        let segments = |partition: &str| {
            let paths = files(&home.path().join("data").join(partition), "log");
            paths.into_iter().map(|path| fs::read(path).unwrap())
        };
        assert!(
            segments("compacted-0").any(|bytes| bytes.len() == HEADER_BYTES),
            "{ending}"
        );
        let has_last = segments("codecs-0")
            .any(|bytes| String::from_utf8_lossy(&bytes).contains("last-record"));
        assert_eq!(has_last, is_written_back, "{ending}");
    }
}

#[test]
fn format_3_has_runs_of_rolled_and_active_segments_in_sealed_and_unsealed_files() {
    let home = unpack(&Path::new(FIXTURES).join("format-3-killed.tar.gz"));
    let data = home.path().join("data");
    assert_eq!(format(&data), 3);
    let markers = files(&data.join("backlog-0"), "backlog").into_iter();
    let marked: Vec<_> = markers
        .map(|it| it.with_extension("").with_extension("log"))
        .collect();
    assert!(marked.len() > 1);
    assert_eq!(marked.last(), files(&data.join("backlog-0"), "log").last());
    let contents = backlog_files(&data).into_iter().map(fs::read);
    let contents: Vec<_> = contents.map(Result::unwrap).collect();
    // A sealed file ends with the length of its spans.
    let is_sealed = |bytes: &Vec<u8>| !bytes.ends_with(&[0; 4]);
    assert!(contents.iter().any(is_sealed));
    assert!(
        contents
            .iter()
            .any(|it| it[..4] != [0; 4] && !is_sealed(it))
    );
}

fn open_archives(cores: &str) {
    if lacks_own_process(&skip::current_test()) {
        return;
    }
    let mut archives = files(Path::new(FIXTURES), "gz");
    archives.retain(|path| {
        ENDINGS
            .iter()
            .any(|end| path.to_string_lossy().ends_with(end))
    });
    assert!(archives.len() >= 2, "{archives:?}");
    for archive in archives {
        println!("{}", archive.display());
        open(unpack(&archive).path(), cores);
    }
}

/// Checks the directory as found, continues its clients' work, and checks again after a kill.
fn open(home: &Path, cores: &str) {
    let data = home.join("data");
    let has_disks = data.join(DISKS[0]).exists();
    let verify = || {
        let mut dirs = match has_disks {
            true => DISKS.map(|it| data.join(it)).to_vec(),
            false => vec![data.clone()],
        };
        dirs.retain(|it| it.exists());
        run(Command::new(broker_binary())
            .args(["log", "verify"])
            .args(dirs));
    };
    verify();
    let mut manifest = Manifest::load(home);
    let mut settings = Settings::default().config(CONFIG).data_dir(&data);
    if has_disks {
        settings = settings.disks(&DISKS);
    }
    settings.cores = cores.to_owned();
    let mut broker = settings.start();
    check::everything(&mut broker.wire(), &manifest);
    write::resume(&mut broker.wire(), &mut manifest);
    broker.kill_and_restart();
    check::everything(&mut broker.wire(), &manifest);
    broker.stop();
    verify();
}

pub fn unpack(archive: &Path) -> tempfile::TempDir {
    let home = temp_dir();
    // With -m, files are as young as after a real upgrade.
    run(Command::new("tar")
        .arg("-xzmf")
        .arg(archive)
        .arg("-C")
        .arg(home.path()));
    home
}

fn run(command: &mut Command) {
    let output = command.output().expect("the command starts");
    assert!(output.status.success(), "{command:?}: {output:?}");
}
