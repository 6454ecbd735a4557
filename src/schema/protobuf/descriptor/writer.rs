//! Writes the descriptor of `format=serialized`.

use std::collections::HashSet;

use super::TYPE_GROUP;
use super::option_writer::OptionWriter;
use super::sites::{self, OptionSite};
use crate::protobuf::ast::{
    self, EDITIONS, Enum, Extend, Field, File, Label, Members, Message, Range, Ranges, Service,
    Setting, Syntax, Value,
};
use crate::protobuf::budget::Budget;
use crate::protobuf::normalize::decimal_integer;
use crate::protobuf::types::{Id, Kind, Types};
use crate::protobuf::wire::Writer;
use crate::{SchemaError, limits};

type Done = Result<(), SchemaError>;

const TYPE_MESSAGE: i64 = 11;
const TYPE_ENUM: i64 = 14;

pub(in crate::protobuf) fn write(file: &File, types: &Types) -> Result<Vec<u8>, SchemaError> {
    let edition = EDITIONS
        .iter()
        .find(|it| matches!(&file.syntax, Some(Syntax::Edition(name)) if name == it.0));
    let mut it = Describer {
        out: Writer::default(),
        types,
        is_proto3: file.is_proto3(),
        is_edition: edition.is_some(),
        lookups: Budget::lookups(),
        bytes: Budget::bytes(limits::TOTAL_BYTES_MAX),
    };
    let package = types.own_file().package;
    // Confluent's name for every file. Clients replace it.
    it.out.string(1, "default");
    if !file.package.is_empty() {
        it.out.string(2, &file.package);
    }
    // A client could not load a file with a dependency that it cannot get.
    let mut paths = types.paths();
    let mut count = 0;
    for (imports, index_list) in [
        (&file.imports, None),
        (&file.public_imports, Some(10)),
        (&file.weak_imports, Some(11)),
    ] {
        for path in imports.iter().filter(|it| paths.remove(it.as_str())) {
            it.out.string(3, path);
            if let Some(number) = index_list {
                it.out.integer(number, count);
            }
            count += 1;
        }
    }
    for path in (file.option_imports.iter()).filter(|it| paths.remove(it.as_str())) {
        it.out.string(15, path);
    }
    (file.messages.iter()).try_for_each(|message| it.message(4, package, message))?;
    (file.enums.iter()).try_for_each(|each| it.enumeration(5, package, each))?;
    (file.services.iter()).try_for_each(|service| it.service(package, service))?;
    it.extends(7, 4, package, &file.extends)?;
    it.options(&sites::FILE, package, &file.options)?;
    match file.syntax {
        Some(Syntax::Proto2) => it.out.string(12, "proto2"),
        Some(Syntax::Proto3) => it.out.string(12, "proto3"),
        Some(Syntax::Edition(_)) | None => {}
    }
    if let Some((_, number)) = edition {
        it.out.string(12, "editions");
        it.out.integer(14, (*number).into());
    }
    Ok(it.out.0)
}

struct Describer<'a> {
    out: Writer,
    types: &'a Types,
    is_proto3: bool,
    is_edition: bool,
    lookups: Budget,
    /// Limits the output that is written more often than it was declared.
    bytes: Budget,
}

