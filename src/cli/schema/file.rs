//! A schema's file and its references, as the body of a request.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum, ValueHint};
use serde_json::{Value, json};

use ringmain_command::options::parse_pair;
use ringmain_command::registry::{SubjectVersion, parse_subject_version};
use ringmain_command::{Failure, is_watched, print_notice};
use ringmain_config::encoding::decode;
use ringmain_registry::client::RegistryClient;
use ringmain_schema::Format;
use ringmain_schema::json::Json;

/// Keeps a wrong path, such as a device, from exhausting memory. The registry has its own limit.
const FILE_BYTES_MAX: u64 = 16 << 20;

#[derive(Debug, Args)]
pub(super) struct SchemaFile {
    /// The schema's file; - is standard input
    #[arg(default_value = "-", value_hint = ValueHint::FilePath)]
    file: PathBuf,
    /// The schema's type [default: by the extension .avsc, .proto or .json]
    #[arg(long = "type", value_name = "TYPE", value_enum, ignore_case = true)]
    format: Option<TypeArg>,
    /// A schema that this one uses; can be repeated. NAME is Avro's full name, Protobuf's import or JSON Schema's
    /// $ref. Without a version, the latest
    #[arg(long, value_name = "NAME=SUBJECT:VERSION", value_parser = parse_reference)]
    reference: Vec<(String, SubjectVersion)>,
    /// Have the registry normalize the schema, so that its layout and order do not make a new version
    #[arg(long)]
    pub normalize: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum TypeArg {
    Avro,
    Protobuf,
    Json,
}

impl SchemaFile {
    pub fn body(&self, client: &RegistryClient) -> Result<Value, Failure> {
        let format = self.format()?;
        let text = self.read()?;
        if self.format.is_none() && format == Format::Json && is_avro(&text) {
            return Err(Failure::usage(format!(
                "{} looks like Avro, but .json stands for JSON Schema; give --type avro",
                self.name()
            )));
        }
        // Registries that support only Avro reject the other fields.
        let mut body = json!({"schema": text});
        if format != Format::Avro {
            body["schemaType"] = format.name().into();
        }
        let mut references = Vec::new();
        for (name, SubjectVersion { subject, version }) in &self.reference {
            let found = client.version(subject, version).map_err(|mut error| {
                error.message = format!("reference `{name}`: {}", error.message);
                super::failure(error)
            })?;
            references.push(json!({"name": name, "subject": subject, "version": found.version}));
        }
        if !references.is_empty() {
            body["references"] = references.into();
        }
        Ok(body)
    }

    fn format(&self) -> Result<Format, Failure> {
        let extension = self.file.extension().unwrap_or_default();
        match (self.format, extension.to_ascii_lowercase().to_str()) {
            (Some(TypeArg::Avro), _) | (None, Some("avsc" | "avro")) => Ok(Format::Avro),
            (Some(TypeArg::Protobuf), _) | (None, Some("proto")) => Ok(Format::Protobuf),
            (Some(TypeArg::Json), _) | (None, Some("json")) => Ok(Format::Json),
            (None, _) => Err(Failure::usage(format!(
                "the type of the schema in {} is unknown; give --type avro, protobuf or json",
                self.name()
            ))),
        }
    }

    fn read(&self) -> Result<String, Failure> {
        let name = self.name();
        let unreadable = |error| Failure::usage(format!("cannot read {name}: {error}"));
        if self.is_stdin() && io::stdin().is_terminal() && is_watched() {
            print_notice("type the schema; Ctrl-D ends");
        }
        let input: Box<dyn Read> = match self.is_stdin() {
            true => Box::new(io::stdin()),
            false => Box::new(File::open(&self.file).map_err(unreadable)?),
        };
        let mut bytes = Vec::new();
        (input.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)).map_err(unreadable)?;
        let wrong = |problem: &str| Failure::usage(format!("{name} {problem}"));
        if bytes.len() as u64 > FILE_BYTES_MAX {
            let limit = FILE_BYTES_MAX >> 20;
            return Err(wrong(&format!(
                "is larger than {limit} MiB; give a schema's file"
            )));
        }
        if bytes.starts_with(b"Obj\x01") {
            return Err(wrong(
                "is an Avro data file; extract its schema with `avro-tools getschema`",
            ));
        }
        let decoded = decode(&bytes).map_err(|it| wrong(&it))?;
        if decoded.is_latin_1 {
            print_notice(&format!(
                "warning: {name} is not UTF-8 and is read as windows-1252; if that is wrong, save it as UTF-8"
            ));
        }
        // A registry interprets an empty schema as the latest version.
        match decoded.text.trim_start_matches('\u{feff}') {
            text if text.trim().is_empty() => Err(wrong("is empty; give a schema")),
            text => Ok(text.to_owned()),
        }
    }

    fn is_stdin(&self) -> bool {
        self.file == Path::new("-")
    }

    fn name(&self) -> String {
        match self.is_stdin() {
            true => "standard input".to_owned(),
            false => self.file.display().to_string(),
        }
    }
}

/// Whether the text uses an Avro type that JSON Schema lacks.
fn is_avro(text: &str) -> bool {
    Json::parse(text).is_ok_and(|json| {
        let name = json.get("type").and_then(Json::as_str);
        matches!(name, Some("record" | "enum" | "fixed" | "map"))
    })
}

fn parse_reference(text: &str) -> Result<(String, SubjectVersion), String> {
    let (name, target) = parse_pair(text).map_err(|_| "give NAME=SUBJECT:VERSION")?;
    Ok((name, parse_subject_version(&target)?))
}
