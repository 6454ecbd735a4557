//! Checks defaults as Java does: any branch of a union may match, and a string's content is not checked.

use super::name::Brief;
use super::types::{Field, Kind, Record, Shape, Type, TypeId, Types};
use super::{invalid, located, steps_of, values};
use crate::SchemaError;
use crate::json::Json;
use crate::limits::{COMPARISON_STEPS_MAX, Steps, deeper};

/// Checks the fields of the records among `own`.
pub(super) fn check(types: &Types, own: &[Type]) -> Result<(), SchemaError> {
    let mut checker = Checker {
        types,
        steps: Steps::default(),
    };
    for owner in own {
        let Shape::Record(record) = &owner.shape else {
            continue;
        };
        for field in record.fields.iter().filter(|it| it.default.is_some()) {
            let name = Brief(&field.name);
            let is_valid = checker.has_valid_default(field, 0).map_err(|it| {
                located(it, format_args!("the default of field `{name}` of {owner}"))
            })?;
            if !is_valid {
                let expected = &types[field.type_id];
                return invalid(format_args!(
                    "field `{name}` of {owner}: the default is not a value of its type, {expected}"
                ));
            }
        }
    }
    Ok(())
}

struct Checker<'a> {
    types: &'a Types,
    steps: Steps,
}

impl Checker<'_> {
    fn has_valid_default(&mut self, field: &Field, depth: usize) -> Result<bool, SchemaError> {
        match &field.default {
            Some(Json::String(name)) if Kind::REALS.contains(&self.types[field.type_id].kind) => {
                Ok(values::non_finite(name).is_some())
            }
            Some(value) => self.fits(value, field.type_id, depth),
            None => Ok(false),
        }
    }

    fn fits(&mut self, value: &Json, id: TypeId, depth: usize) -> Result<bool, SchemaError> {
        self.take(1)?;
        let expected = &self.types[id];
        Ok(match (value, &expected.shape, expected.kind) {
            (_, Shape::Union(union), _) => {
                for position in union.candidates(value) {
                    if self.fits(value, union.branches[position], depth)? {
                        return Ok(true);
                    }
                }
                false
            }
            (Json::Array(items), Shape::Items(id), Kind::Array) => {
                self.all_fit(&mut items.iter(), *id, depth)?
            }
            (Json::Object(members), Shape::Items(id), Kind::Map) => {
                self.all_fit(&mut members.iter().map(|it| &it.1), *id, depth)?
            }
            (Json::Object(members), Shape::Record(record), _) => {
                self.fits_record(members, record, deeper(depth)?)?
            }
            (Json::Number(text), _, Kind::Int) => text.parse::<i32>().is_ok(),
            (Json::Number(text), _, Kind::Long) => text.parse::<i64>().is_ok(),
            (Json::Number(_), _, kind) => Kind::REALS.contains(&kind),
            (Json::String(_), _, kind) => Kind::TEXTS.contains(&kind),
            (Json::Bool(_), _, Kind::Boolean) | (Json::Null, _, Kind::Null) => true,
            _ => false,
        })
    }

    fn all_fit(
        &mut self,
        items: &mut dyn Iterator<Item = &Json>,
        id: TypeId,
        depth: usize,
    ) -> Result<bool, SchemaError> {
        for item in items {
            if !self.fits(item, id, deeper(depth)?)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn fits_record(
        &mut self,
        members: &[(String, Json)],
        record: &Record,
        depth: usize,
    ) -> Result<bool, SchemaError> {
        self.take(record.fields.len())?;
        let mut given = vec![None; record.fields.len()];
        for (name, value) in members {
            self.take(steps_of(name))?;
            if let Some(position) = record.positions.get(name) {
                given[*position] = Some(value);
            }
        }
        for (field, value) in record.fields.iter().zip(given) {
            let fits = match value {
                Some(value) => self.fits(value, field.type_id, depth)?,
                None => self.has_valid_default(field, depth)?,
            };
            if !fits {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn take(&mut self, count: usize) -> Result<(), SchemaError> {
        self.steps.take(count).map_err(|_| {
            SchemaError::Limit(format!(
                "checking the defaults takes more than {COMPARISON_STEPS_MAX} steps; simplify them"
            ))
        })
    }
}
