//! Parses declarations.

use super::scanner::Scanner;
use crate::protobuf::ast::{
    Argument, Constant, Enum, Extend, FIELD_NUMBER_MAX, Field, File, Group, Label, Members,
    Message, Method, Oneof, Range, Ranges, Scalar, Service, Syntax,
};
use crate::protobuf::budget::Budget;
use crate::{SchemaError, limits};

pub(in crate::protobuf) fn parse(
    text: &str,
    is_strict: bool,
    declarations: &mut Budget,
) -> Result<File, SchemaError> {
    let mut input = Scanner::new(text, is_strict, declarations);
    let syntax = syntax(&mut input)?;
    Parser { input, syntax }.file()
}

fn syntax(input: &mut Scanner<'_>) -> Result<Option<Syntax>, SchemaError> {
    let is_edition = input.skip_word("edition");
    if is_edition && input.is_strict {
        return Err(input.error("editions are not supported; use proto2 or proto3"));
    }
    if !is_edition && !input.skip_word("syntax") {
        return Ok(None);
    }
    input.expect(b'=')?;
    let syntax = match input.string()?.as_str() {
        name if is_edition => Syntax::Edition(name.to_owned()),
        "proto2" => Syntax::Proto2,
        "proto3" => Syntax::Proto3,
        _ => return Err(input.error("the syntax must be proto2 or proto3")),
    };
    input.expect(b';')?;
    Ok(Some(syntax))
}

struct Parser<'a> {
    input: Scanner<'a>,
    syntax: Option<Syntax>,
}

