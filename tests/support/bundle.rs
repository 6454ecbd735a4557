//! The archive of `ringmain debug bundle`, unpacked by the system's `tar`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use serde_json::Value;

/// Each secret and record of a test contains this.
pub const MARKER: &str = "zq7marker";

pub struct Bundle(BTreeMap<String, String>);

impl Bundle {
    /// Also checks that the index lists exactly the files that are there.
    pub fn unpack(archive: &Path) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut tar = Command::new("tar");
        tar.args(["--strip-components=1", "-xvzf"]).arg(archive);
        let output = tar.current_dir(&dir).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let names = String::from_utf8(output.stdout).unwrap();
        let names = names.lines().map(|it| it.split_once('/').unwrap().1);
        let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
        let bundle = Self(names.map(|it| (it.to_owned(), read(it))).collect());
        let index = bundle.json("index.json");
        let parts = index["parts"].as_array().unwrap();
        for part in parts {
            let text = bundle.text(part["path"].as_str().unwrap());
            assert_eq!(part["bytes"], text.len());
        }
        assert_eq!(parts.len() + 1, bundle.0.len());
        bundle
    }

    #[track_caller]
    pub fn text(&self, path: &str) -> &str {
        match self.0.get(path) {
            Some(text) => text,
            None => panic!("no {path}: {}", self.0["index.json"]),
        }
    }

    #[track_caller]
    pub fn json(&self, path: &str) -> Value {
        serde_json::from_str(self.text(path)).unwrap()
    }

    #[track_caller]
    pub fn assert_has(&self, path: &str, expected: &[&str]) {
        let text = self.text(path);
        for expected in expected {
            assert!(text.contains(expected), "{path} lacks {expected}:\n{text}");
        }
    }

    /// The reasons, by path.
    pub fn missing(&self) -> BTreeMap<String, String> {
        let text = |it: &Value| it.as_str().unwrap().to_owned();
        let index = self.json("index.json");
        let missing = index["missing"].as_array().unwrap().iter();
        missing
            .map(|it| (text(&it["path"]), text(&it["reason"])))
            .collect()
    }

    /// Checks the parts that every running node gives.
    #[track_caller]
    pub fn assert_has_node(&self, id: i32) {
        let path = |name| format!("nodes/{id}/{name}");
        let status = self.json(&path("status.json"));
        assert_eq!(status["node_id"], id);
        assert_eq!(status["version"], env!("CARGO_PKG_VERSION"));
        self.assert_has(&path("settings.json"), &[&format!(r#""node.id": "{id}""#)]);
        self.assert_has(&path("metrics.txt"), &["\nringmain_"]);
        self.assert_has(&path("host.json"), &["\"kernel\"", "\"file system\""]);
        assert!(self.json(&path("events.json"))["events"]["lines"].is_array());
    }

    /// Asserts that the secret does not appear in plain text, hex or Base64, ignoring case.
    #[track_caller]
    pub fn assert_lacks(&self, secret: &str) {
        let hex = secret.bytes().map(|it| format!("{it:02x}")).collect();
        let mut forms = vec![secret.to_owned(), hex];
        // In a longer text it can start at any byte of a group of three.
        for start in 0..3 {
            let bytes = &secret.as_bytes()[start..];
            let whole_groups = &bytes[..bytes.len() / 3 * 3];
            forms.extend([STANDARD_NO_PAD, URL_SAFE_NO_PAD].map(|it| it.encode(whole_groups)));
        }
        for (path, text) in &self.0 {
            let text = text.to_ascii_lowercase();
            for form in forms.iter().map(|it| it.to_ascii_lowercase()) {
                let lines: Vec<&str> = text.lines().filter(|it| it.contains(&form)).collect();
                assert!(lines.is_empty(), "{path} has {form}: {lines:#?}");
            }
        }
    }
}
