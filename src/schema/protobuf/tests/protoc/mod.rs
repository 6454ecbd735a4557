//! What `protoc` accepts is accepted, and `protoc` reads each printed form with the same meaning.

mod generator;
mod meaning;

use std::collections::HashMap;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use ::base64::Engine;
use tempfile::TempDir;

use super::{STRICT, base64, nested, parse_with, serialized};
use crate::protobuf::wire::Reader;
use crate::protobuf::{STANDARD, Schema};
use meaning::Node;

const CHECKS: &str = include_str!("checks.proto");
const FEATURES: &str = "google/protobuf/cpp_features.proto";
/// The files of one run of `protoc`.
const BATCH_FILES: u64 = 100;

#[test]
#[ignore = "gate"]
fn protoc_reads_each_printed_form_as_it_reads_the_source() {
    let is_long = env::var("RINGMAIN_LONG").is_ok_and(|it| it == "1");
    for batch in 0..if is_long { 50 } else { 1 } {
        let seeds = batch * BATCH_FILES..(batch + 1) * BATCH_FILES;
        check(Vec::from_iter(
            seeds.map(|it| (format!("seed{it}.proto"), generator::file(it))),
        ));
    }
}

#[test]
#[ignore = "gate"]
fn protoc_finds_options_whose_names_are_shadowed() {
    let option = |site: &str, name: &str, number: u32| {
        format!("extend google.protobuf.{site}Options {{ optional int32 {name} = {number}; }}")
    };
    let beside_field = |package: &str, declaration: &str, key: &str, number: u32| {
        format!(
            "package {package}; message Outer {{ optional bool e = 1; {declaration} message Rule {{ extensions 1 to 9; }} }}
            extend Outer.Rule {{ optional bool e = 1; }}
            extend google.protobuf.FileOptions {{ optional Outer.Rule rule = {number}; }} option (rule) = {{ [{key}]: true }};"
        )
    };
    let bodies = [
        option("Field", "tag", 7001) + "message A { enum E { tag = 0; } optional E e = 1 [(.tag) = 1]; }",
        option("Field", "kind", 7002) + "message B { oneof kind { bool b = 1 [(.kind) = 1]; } }",
        option("Method", "get", 7003)
            + "message C {} service S { rpc get (C) returns (C) { option (.get) = 1; } }",
        format!(
            "package p; {} message D {{}} service p {{ rpc R (D) returns (D) {{ option (.p.cost) = 1; }} }}",
            option("Method", "cost", 7004)
        ),
        "package q; message q {} message Rule { extensions 1 to 9; } extend Rule { optional bool e = 1; }
        extend google.protobuf.FileOptions { optional Rule rule = 7005; } option (rule) = { [e]: true };"
            .to_owned(),
        beside_field("r", "oneof r { bool z = 2; }", "r.e", 7006),
        beside_field("s", "enum K { s = 0; }", "s.e", 7007),
        beside_field("t.u", "message t {}", "u.e", 7008),
    ];
    let head = format!(
        "syntax = 'proto2'; import 'google/protobuf/descriptor.proto'; import '{FEATURES}';"
    );
    let sources = (bodies.iter().enumerate())
        .map(|(index, it)| (format!("shadowed{index}.proto"), format!("{head} {it}")));
    check(sources.collect());
}

/// `sources` have their names.
fn check(sources: Vec<(String, String)>) {
    let batch = Batch::new(sources);
    let texts = batch.sources.iter().map(|it| it.1.as_str());

    // Here the options of `FEATURES` have no declaration.
    let undeclared = [("checks.proto", CHECKS)];
    for print in [Schema::text, Schema::normalized_text] {
        batch.check_texts(texts.clone(), &undeclared, &print);
    }

    let features = batch.descriptors(&[FEATURES]).remove(0);
    let declared = [("checks.proto", CHECKS), (FEATURES, &features)];
    batch.check_descriptors(texts.clone(), &declared);

    let descriptors = batch.descriptors(&batch.names());
    let descriptors = descriptors.iter().map(String::as_str);
    batch.check_descriptors(descriptors.clone(), &declared);
    batch.check_texts(descriptors.clone(), &declared, &Schema::normalized_text);
    // `protoc` refuses a map's entry message in text, so the files with maps are replaced by their sources.
    let inputs = (descriptors.zip(texts)).map(|(descriptor, source)| {
        match parse(descriptor, &declared).text().contains("map_entry") {
            true => source,
            false => descriptor,
        }
    });
    let inputs = Vec::from_iter(inputs);
    assert!(inputs.iter().any(|it| !it.contains(';')));
    batch.check_texts(inputs.into_iter(), &declared, &Schema::text);
}

type Imports<'a> = [(&'a str, &'a str)];

/// Files, and what `protoc` makes of their sources.
struct Batch {
    folder: TempDir,
    sources: Vec<(String, String)>,
    expected: Vec<Node>,
}

