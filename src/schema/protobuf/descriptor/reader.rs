//! Turns a descriptor into declarations.
//!
//! A map stays an entry message, as in the text that Java's serializer sends for the same file. So the serializers of all
//! languages share one version, and agree on the indexes of the messages that follow the entry. For the same reason,
//! a group's message leaves a placeholder if a message follows it.

use std::collections::{HashMap, HashSet};

use super::fields::Fields;
use super::option_reader::{self, OptionReader};
use super::{TYPE_GROUP, sites};
use crate::protobuf::ast::{
    Argument, Constant, Dialect, EDITIONS, Enum, Extend, Field, File, Group, Label, Members,
    Message, Method, Oneof, PLACEHOLDER_SUFFIX, Range, Ranges, Scalar, Service, Setting, Syntax,
    Value, Visibility, grouped,
};
use crate::protobuf::budget::Budget;
use crate::protobuf::text;
use crate::protobuf::types::{Id, Types};
use crate::protobuf::wire::WireType;
use crate::{SchemaError, limits};

/// `types` declare the custom options. Confluent treats an edition as proto2.
pub(in crate::protobuf) fn read(
    bytes: &[u8],
    dialect: Dialect,
    types: &Types,
    declarations: &mut Budget,
) -> Result<File, SchemaError> {
    let fields = Fields::parse(bytes)?;
    let mut file = File {
        dialect,
        syntax: match fields.string(12).as_deref() {
            Some("proto2") => Some(Syntax::Proto2),
            Some("proto3") => Some(Syntax::Proto3),
            Some("editions") if dialect == Dialect::Protoc => {
                let edition = EDITIONS.iter().find(|it| fields.integer(14) == Some(it.1));
                edition.map(|it| Syntax::Edition(it.0.to_owned()))
            }
            _ => None,
        },
        ..File::default()
    };
    if fields.string(2).is_some_and(|it| !it.is_empty()) {
        file.package = fields.name(2)?;
    }
    let public: HashSet<_> = fields.numbers(10, WireType::Varint)?.into_iter().collect();
    let weak: HashSet<_> = fields.numbers(11, WireType::Varint)?.into_iter().collect();
    for (index, path) in (0..).zip(fields.strings(3)) {
        if public.contains(&index) {
            file.public_imports.push(path);
        } else if !weak.contains(&index) {
            file.imports.push(path);
        } else if dialect == Dialect::Protoc {
            file.weak_imports.push(path);
        }
    }
    if dialect == Dialect::Protoc {
        file.option_imports.extend(fields.strings(15));
    }
    let mut reader = Reader {
        types,
        dialect,
        is_proto3: file.is_proto3(),
        is_edition: file.is_edition(),
        options: OptionReader::new(types, dialect, declarations),
    };
    let scope = types.own_file().package;
    file.options = reader.options.read(&sites::FILE, scope, &fields)?;
    let mut messages = Siblings::new(reader.messages(scope, &fields, 4, 0)?);
    file.enums = reader.enums(scope, &fields, 5)?;
    file.extends = reader.extends(scope, &fields, 7, &mut messages)?;
    file.messages = messages.rest();
    for it in fields.messages(6) {
        file.services.push(reader.service(scope, &it?)?);
    }
    Ok(file)
}

struct Reader<'a> {
    types: &'a Types,
    dialect: Dialect,
    is_proto3: bool,
    is_edition: bool,
    options: OptionReader<'a>,
}

