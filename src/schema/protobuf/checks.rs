//! What a new schema must satisfy beyond the grammar.
//!
//! As in Confluent, options need no declaration, enums may share constants, and an import needs no reference unless
//! one of its types is used.

use std::collections::{HashMap, HashSet};

use super::ast::{Enum, Extend, FIELD_NUMBER_MAX, Field, File, Members, Message, Scalar};
use super::budget::Budget;
use super::types::{Id, Kind, Types};
use crate::SchemaError;

pub(super) fn check(file: &File, types: &Types) -> Result<(), SchemaError> {
    let mut checker = Checker {
        file,
        types,
        lookups: Budget::lookups(),
    };
    let package = types.own_file().package;
    checker.types(package, &file.messages, &file.enums)?;
    checker.extends(package, &file.extends)?;
    let mut names = HashSet::new();
    for service in &file.services {
        if !names.insert(&service.name) {
            return Err(checker.invalid(package, &service.name, "is declared twice"));
        }
        for method in &service.methods {
            let name = format!("{}.{}", service.name, method.name);
            checker.named(package, &name, &method.request.type_name)?;
            checker.named(package, &name, &method.response.type_name)?;
        }
    }
    Ok(())
}

struct Checker<'a> {
    file: &'a File,
    types: &'a Types,
    lookups: Budget,
}

impl Checker<'_> {
    fn types(
        &mut self,
        scope: Id,
        messages: &[Message],
        enums: &[Enum],
    ) -> Result<(), SchemaError> {
        let mut seen = HashSet::new();
        let mut names = (messages.iter().map(|it| &it.name)).chain(enums.iter().map(|it| &it.name));
        if let Some(name) = names.find(|it| !seen.insert(*it)) {
            return Err(self.invalid(scope, name, "is declared twice"));
        }
        for message in messages {
            let id = self.types.inside(scope, &message.name);
            self.fields(id, message)?;
            self.extends(id, &message.extends)?;
            self.types(id, &message.messages, &message.enums)?;
        }
        Ok(())
    }

    fn fields(&mut self, id: Id, message: &Message) -> Result<(), SchemaError> {
        let (mut names, mut numbers) = (HashSet::new(), HashMap::new());
        for (field, _) in message.fields() {
            self.field(id, field)?;
            if !names.insert(&field.name) {
                return Err(self.invalid(id, &field.name, "is declared twice"));
            }
            if let Some(other) = numbers.insert(field.number, &field.name) {
                let problem = format!("has the number {}, which `{other}` has too", field.number);
                return Err(self.invalid(id, &field.name, &problem));
            }
        }
        self.groups(id, &message.members)?;
        (message.oneofs.iter()).try_for_each(|it| self.groups(id, &it.members))
    }

    fn groups(&mut self, scope: Id, members: &Members) -> Result<(), SchemaError> {
        let mut fields = members.groups.iter().flat_map(|it| &it.fields);
        fields.try_for_each(|it| self.field(scope, it))
    }

    fn extends(&mut self, scope: Id, extends: &[Extend]) -> Result<(), SchemaError> {
        for extend in extends {
            if let Some(first) = extend.fields.first() {
                self.named(scope, &first.name, &extend.extendee)?;
            }
            (extend.fields.iter()).try_for_each(|it| self.field(scope, it))?;
        }
        Ok(())
    }

    fn field(&mut self, scope: Id, field: &Field) -> Result<(), SchemaError> {
        if !(1..=FIELD_NUMBER_MAX).contains(&field.number) {
            let problem = format!("must have a number from 1 to {FIELD_NUMBER_MAX}");
            return Err(self.invalid(scope, &field.name, &problem));
        }
        self.known(scope, &field.name, &field.type_name)
    }

    fn named(&mut self, scope: Id, user: &str, type_name: &str) -> Result<(), SchemaError> {
        match Scalar::of_name(type_name) {
            Some(_) => {
                Err(self.invalid(scope, user, &format!("needs a message, not `{type_name}`")))
            }
            None => self.known(scope, user, type_name),
        }
    }

    fn known(&mut self, scope: Id, user: &str, type_name: &str) -> Result<(), SchemaError> {
        if self.types.resolve(scope, type_name, &mut self.lookups)? != Kind::Unknown {
            return Ok(());
        }
        let mut problem = format!("uses the unknown type `{type_name}`");
        let paths = self.types.paths();
        let mut imports = self.file.imports.iter().chain(&self.file.public_imports);
        if let Some(path) = imports.find(|it| !paths.contains(it.as_str())) {
            problem += &format!("; add a reference for the import \"{path}\"");
        }
        Err(self.invalid(scope, user, &problem))
    }

    fn invalid(&self, scope: Id, name: &str, problem: &str) -> SchemaError {
        let scope = self.types.full_name(scope);
        let dot = if scope.is_empty() { "" } else { "." };
        SchemaError::Invalid(format!("`{scope}{dot}{name}` {problem}"))
    }
}