impl Batch {
    fn new(sources: Vec<(String, String)>) -> Self {
        let mut batch = Self {
            folder: tempfile::tempdir().unwrap(),
            sources,
            expected: Vec::new(),
        };
        fs::write(batch.folder.path().join("checks.proto"), CHECKS).unwrap();
        batch.expected = batch.compile(batch.sources.iter().map(|it| &it.1));
        // Later runs replace `all.pb` and the files.
        let path = |name| batch.folder.path().join(name);
        fs::rename(path("all.pb"), path("sources.pb")).unwrap();
        batch
    }

    /// `inputs` are the files in any form.
    fn check_texts<'a>(
        &self,
        inputs: impl Iterator<Item = &'a str>,
        imports: &Imports<'_>,
        print: &dyn Fn(&Schema) -> String,
    ) {
        let printed: Vec<_> = inputs.map(|it| print(&parse(it, imports))).collect();
        for (index, found) in self.compile(printed.iter()).iter().enumerate() {
            let ((name, source), text) = (&self.sources[index], &printed[index]);
            let difference = found.difference(&self.expected[index]);
            assert_eq!(difference, None, "{name}:\n{source}\nis printed as\n{text}");
            let again = print(&parse(text, imports));
            assert_eq!(again, *text, "{name} changes when it is printed again");
        }
    }

    fn check_descriptors<'a>(&self, inputs: impl Iterator<Item = &'a str>, imports: &Imports<'_>) {
        let (folder, names) = (self.folder.path(), self.names());
        let mut set = Vec::new();
        for (name, input) in names.iter().zip(inputs) {
            let descriptor = STANDARD.decode(serialized(&parse(input, imports))).unwrap();
            // A second name replaces the first.
            set.extend(nested(1, &[&descriptor, &nested(1, &[name.as_bytes()])]));
        }
        fs::write(folder.join("ours.pb"), set).unwrap();
        let flags = ["--include_imports", "--retain_options", "-oimports.pb"];
        let imports = ["checks.proto", "google/protobuf/timestamp.proto", FEATURES];
        run(folder, protoc().args(flags).args(imports));
        let found = read(folder, "--descriptor_set_in=ours.pb:imports.pb", &names);
        for (index, (name, source)) in self.sources.iter().enumerate() {
            let difference = found[index].difference(&self.expected[index]);
            assert_eq!(difference, None, "the descriptor of {name}:\n{source}");
        }
    }

    /// `protoc`'s descriptors of the sources or their imports, as serializers send them.
    fn descriptors(&self, names: &[&str]) -> Vec<String> {
        let set = fs::read(self.folder.path().join("sources.pb")).unwrap();
        let (mut set, mut files) = (Reader(&set), HashMap::new());
        while let Some(file) = set.field().unwrap() {
            let name = Reader(file.raw.bytes).field().unwrap().unwrap();
            files.insert(name.raw.bytes, base64(file.raw.bytes));
        }
        Vec::from_iter(names.iter().map(|it| files[it.as_bytes()].clone()))
    }

    fn compile<'a>(&self, texts: impl Iterator<Item = &'a String>) -> Vec<Node> {
        let (folder, names) = (self.folder.path(), self.names());
        for (name, text) in names.iter().zip(texts) {
            fs::write(folder.join(name), text).unwrap();
        }
        read(folder, "--proto_path=.", &names)
    }

    fn names(&self) -> Vec<&str> {
        self.sources.iter().map(|it| it.0.as_str()).collect()
    }
}

fn parse(text: &str, imports: &Imports<'_>) -> Schema {
    let schema = parse_with(text, imports, STRICT);
    schema.unwrap_or_else(|error| panic!("{error} in\n{text}"))
}

/// Compiles the files, and has `protoc` print their descriptors with the options decoded.
fn read(folder: &Path, input: &str, names: &[&str]) -> Vec<Node> {
    let flags = [input, "--retain_options", "--include_imports", "-oall.pb"];
    run(folder, protoc().args(flags).args(names));
    let mut decode = protoc();
    decode.args([
        "--descriptor_set_in=all.pb",
        "--decode=google.protobuf.FileDescriptorSet",
    ]);
    decode.stdin(fs::File::open(folder.join("all.pb")).unwrap());
    let mut files = meaning::files(&run(folder, decode.args(names)));
    names
        .iter()
        .map(|it| files.remove(*it).expect(it))
        .collect()
}

fn protoc() -> Command {
    Command::new("protoc")
}

fn run(folder: &Path, command: &mut Command) -> String {
    let output = command.current_dir(folder).output();
    let output = output.expect("protoc 35 is needed; .ci/packages installs it");
    let messages = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        let error = messages.lines().find(|it| !it.contains("warning"));
        let name = error
            .and_then(|it| it.split(':').next())
            .unwrap_or_default();
        let text = fs::read_to_string(folder.join(name)).unwrap_or_default();
        panic!("{text}\n{messages}");
    }
    String::from_utf8_lossy(&output.stdout).into_owned()
}