impl Reader<'_> {
    fn messages(
        &mut self,
        scope: Id,
        holder: &Fields<'_>,
        number: i32,
        depth: usize,
    ) -> Result<Vec<Message>, SchemaError> {
        let mut messages = Vec::new();
        for fields in holder.messages(number) {
            let fields = fields?;
            let inner = self.types.inside(scope, &fields.name(1)?);
            let nested = self.messages(inner, &fields, 3, limits::deeper(depth)?)?;
            self.message(scope, &fields, nested, &mut messages)?;
        }
        Ok(messages)
    }

    /// Adds the message to `messages`, so that the recursive caller's frame stays small.
    fn message(
        &mut self,
        outer: Id,
        fields: &Fields<'_>,
        nested: Vec<Message>,
        messages: &mut Vec<Message>,
    ) -> Result<(), SchemaError> {
        self.options.declarations.take(1)?;
        let name = fields.name(1)?;
        let (scope, mut nested) = (self.types.inside(outer, &name), Siblings::new(nested));
        let message = messages.push_mut(Message {
            visibility: self.visibility(fields, 11),
            name,
            reserved: self.reserved(fields, 9, 1)?,
            options: self.options.read(&sites::MESSAGE, outer, fields)?,
            extends: self.extends(scope, fields, 6, &mut nested)?,
            enums: self.enums(scope, fields, 4)?,
            ..Message::default()
        });
        self.members(scope, fields, message, &mut nested)?;
        message.messages = nested.rest();
        for it in fields.messages(5) {
            let it = it?;
            self.options.declarations.take(1)?;
            message.extensions.push(Ranges {
                ranges: vec![range(&it, 1)],
                options: self.options.read(&sites::RANGE, outer, &it)?,
            });
        }
        Ok(())
    }

    /// Reads the fields, groups and oneofs.
    fn members(
        &mut self,
        scope: Id,
        fields: &Fields<'_>,
        message: &mut Message,
        nested: &mut Siblings,
    ) -> Result<(), SchemaError> {
        for oneof in fields.messages(8) {
            let oneof = oneof?;
            message.oneofs.push(Oneof {
                name: oneof.name(1)?,
                options: self.options.read(&sites::ONEOF, scope, &oneof)?,
                ..Oneof::default()
            });
        }
        for it in fields.messages(2) {
            let it = it?;
            let (mut field, is_group) = (self.field(scope, &it)?, self.is_group(&it));
            let Some(index) = it.integer(9).filter(|_| !it.flag(17)) else {
                nested.add_to(&mut message.members, field, is_group)?;
                continue;
            };
            let Some(oneof) = message.oneofs.get_mut(index as usize) else {
                let (message, field) = (&message.name, &field.name);
                let problem =
                    format!("`{message}.{field}` is in oneof {index}, which does not exist");
                return Err(SchemaError::Invalid(problem));
            };
            field.label = None;
            nested.add_to(&mut oneof.members, field, is_group)?;
        }
        (message.oneofs).retain(|it| it.members.all().next().is_some());
        Ok(())
    }

    /// Confluent prints a group as a message and a field.
    fn is_group(&self, field: &Fields<'_>) -> bool {
        field.integer(5) == Some(TYPE_GROUP) && self.dialect == Dialect::Protoc && !self.is_edition
    }

    fn field(&mut self, scope: Id, fields: &Fields<'_>) -> Result<Field, SchemaError> {
        self.options.declarations.take(1)?;
        let name = fields.name(1)?;
        let scalar = fields.integer(5).and_then(Scalar::of_number);
        let type_name = match (fields.string(6), scalar) {
            (None, Some(scalar)) => scalar.name().to_owned(),
            (None, None) => return Err(SchemaError::Invalid(format!("`{name}` has no type"))),
            (Some(_), _) => fields.name(6)?,
        };
        let label = match fields.integer(4) {
            _ if fields.flag(17) => Some(Label::Optional),
            Some(3) => Some(Label::Repeated),
            _ if self.is_proto3 || self.is_edition => None,
            Some(2) => Some(Label::Required),
            _ => Some(Label::Optional),
        };
        let mut options = self.options.read(&sites::FIELD, scope, fields)?;
        if let Some(raw) = (fields.all(7, WireType::Bytes).last()).filter(|_| !self.is_proto3) {
            let written = option_reader::string(raw.bytes, self.dialect);
            let escaped = written.text().filter(|_| scalar == Some(Scalar::Bytes));
            let bytes = escaped.and_then(|it| text::unescaped(it, self.dialect));
            let default = bytes.map_or(written, Value::of_bytes);
            options.push(Setting::standard("default", default));
        }
        if let Some(name) = fields.string(10) {
            options.push(Setting::standard("json_name", Value::String(name)));
        }
        Ok(Field {
            label,
            key: None,
            type_name,
            name,
            number: fields.integer(3).unwrap_or(0),
            options,
        })
    }

    fn extends(
        &mut self,
        scope: Id,
        holder: &Fields<'_>,
        number: i32,
        messages: &mut Siblings,
    ) -> Result<Vec<Extend>, SchemaError> {
        let mut fields = Vec::new();
        for it in holder.messages(number) {
            let it = it?;
            fields.push((it.name(2)?, (self.field(scope, &it)?, self.is_group(&it))));
        }
        let mut extends = Vec::new();
        for (extendee, fields) in grouped(fields) {
            let mut members = Members::default();
            for (field, is_group) in fields {
                messages.add_to(&mut members, field, is_group)?;
            }
            extends.push(Extend { extendee, members });
        }
        Ok(extends)
    }

    fn enums(
        &mut self,
        scope: Id,
        holder: &Fields<'_>,
        number: i32,
    ) -> Result<Vec<Enum>, SchemaError> {
        let mut enums = Vec::new();
        for fields in holder.messages(number) {
            let fields = fields?;
            let mut constants = Vec::new();
            for it in fields.messages(2) {
                let it = it?;
                self.options.declarations.take(1)?;
                constants.push(Constant {
                    name: it.name(1)?,
                    number: it.integer(2).unwrap_or(0),
                    options: self.options.read(&sites::CONSTANT, scope, &it)?,
                });
            }
            self.options.declarations.take(1)?;
            enums.push(Enum {
                visibility: self.visibility(&fields, 6),
                name: fields.name(1)?,
                reserved: self.reserved(&fields, 4, 0)?,
                options: self.options.read(&sites::ENUM, scope, &fields)?,
                constants,
            });
        }
        Ok(enums)
    }

    fn service(&mut self, scope: Id, fields: &Fields<'_>) -> Result<Service, SchemaError> {
        let mut methods = Vec::new();
        for it in fields.messages(2) {
            let it = it?;
            let argument = |type_name, is_stream| {
                it.name(type_name).map(|type_name| Argument {
                    is_stream: it.flag(is_stream),
                    type_name,
                })
            };
            self.options.declarations.take(1)?;
            methods.push(Method {
                name: it.name(1)?,
                request: argument(2, 5)?,
                response: argument(3, 6)?,
                options: self.options.read(&sites::METHOD, scope, &it)?,
            });
        }
        Ok(Service {
            name: fields.name(1)?,
            options: self.options.read(&sites::SERVICE, scope, fields)?,
            methods,
        })
    }

    fn visibility(&self, holder: &Fields<'_>, number: i32) -> Option<Visibility> {
        let code = holder.integer(number).filter(|_| self.is_edition)?;
        Visibility::ALL.into_iter().find(|it| *it as i32 == code)
    }

    /// The ranges are in the field `number`, and the names in the next.
    fn reserved(
        &mut self,
        holder: &Fields<'_>,
        number: i32,
        past_end: i32,
    ) -> Result<Vec<Ranges>, SchemaError> {
        let ranges = holder.messages(number).map(|it| Ok(range(&it?, past_end)));
        let names = holder.strings(number + 1).map(|it| Ok(Range::Name(it)));
        let statement = |range: Result<Range, SchemaError>| {
            self.options.declarations.take(1)?;
            Ok(Ranges {
                ranges: vec![range?],
                options: Vec::new(),
            })
        };
        ranges.chain(names).map(statement).collect()
    }
}