impl Parser<'_> {
    fn file(mut self) -> Result<File, SchemaError> {
        const EXPECTED: &str = "package, import, option, message, enum, extend or service";
        let mut file = File::default();
        while self.input.peek().is_some() {
            if self.input.skip(b';') {
                continue;
            }
            self.input.declarations.take(1)?;
            match self.input.word(EXPECTED)? {
                "package" => {
                    file.package = self.name()?;
                    self.input.expect(b';')?;
                }
                "import" => self.import(&mut file)?,
                "option" => file.options.push(self.input.option_statement()?),
                "message" => self.message(&mut file.messages, 0)?,
                "enum" => file.enums.push(self.enumeration()?),
                "extend" => file.extends.push(self.extend()?),
                "service" => file.services.push(self.service()?),
                "syntax" => return Err(self.input.error("`syntax` must come first")),
                word => {
                    return Err(self
                        .input
                        .error(&format!("expected {EXPECTED}, not `{word}`")));
                }
            }
        }
        file.syntax = self.syntax;
        Ok(file)
    }

    /// Confluent drops weak imports, and a path's `.` and empty parts.
    fn import(&mut self, file: &mut File) -> Result<(), SchemaError> {
        let is_public = self.input.skip_word("public");
        let is_weak = !is_public && self.input.skip_word("weak");
        let written = self.input.string()?;
        let parts = written.split(['/', '\\']);
        let parts: Vec<_> = parts.filter(|it| !matches!(*it, "" | ".")).collect();
        let root = if written.starts_with('/') { "/" } else { "" };
        let path = root.to_owned() + &parts.join("/");
        if is_public {
            file.public_imports.push(path);
        } else if !is_weak {
            file.imports.push(path);
        }
        self.input.expect(b';')
    }

    fn message(&mut self, siblings: &mut Vec<Message>, depth: usize) -> Result<(), SchemaError> {
        let depth = limits::deeper(depth)?;
        let mut message = Message {
            name: self.block_name()?,
            ..Message::default()
        };
        while self.has_statement()? {
            match self.input.skip_word("message") {
                true => self.message(&mut message.messages, depth)?,
                false => self.message_statement(&mut message)?,
            }
        }
        siblings.push(message);
        Ok(())
    }

    fn message_statement(&mut self, message: &mut Message) -> Result<(), SchemaError> {
        if self.input.skip_word("option") {
            message.options.push(self.input.option_statement()?);
        } else if self.input.skip_word("reserved") {
            message.reserved.push(self.ranges(true)?);
        } else if self.input.skip_word("extensions") {
            message.extensions.push(self.ranges(false)?);
        } else if self.input.skip_word("enum") {
            message.enums.push(self.enumeration()?);
        } else if self.input.skip_word("extend") {
            message.extends.push(self.extend()?);
        } else if self.input.skip_word("oneof") {
            message.oneofs.push(self.oneof()?);
        } else {
            let label = self.label()?;
            self.member(label, &mut message.members)?;
        }
        Ok(())
    }

    fn oneof(&mut self) -> Result<Oneof, SchemaError> {
        let mut oneof = Oneof {
            name: self.block_name()?,
            ..Oneof::default()
        };
        while self.has_statement()? {
            match self.input.skip_word("option") {
                true => oneof.options.push(self.input.option_statement()?),
                false => self.member(None, &mut oneof.members)?,
            }
        }
        Ok(oneof)
    }

    /// Confluent drops an extension that is a group.
    fn extend(&mut self) -> Result<Extend, SchemaError> {
        let extendee = self.block_name()?;
        let mut members = Members::default();
        while self.has_statement()? {
            let label = self.label()?;
            self.member(label, &mut members)?;
        }
        let fields = members.fields;
        Ok(Extend { extendee, fields })
    }

    fn label(&mut self) -> Result<Option<Label>, SchemaError> {
        let mut labels = Label::ALL.into_iter();
        let label = labels.find(|it| self.input.skip_word(it.name()));
        let is_proto3 = self.syntax == Some(Syntax::Proto3);
        let problem = match label {
            _ if !self.input.is_strict => return Ok(label),
            Some(Label::Required) if is_proto3 => "proto3 has no required fields",
            None if !is_proto3 && !self.input.is_at_word("map") => {
                "expected optional, required or repeated, as the syntax is proto2"
            }
            _ => return Ok(label),
        };
        Err(self.input.error(problem))
    }

    fn member(&mut self, label: Option<Label>, members: &mut Members) -> Result<(), SchemaError> {
        if !self.input.skip_word("group") {
            members.fields.push(self.field(label)?);
            return Ok(());
        }
        let (name, number) = self.name_and_number()?;
        let mut fields = Vec::new();
        self.input.expect(b'{')?;
        while self.has_statement()? {
            let label = self.label()?;
            fields.push(self.field(label)?);
        }
        members.groups.push(Group {
            label,
            name,
            number,
            fields,
        });
        Ok(())
    }

    fn field(&mut self, label: Option<Label>) -> Result<Field, SchemaError> {
        let mut type_name = self.input.type_name()?;
        let mut key = None;
        if type_name == "map" && self.input.skip(b'<') {
            if label.is_some() {
                return Err(self.input.error("a map has no label"));
            }
            key = Scalar::of_name(self.input.word("a type")?).filter(|it| it.can_be_key());
            if key.is_none() {
                return Err(self
                    .input
                    .error("a map's key must be an integer, a bool or a string"));
            }
            self.input.expect(b',')?;
            type_name = self.input.type_name()?;
            self.input.expect(b'>')?;
        }
        let (name, number) = self.name_and_number()?;
        let options = self.input.field_options(&type_name)?;
        self.input.expect(b';')?;
        Ok(Field {
            label,
            key,
            type_name,
            name,
            number,
            options,
        })
    }

    fn ranges(&mut self, is_reserved: bool) -> Result<Ranges, SchemaError> {
        let mut ranges = vec![self.range(is_reserved)?];
        while self.input.skip(b',') {
            self.input.declarations.take(1)?;
            ranges.push(self.range(is_reserved)?);
        }
        let options = match is_reserved {
            true => Vec::new(),
            false => self.input.option_list()?,
        };
        self.input.expect(b';')?;
        Ok(Ranges { ranges, options })
    }

    fn range(&mut self, takes_names: bool) -> Result<Range, SchemaError> {
        if takes_names && self.input.is_at_string() {
            return self.input.string().map(Range::Name);
        }
        let is_name = |it: u8| it.is_ascii_alphabetic() || it == b'_';
        if takes_names && !self.input.is_strict && self.input.peek().is_some_and(is_name) {
            return self.name().map(Range::Name);
        }
        let start = self.input.integer()?;
        Ok(if !self.input.skip_word("to") {
            Range::One(start)
        } else if self.input.skip_word("max") {
            Range::Span(start, FIELD_NUMBER_MAX)
        } else {
            Range::Span(start, self.input.integer()?)
        })
    }

    fn enumeration(&mut self) -> Result<Enum, SchemaError> {
        let mut it = Enum {
            name: self.block_name()?,
            ..Enum::default()
        };
        while self.has_statement()? {
            if self.input.skip_word("option") {
                it.options.push(self.input.option_statement()?);
            } else if self.input.skip_word("reserved") {
                it.reserved.push(self.ranges(true)?);
            } else {
                let (name, number) = self.name_and_number()?;
                let options = self.input.option_list()?;
                self.input.expect(b';')?;
                it.constants.push(Constant {
                    name,
                    number,
                    options,
                });
            }
        }
        Ok(it)
    }

    fn service(&mut self) -> Result<Service, SchemaError> {
        let mut service = Service {
            name: self.block_name()?,
            ..Service::default()
        };
        while self.has_statement()? {
            if self.input.skip_word("option") {
                service.options.push(self.input.option_statement()?);
            } else {
                service.methods.push(self.method()?);
            }
        }
        Ok(service)
    }

    fn method(&mut self) -> Result<Method, SchemaError> {
        self.keyword("rpc")?;
        let name = self.name()?;
        let request = self.argument()?;
        self.keyword("returns")?;
        let response = self.argument()?;
        let mut options = Vec::new();
        if self.input.skip(b'{') {
            while self.has_statement()? {
                self.keyword("option")?;
                options.push(self.input.option_statement()?);
            }
        } else {
            self.input.expect(b';')?;
        }
        Ok(Method {
            name,
            request,
            response,
            options,
        })
    }

    fn argument(&mut self) -> Result<Argument, SchemaError> {
        self.input.expect(b'(')?;
        let argument = Argument {
            is_stream: self.input.skip_word("stream"),
            type_name: self.input.type_name()?,
        };
        self.input.expect(b')')?;
        Ok(argument)
    }

    /// Skips empty statements, and the brace that ends the block.
    fn has_statement(&mut self) -> Result<bool, SchemaError> {
        while self.input.skip(b';') {}
        if self.input.skip(b'}') {
            return Ok(false);
        }
        if self.input.peek().is_none() {
            return Err(self.input.error("expected `}`"));
        }
        self.input.declarations.take(1)?;
        Ok(true)
    }

    fn name_and_number(&mut self) -> Result<(String, i32), SchemaError> {
        if self.input.is_strict && self.input.peek().is_some_and(|it| it.is_ascii_digit()) {
            return Err(self.input.error("a name cannot start with a digit"));
        }
        let name = self.name()?;
        self.input.expect(b'=')?;
        Ok((name, self.input.integer()?))
    }

    fn block_name(&mut self) -> Result<String, SchemaError> {
        let name = self.name()?;
        self.input.expect(b'{')?;
        Ok(name)
    }

    fn name(&mut self) -> Result<String, SchemaError> {
        Ok(self.input.word("a name")?.to_owned())
    }

    fn keyword(&mut self, word: &str) -> Result<(), SchemaError> {
        match self.input.skip_word(word) {
            true => Ok(()),
            false => Err(self.input.error(&format!("expected `{word}`"))),
        }
    }
}
