//! Reads the output of `ringmain bench ... --json`: one object, several after each other, or an array of them.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use serde_json::Value;

use ringmain_base::units::show_bytes;
use ringmain_command::Failure;
use ringmain_config::encoding::decode;

const FILE_BYTES_MAX: u64 = 32 << 20;
const KINDS: [&str; 7] = [
    "all",
    "produce",
    "consume",
    "end-to-end",
    "disk",
    "net",
    "scale",
];

/// Returns one or more runs, all of the same benchmark.
pub fn read(path: &Path) -> Result<Vec<Value>, Failure> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())))?;
    parse(&bytes).map_err(|problem| refusal(path, &problem))
}

/// `problem` completes a sentence about the file.
pub(crate) fn refusal(path: &Path, problem: &str) -> Failure {
    Failure::usage(format!(
        "{} {problem}; give the output of a benchmark, as from `ringmain bench all --json > FILE`",
        path.display()
    ))
}

fn parse(bytes: &[u8]) -> Result<Vec<Value>, String> {
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(format!("is larger than {}", show_bytes(FILE_BYTES_MAX)));
    }
    let text = decode(bytes)?.text;
    // Files that were joined with `cat` each have their byte order mark.
    let text = text.replace('\u{feff}', "");
    if text.trim_start().starts_with('<') {
        return Err("is an HTML or XML page, not JSON".to_owned());
    }
    let mut runs = Vec::new();
    for value in serde_json::Deserializer::from_str(&text).into_iter::<Value>() {
        match value {
            Ok(Value::Array(values)) => runs.extend(values),
            Ok(value) => runs.push(value),
            Err(error) if error.is_eof() => {
                return Err(format!("is cut off at line {}", error.line()));
            }
            Err(error) => return Err(format!("is not JSON ({error})")),
        }
    }
    let first = runs.first().ok_or("is empty")?;
    for run in &runs {
        if !KINDS.contains(&kind(run)) {
            return Err("is JSON, but not the result of a benchmark".to_owned());
        }
        if kind(run) != kind(first) {
            return Err(format!(
                "mixes runs of `bench {}` and `bench {}`",
                kind(first),
                kind(run)
            ));
        }
    }
    Ok(runs)
}

pub fn kind(run: &Value) -> &str {
    run["kind"].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_are_read_in_any_layout_and_other_files_are_refused() {
        let run = r#"{"kind":"net"}"#;
        let utf_16 = format!("\u{feff}{run}\r\n")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        let table: [(Vec<u8>, Result<usize, &str>); 11] = [
            (format!("{run}\n\n{run}\n").into(), Ok(2)),
            (format!("[{run},\n {run}]").into(), Ok(2)),
            (format!("\u{feff}{run}\u{feff}{run}").into(), Ok(2)),
            (utf_16, Ok(1)),
            (" \n".into(), Err("is empty")),
            (r#"{"kind":"ne"#.into(), Err("is cut off at line 1")),
            ("<!doctype html>".into(), Err("is an HTML")),
            ("produce: 9 records".into(), Err("is not JSON")),
            ("[".repeat(9999).into(), Err("is not JSON")),
            (r#"{"kind":"Pod"} 7"#.into(), Err("is JSON, but")),
            (format!(r#"{run}{{"kind":"disk"}}"#).into(), Err("mixes")),
        ];
        for (bytes, expected) in table {
            match (parse(&bytes), expected) {
                (Ok(runs), Ok(count)) => assert_eq!(runs.len(), count),
                (Err(problem), Err(start)) => assert!(problem.starts_with(start), "{problem}"),
                other => panic!("{other:?}"),
            }
        }
    }
}
