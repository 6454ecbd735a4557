//! `ringmain schema`, `--registry`, and the registry in `cluster dev` and `cluster status`.

mod cluster;
mod copies;
mod outside;
mod records;

use std::fs;
use std::os::fd::OwnedFd;

use serde_json::json;

use crate::runner::{Ended, run};
use crate::support::{Broker, Settings, reserve_port, temp_dir};

const ORDER: &str =
    r#"{"type":"record","name":"Order","doc":"Für dich","fields":[{"name":"id","type":"long"}]}"#;
const WIDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},
    {"name":"total","type":"int"},{"name":"note","type":"string"}]}"#;

struct Registry {
    broker: Broker,
    url: String,
    _port: OwnedFd,
}

impl Registry {
    fn start() -> Self {
        let (port, address) = reserve_port();
        let config = format!("ringmain.schema.registry.listen = \"{address}\"");
        Self {
            broker: Settings::default().config(&config).start(),
            url: format!("http://{address}"),
            _port: port,
        }
    }

    fn run(&self, line: &str, input: &str) -> Ended {
        self.without(&format!("{line} --registry {}", self.url), input)
    }

    fn without(&self, line: &str, input: &str) -> Ended {
        let words: Vec<&str> = line.split(' ').collect();
        run(&self.broker.bootstrap(), &words, input.as_bytes())
    }

    #[track_caller]
    fn register(&self, subject: &str, format: &str, schema: &str) {
        self.run(
            &format!("schema register {subject} --type {format}"),
            schema,
        )
        .ok();
    }
}

#[track_caller]
fn assert_fails(ended: Ended, code: i32, expected: &str) -> Ended {
    assert_eq!(ended.code, Some(code), "{}", ended.stderr);
    assert!(ended.stderr.contains(expected), "{}", ended.stderr);
    assert!(!ended.stderr.contains("-secret"), "{}", ended.stderr);
    ended
}

#[test]
#[ignore = "gate"]
fn schemas_are_registered_listed_shown_and_deleted() {
    let it = Registry::start();
    let registered = it.run("schema register a/b --type avro", ORDER).ok();
    assert_eq!(
        registered.text(),
        "the schema is version 1 of `a/b`, with id 1\n"
    );
    let outer = r#"{"type":"array","items":"Order"}"#;
    let register = "schema register outer --type avro --json";
    assert_fails(it.run(register, outer), 1, "Order");
    let missing = it.run(&format!("{register} --reference Order=a/b:2"), outer);
    assert_fails(
        missing,
        1,
        "reference `Order`: Version 2 not found; `ringmain schema list`",
    );
    let registered = it.run(&format!("{register} --reference Order=a/b:1"), outer);
    assert_eq!(
        registered.ok().json(),
        json!({"subject": "outer", "version": 1, "id": 2})
    );
    it.run("schema config outer --compatibility full", "").ok();
    assert_eq!(
        it.run("schema list", "").ok().text(),
        "SUBJECT  TYPE  VERSION  ID  COMPATIBILITY\n\
         a/b      AVRO        1   1  BACKWARD\n\
         outer    AVRO        1   2  FULL\n"
    );
    assert_eq!(
        it.run("schema config outer --reset", "").ok().text(),
        "BACKWARD\n"
    );
    let by_id = it.run("schema show --id 2 --json", "").ok().json();
    assert_eq!(
        by_id["references"],
        json!([{"name": "Order", "subject": "a/b", "version": 1}])
    );
    let shown = it.run("schema show a/b", "").ok();
    assert!(shown.text().starts_with("{\n  \"type\": \"record\",\n"));
    let again = it.run("schema register a/b --type avro --json", shown.text());
    assert_eq!(again.ok().json()["version"], 1);

    assert_fails(it.run("schema delete a/b", ""), 1, "references exist");
    it.run("schema delete outer", "").ok();
    assert_eq!(it.run("schema list out --json", "").ok().json(), json!([]));
    assert!(
        it.run("schema list out --deleted", "")
            .ok()
            .text()
            .contains("outer    deleted")
    );
    it.run("schema show --id 2", "").ok();
    assert_fails(it.run("schema delete outer", ""), 1, "add --permanent");
    it.run("schema delete outer --permanent", "").ok();
    assert_fails(it.run("schema show --id 2", ""), 1, "not found");
    it.register("a/b", "avro", &ORDER.replace("long", "double"));
    let deleted = it.run("schema delete a/b --version latest --permanent --json", "");
    assert_eq!(deleted.ok().json()["versions"], json!([2]));
    assert_eq!(
        it.run("schema show a/b --json", "").ok().json()["version"],
        1
    );
}