impl Describer<'_> {
    fn message(&mut self, number: i32, scope: Id, message: &Message) -> Done {
        let id = self.types.inside(scope, &message.name);
        let start = self.out.open(number);
        self.out.string(1, &message.name);
        for nested in &message.messages {
            self.message(3, id, nested)?;
        }
        // Groups and the entries of maps come after the declared messages, whose indexes must stay.
        for (group, _) in message.groups() {
            self.message(3, id, &group.body)?;
        }
        self.fields(id, message)?;
        (message.enums.iter()).try_for_each(|it| self.enumeration(4, id, it))?;
        self.extension_ranges(scope, &message.extensions, message.number_max())?;
        self.extends(6, 3, id, &message.extends)?;
        self.options(&sites::MESSAGE, scope, &message.options)?;
        self.reserved(9, &message.reserved, message.number_max(), 1);
        if let Some(visibility) = message.visibility {
            self.out.integer(11, visibility as i64);
        }
        self.out.close(start);
        Ok(())
    }

    fn fields(&mut self, id: Id, message: &Message) -> Done {
        let mut oneof_count = 0;
        for oneof in &message.oneofs {
            if oneof.members.all().next().is_some() {
                self.oneof(id, &oneof.name, &oneof.options)?;
                for (field, is_group) in with_kinds(&oneof.members) {
                    self.field(id, field, is_group, Some(oneof_count))?;
                }
                oneof_count += 1;
            }
        }
        let fields = message.fields().map(|it| it.0.name.clone());
        let oneofs = message.oneofs.iter().map(|it| it.name.clone());
        let mut names: HashSet<_> = fields.chain(oneofs).collect();
        for (field, is_group) in with_kinds(&message.members) {
            if !self.is_proto3_optional(field) {
                self.field(id, field, is_group, None)?;
                continue;
            }
            // Such a field has a oneof of its own, after the declared ones.
            let mut name = format!("_{}", field.name);
            while !names.insert(name.clone()) {
                self.bytes.take(name.len())?;
                name.insert(0, 'X');
            }
            self.oneof(id, &name, &[])?;
            self.field(id, field, is_group, Some(oneof_count))?;
            oneof_count += 1;
        }
        Ok(())
    }

    fn oneof(&mut self, scope: Id, name: &str, settings: &[Setting]) -> Done {
        let start = self.out.open(8);
        self.out.string(1, name);
        self.options(&sites::ONEOF, scope, settings)?;
        self.out.close(start);
        Ok(())
    }

    fn field(&mut self, scope: Id, field: &Field, is_group: bool, oneof: Option<i64>) -> Done {
        if field.key.is_some() {
            self.entry(scope, field)?;
        }
        let start = self.out.open(2);
        self.field_body(scope, field, is_group)?;
        if let Some(index) = oneof {
            self.out.integer(9, index);
        }
        self.out.close(start);
        Ok(())
    }

    fn entry(&mut self, scope: Id, map: &Field) -> Done {
        let start = self.out.open(3);
        self.out.string(1, &ast::entry_name(&map.name));
        let key = map.key.map_or("", |it| it.name());
        for (number, name, type_name) in [(1, "key", key), (2, "value", &map.type_name)] {
            let field = Field {
                type_name: type_name.to_owned(),
                name: name.to_owned(),
                number,
                // `protoc` copies them too, since an entry's fields do not inherit from the map.
                options: (map.options.iter().filter(|it| it.is_feature()).cloned()).collect(),
                ..Field::default()
            };
            self.field(scope, &field, false, None)?;
        }
        let option = Setting::standard("map_entry", Value::Word("true".to_owned()));
        self.options(&sites::MESSAGE, scope, &[option])?;
        self.out.close(start);
        Ok(())
    }

    /// The extensions go in the field `number`, and the messages of their groups in `message_number`.
    fn extends(&mut self, number: i32, message_number: i32, scope: Id, extends: &[Extend]) -> Done {
        for extend in extends {
            for group in &extend.members.groups {
                self.message(message_number, scope, &group.body)?;
            }
            for (field, is_group) in with_kinds(&extend.members) {
                let start = self.out.open(number);
                self.type_name(2, scope, &extend.extendee)?;
                self.field_body(scope, field, is_group)?;
                self.out.close(start);
            }
        }
        Ok(())
    }

    fn field_body(&mut self, scope: Id, field: &Field, is_group: bool) -> Done {
        self.out.string(1, &field.name);
        self.out.integer(3, field.number.into());
        if field.key.is_some() {
            let name = format!(
                ".{}.{}",
                self.types.full_name(scope),
                ast::entry_name(&field.name)
            );
            self.bytes.take(name.len())?;
            self.out.integer(4, Label::Repeated as i64);
            self.out.integer(5, TYPE_MESSAGE);
            self.out.string(6, &name);
        } else {
            (self.out).integer(4, field.label.unwrap_or(Label::Optional) as i64);
            let code = match self.type_name(6, scope, &field.type_name)? {
                Kind::Scalar(scalar) => scalar as i64,
                Kind::Enum(_) => TYPE_ENUM,
                Kind::Message(_) if is_group => TYPE_GROUP.into(),
                Kind::Message(_) | Kind::Unknown => TYPE_MESSAGE,
            };
            self.out.integer(5, code);
        }
        if let Some(default) = default(field).filter(|_| !self.is_proto3) {
            self.out.bytes(7, &default);
        }
        self.options(&sites::FIELD, scope, &field.options)?;
        if let Some(name) = ast::option(&field.options, "json_name") {
            self.out.string(10, name);
        }
        if self.is_proto3_optional(field) {
            self.out.integer(17, 1);
        }
        Ok(())
    }

    fn options(&mut self, site: &OptionSite, scope: Id, options: &[Setting]) -> Done {
        let bytes = self.encoded(site, scope, options)?;
        self.out.0.extend(bytes);
        Ok(())
    }

    fn encoded(
        &mut self,
        site: &OptionSite,
        scope: Id,
        options: &[Setting],
    ) -> Result<Vec<u8>, SchemaError> {
        let mut writer = OptionWriter {
            types: self.types,
            scope,
            is_edition: self.is_edition,
            lookups: &mut self.lookups,
        };
        let mut out = Writer::default();
        writer.write(site, options, &mut out)?;
        Ok(out.0)
    }

    fn is_proto3_optional(&self, field: &Field) -> bool {
        self.is_proto3 && field.label == Some(Label::Optional)
    }

    /// Writes nothing for a scalar. A name stays as written, so that the descriptor prints as the stored text.
    fn type_name(&mut self, number: i32, scope: Id, name: &str) -> Result<Kind, SchemaError> {
        let kind = self.types.resolve(scope, name, &mut self.lookups)?;
        if !matches!(kind, Kind::Scalar(_)) {
            self.bytes.take(name.len())?;
            self.out.string(number, name);
        }
        Ok(kind)
    }

    fn enumeration(&mut self, number: i32, scope: Id, it: &Enum) -> Done {
        let start = self.out.open(number);
        self.out.string(1, &it.name);
        for constant in &it.constants {
            let start = self.out.open(2);
            self.out.string(1, &constant.name);
            self.out.integer(2, constant.number.into());
            self.options(&sites::CONSTANT, scope, &constant.options)?;
            self.out.close(start);
        }
        self.options(&sites::ENUM, scope, &it.options)?;
        self.reserved(4, &it.reserved, i32::MAX, 0);
        if let Some(visibility) = it.visibility {
            self.out.integer(6, visibility as i64);
        }
        self.out.close(start);
        Ok(())
    }

    /// The ranges go in the field `number`, and the names in the next.
    fn reserved(&mut self, number: i32, statements: &[Ranges], max: i32, past_end: i32) {
        for range in statements.iter().flat_map(|it| &it.ranges) {
            match range {
                Range::Name(name) => self.out.string(number + 1, name),
                _ => self.range(number, range, max, past_end, &[]),
            }
        }
    }

    fn extension_ranges(&mut self, scope: Id, statements: &[Ranges], max: i32) -> Done {
        for statement in statements {
            let options = self.encoded(&sites::RANGE, scope, &statement.options)?;
            for range in &statement.ranges {
                self.bytes.take(options.len())?;
                self.range(5, range, max, 1, &options);
            }
        }
        Ok(())
    }

    /// `past_end` is 1 where a range excludes its end, as those of messages do.
    fn range(&mut self, number: i32, range: &Range, max: i32, past_end: i32, options: &[u8]) {
        let (first, last) = match *range {
            Range::One(number) => (number, number),
            Range::Span(first, last) => (first, last),
            Range::From(first) => (first, max),
            Range::Name(_) => return,
        };
        let start = self.out.open(number);
        self.out.integer(1, first.into());
        self.out.integer(2, last.saturating_add(past_end).into());
        self.out.0.extend_from_slice(options);
        self.out.close(start);
    }

    fn service(&mut self, scope: Id, service: &Service) -> Done {
        let start = self.out.open(6);
        self.out.string(1, &service.name);
        for method in &service.methods {
            let start = self.out.open(2);
            self.out.string(1, &method.name);
            for (argument, name, is_stream) in [(&method.request, 2, 5), (&method.response, 3, 6)] {
                self.type_name(name, scope, &argument.type_name)?;
                if argument.is_stream {
                    self.out.integer(is_stream, 1);
                }
            }
            self.options(&sites::METHOD, scope, &method.options)?;
            self.out.close(start);
        }
        self.options(&sites::SERVICE, scope, &service.options)?;
        self.out.close(start);
        Ok(())
    }
}

/// Each field, and whether it is a group.
fn with_kinds(members: &Members) -> impl Iterator<Item = (&Field, bool)> {
    let all = members.all().enumerate();
    all.map(|(index, it)| (it, index >= members.fields.len()))
}

/// A descriptor holds integers in decimal, and `bytes` with C's escapes.
fn default(field: &Field) -> Option<Vec<u8>> {
    let is_it = |it: &&Setting| !it.is_custom && it.name == "default";
    let value = &field.options.iter().rfind(is_it)?.value;
    let escape = |byte: &u8| match byte {
        b' '..=b'~' if !b"\\\"'".contains(byte) => vec![*byte],
        _ => format!("\\{byte:03o}").into_bytes(),
    };
    Some(match value {
        _ if field.type_name == "bytes" => value.bytes()?.iter().flat_map(escape).collect(),
        Value::Word(word) => decimal_integer(word).unwrap_or_else(|| word.clone()).into(),
        _ => value.bytes()?.to_vec(),
    })
}