/// The messages of one scope. Its groups take theirs out.
struct Siblings {
    messages: Vec<Option<Message>>,
    indexes: HashMap<String, usize>,
}

impl Siblings {
    fn new(messages: Vec<Message>) -> Self {
        Self {
            indexes: messages.iter().map(|it| it.name.clone()).zip(0..).collect(),
            messages: messages.into_iter().map(Some).collect(),
        }
    }

    fn add_to(
        &mut self,
        members: &mut Members,
        mut field: Field,
        is_group: bool,
    ) -> Result<(), SchemaError> {
        if !is_group {
            members.fields.push(field);
            return Ok(());
        }
        let name = field.type_name.rsplit('.').next();
        let name = name.filter(|it| it.to_ascii_lowercase() == field.name);
        let body = name.and_then(|it| self.messages[*self.indexes.get(it)?].take());
        let body = body.ok_or_else(|| {
            SchemaError::Invalid(format!(
                "the group `{}` needs a message of its name beside it",
                field.name
            ))
        })?;
        field.type_name.clone_from(&body.name);
        members.groups.push(Group { field, body });
        Ok(())
    }

    /// Records name a message by its index, which counts groups in a descriptor but not in text.
    fn rest(self) -> Vec<Message> {
        let is_record = |it: &Option<Message>| it.as_ref().is_some_and(|it| !it.is_map_entry());
        let last_record = self.messages.iter().rposition(is_record).unwrap_or(0);
        let mut messages = self.messages;
        for (name, index) in self.indexes {
            if index < last_record {
                messages[index].get_or_insert_with(|| Message {
                    name: name + PLACEHOLDER_SUFFIX,
                    ..Message::default()
                });
            }
        }
        messages.into_iter().flatten().collect()
    }
}

/// `past_end` is 1 where a range excludes its end, as those of messages do.
fn range(fields: &Fields<'_>, past_end: i32) -> Range {
    let start = fields.integer(1).unwrap_or(0);
    match fields.integer(2).unwrap_or(0).saturating_sub(past_end) {
        end if end == start => Range::One(start),
        end => Range::Span(start, end),
    }
}