#[test]
fn a_refusal_has_a_line_for_each_field_and_its_advice_works() {
    let it = Registry::start();
    let first = it.run("schema check s --type avro", ORDER).ok();
    assert!(first.text().contains("has no versions"));
    assert_fails(
        it.run("schema check s --type avro", "{"),
        1,
        "Invalid schema",
    );
    it.register("s", "avro", ORDER);
    it.run("schema check s --type avro --version 1", ORDER).ok();
    for command in ["check", "register"] {
        let line = format!("schema {command} s --type avro");
        let advice = "version 1 of `s` at level BACKWARD; change it, or the level with `ringmain schema config s --compatibility LEVEL`";
        let refused = assert_fails(it.run(&line, WIDER), 1, advice);
        let lines: Vec<&str> = refused.stderr.lines().collect();
        assert_eq!(lines.len(), 3, "{lines:?}");
        for (line, field) in lines.iter().zip(["`total`", "`note`"]) {
            assert!(line.contains(field) && !line.contains('{'), "{line}");
            assert!(
                line.ends_with("[READER_FIELD_MISSING_DEFAULT_VALUE]"),
                "{line}"
            );
        }
        let verdict = assert_fails(it.run(&format!("{line} --json"), WIDER), 1, advice).json();
        assert_eq!(verdict["is_compatible"], false);
        assert_eq!(
            verdict["problems"][1]["rule"],
            "READER_FIELD_MISSING_DEFAULT_VALUE"
        );
    }
    it.run("schema config s --compatibility FORWARD", "").ok();
    it.run("schema check s --type avro", WIDER).ok();
    it.register("s", "avro", WIDER);

    it.register("n --normalize", "json", r#"{"type":"string","title":"a"}"#);
    let reordered = r#"{"title":"a","type":"string"}"#;
    let again = it.run(
        "schema register n --type json --normalize --json",
        reordered,
    );
    assert_eq!(again.ok().json()["version"], 1);
}

#[test]
fn a_schema_file_is_read_as_editors_save_it() {
    let (it, dir) = (Registry::start(), temp_dir());
    let register = |name: &str, bytes: &[u8], options: &str| {
        let path = dir.path().join(name);
        fs::write(&path, bytes).unwrap();
        it.run(
            &format!("schema register s {} --json{options}", path.display()),
            "",
        )
    };
    let marked = format!("\u{feff}{}\r\n", ORDER.replace(',', ",\r\n"));
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [ORDER.as_bytes(), marked.as_bytes(), &utf16, &utf16[2..]] {
        assert_eq!(register("a.AVSC", bytes, "").ok().json()["id"], 1);
    }
    assert_fails(register("a.avsc", b" \r\n", ""), 2, "is empty");
    assert_fails(register("a.avro", b"Obj\x01\0", ""), 2, "Avro data file");
    for name in ["a.txt", "a.json"] {
        assert_fails(register(name, ORDER.as_bytes(), ""), 2, "give --type avro");
        assert_eq!(
            register(name, ORDER.as_bytes(), " --type avro").ok().json()["id"],
            1
        );
    }
}

#[test]
fn a_saved_schema_registers_again() {
    let it = Registry::start();
    it.register("s", "json", "{\"title\":\"a\u{202e}b\"}");
    let saved = it.run("schema show s", "").ok();
    let again = it.run("schema register t --type json --json", saved.text());
    assert_eq!(again.ok().json()["id"], 1);
}

#[test]
fn where_nothing_listens_the_error_says_how_to_start_a_registry() {
    let (_port, address) = reserve_port();
    let refused = run(
        "",
        &["schema", "list", "--registry", &address.to_string()],
        b"",
    );
    assert_fails(
        refused,
        1,
        "`--override ringmain.schema.registry.listen=HOST:PORT`",
    );
    let it = Registry::start();
    let both = format!("schema list --registry {address},{}", it.url);
    it.without(&both, "").ok();
    let wrong = format!("schema list --registry {}/elsewhere", it.url);
    assert_eq!(it.without(&wrong, "").code, Some(1));
}
