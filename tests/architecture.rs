//! The rules of `ARCHITECTURE.md` that Cargo does not enforce by itself.

use std::fs;
use std::path::{Path, PathBuf};

/// The layers within a crate, lowest first. A folder may name only itself and those before it.
const LAYERS: [(&str, &[&str]); 2] = [
    (
        "engine",
        &["net", "partition", "replica_manager", "shard", "broker"],
    ),
    ("http", &["admin", "nodes", "registry", "console"]),
];

/// Folders, and the parts of their crate's dependencies that they must not name.
const FORBIDDEN: [(&str, &[&str]); 1] = [(
    "engine/net",
    &[
        "ringmain_storage",
        "ringmain_cluster",
        "ringmain_coordinator",
        "ringmain_placement",
        "ringmain_tier",
    ],
)];

fn is_separator(letter: char) -> bool {
    !letter.is_alphanumeric() && letter != '_'
}

fn files(folder: &Path, suffix: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("node_modules") {
            found.extend(files(&path, suffix));
        } else if path.to_str().unwrap().ends_with(suffix) {
            found.push(path);
        }
    }
    found
}

/// The files below a folder of `src` that have `text` outside of comment lines.
fn files_with(folder: &str, suffix: &str, text: &str) -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut found = files(&root.join(folder), suffix);
    found.retain(|file| {
        let source = fs::read_to_string(file).unwrap();
        let mut lines = source.lines().map(str::trim_start);
        source.contains(text) && lines.any(|it| !it.starts_with("//") && it.contains(text))
    });
    let name = |it: &PathBuf| it.strip_prefix(&root).unwrap().display().to_string();
    found.iter().map(name).collect()
}

#[test]
fn imports_within_a_crate_point_downward() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for (name, layers) in LAYERS {
        for (level, layer) in layers.iter().enumerate() {
            let folder = root.join(name).join(layer);
            let sources = match folder.is_dir() {
                true => files(&folder, ".rs"),
                false => vec![folder.with_extension("rs")],
            };
            for file in sources {
                let source = fs::read_to_string(&file).unwrap();
                let code = source.lines().filter(|it| !it.trim().starts_with("//"));
                for path in code.flat_map(|it| it.split("crate::").skip(1)) {
                    let module = path.split(is_separator).next().unwrap();
                    assert!(
                        layers[..=level].contains(&module),
                        "{} names crate::{path}",
                        file.display()
                    );
                }
            }
        }
    }
}

#[test]
fn some_folders_do_without_dependencies_of_their_crate() {
    assert_ne!(files_with("engine/shard", ".rs", "ringmain_io"), [""; 0]);
    for (folder, paths) in FORBIDDEN {
        for path in paths {
            assert_eq!(
                files_with(folder, ".rs", path),
                [""; 0],
                "these name {path}"
            );
        }
    }
}

#[test]
fn the_parts_of_a_shard_do_not_name_it() {
    let files = ["base", "calls", "mailbox", "metadata_view"];
    let parts = ["replication", "coordinators", "produce", "connections"];
    let mut found = files_with("engine/shard", ".rs", "::Shard;");
    found.extend(files_with("engine/shard", ".rs", "<Shard>"));
    assert!(!found.is_empty());
    found.retain(|file| {
        let module = file.split(['/', '.']).nth(2).unwrap();
        files.contains(&module) || parts.contains(&module)
    });
    assert_eq!(found, [""; 0]);
}

#[test]
fn only_io_has_glommio_and_unsafe_code() {
    let crates_with = |text| files_with("", "Cargo.toml", text);
    assert_eq!(crates_with("glommio"), ["io/Cargo.toml"]);
    // The workspace's lints forbid `unsafe`.
    let (mut crates, linted) = (crates_with("[package]"), crates_with("[lints]"));
    crates.retain(|it| !linted.contains(it));
    assert_eq!(crates, ["io/Cargo.toml"]);
}

/// `tracing`'s own macros would name the logger after the crate.
#[test]
fn events_are_logged_with_the_macros_of_base() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for file in files_with("", ".rs", "tracing::") {
        let source = fs::read_to_string(root.join(&file)).unwrap();
        for after in source.split("tracing::").skip(1) {
            let path = after.split([';', '(']).next().unwrap();
            let mut names = path.split(is_separator);
            let macros = ["trace", "debug", "info", "warn", "error", "event"];
            assert!(
                !names.any(|it| macros.contains(&it)),
                "{file}: use ringmain_base::log in place of tracing::{path}"
            );
        }
    }
}
