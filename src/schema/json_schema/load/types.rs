//! The keywords of strings, numbers, objects and arrays.

use super::Loader;
use crate::SchemaError;
use crate::decimal::Decimal;
use crate::json::Json;
use crate::json_schema::graph::{Array, Bound, Bounds, Kind, Number, Object, Rest, Text};
use crate::json_schema::pattern;
use crate::json_schema::references::{Draft, Location};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Type {
    Null,
    Boolean,
    String,
    Integer,
    Number,
    Object,
    Array,
}

impl Type {
    pub(crate) const WITH_KEYWORDS: [Self; 4] =
        [Self::String, Self::Number, Self::Object, Self::Array];

    pub fn of_name(name: &str) -> Option<Self> {
        Some(match name {
            "null" => Self::Null,
            "boolean" => Self::Boolean,
            "string" => Self::String,
            "integer" => Self::Integer,
            "number" => Self::Number,
            "object" => Self::Object,
            "array" => Self::Array,
            _ => return None,
        })
    }

    /// Whether a schema constrains this type, even without stating it.
    pub(crate) fn has_keywords(self, location: Location<'_>) -> bool {
        let members = location.json.as_object().unwrap_or_default();
        (members.iter()).any(|it| Self::of_keyword(&it.0, location.draft) == Some(self))
    }

    fn of_keyword(keyword: &str, draft: Draft) -> Option<Self> {
        Some(match keyword {
            "maxLength" | "minLength" | "pattern" => Self::String,
            "format" if !draft.is_modern() => Self::String,
            "maximum" | "minimum" | "exclusiveMaximum" | "exclusiveMinimum" | "multipleOf" => {
                Self::Number
            }
            "properties" | "required" | "patternProperties" | "additionalProperties" => {
                Self::Object
            }
            "maxProperties" | "minProperties" => Self::Object,
            "propertyNames" if draft >= Draft::V6 => Self::Object,
            "dependencies" if !draft.is_modern() => Self::Object,
            "dependentRequired" | "dependentSchemas" if draft.is_modern() => Self::Object,
            "unevaluatedProperties" if draft.is_modern() => Self::Object,
            "items" | "maxItems" | "minItems" | "uniqueItems" => Self::Array,
            "contains" if draft >= Draft::V6 => Self::Array,
            "additionalItems" if !draft.is_modern() => Self::Array,
            "prefixItems" | "unevaluatedItems" if draft.is_modern() => Self::Array,
            _ => return None,
        })
    }
}

/// A keyword of some type, if the schema's draft has it.
fn known<'a>(location: Location<'a>, keyword: &str) -> Option<Location<'a>> {
    (location.get(keyword)).filter(|_| Type::of_keyword(keyword, location.draft).is_some())
}

impl<'a> Loader<'a> {
    pub(super) fn of_type(
        &mut self,
        it: Type,
        location: Location<'a>,
    ) -> Result<Kind, SchemaError> {
        match it {
            Type::Null => Ok(Kind::Null),
            Type::Boolean => Ok(Kind::Boolean),
            Type::String => self.text(location),
            Type::Integer | Type::Number => self.number(location, it == Type::Integer),
            Type::Object => self.object(location),
            Type::Array => self.array(location),
        }
    }

    fn text(&self, location: Location<'a>) -> Result<Kind, SchemaError> {
        let pattern = self.string(location.get("pattern"))?;
        if let Some((location, pattern)) = location.get("pattern").zip(pattern) {
            self.check_pattern(location, pattern)?;
        }
        Ok(Kind::String(Box::new(Text {
            bounds: self.counts(location, [Bound::MaxLength, Bound::MinLength])?,
            pattern: pattern.map(str::to_owned),
        })))
    }

    fn number(&self, location: Location<'a>, is_integer: bool) -> Result<Kind, SchemaError> {
        let (mut bounds, mut exclusive) = (Vec::new(), Vec::new());
        for (bound, exclusive_bound) in [
            (Bound::Maximum, Bound::ExclusiveMaximum),
            (Bound::Minimum, Bound::ExclusiveMinimum),
        ] {
            bounds.extend((self.decimal(location.get(bound.keyword()))?).map(|it| (bound, it)));
            let value = location.get(exclusive_bound.keyword());
            if location.draft > Draft::V4 {
                bounds.extend(self.decimal(value)?.map(|it| (exclusive_bound, it)));
            } else if self.flag(value)? {
                exclusive.push(bound);
            }
        }
        let divisor = location.get("multipleOf");
        let multiple_of = self.decimal(divisor)?;
        if let Some((divisor, value)) = divisor.zip(multiple_of.as_ref())
            && value.is_zero()
            && !location.draft.is_modern()
        {
            self.refuse(divisor, "must not be 0")?;
        }
        Ok(Kind::Number(Box::new(Number {
            is_integer,
            bounds,
            exclusive,
            multiple_of,
        })))
    }

    fn object(&mut self, location: Location<'a>) -> Result<Kind, SchemaError> {
        for (pattern, location) in self.members(location.get("patternProperties"))? {
            self.check_pattern(location, pattern)?;
        }
        let unevaluated = known(location, "unevaluatedProperties");
        let mut object = Box::new(Object {
            bounds: self.counts(location, [Bound::MaxProperties, Bound::MinProperties])?,
            properties: self.named_schemas(location.get("properties"))?,
            required: self.names(location.get("required"))?,
            patterns: self.named_schemas(location.get("patternProperties"))?,
            rest: self.rest(location.get("additionalProperties"), unevaluated)?,
            names: self.optional(known(location, "propertyNames"))?,
            dependent_names: Vec::new(),
            dependent_schemas: self.named_schemas(known(location, "dependentSchemas"))?,
        });
        self.dependencies(location, &mut object)?;
        Ok(Kind::Object(object))
    }

    fn dependencies(
        &mut self,
        location: Location<'a>,
        object: &mut Object,
    ) -> Result<(), SchemaError> {
        let map = known(location, "dependencies").or(known(location, "dependentRequired"));
        for (name, value) in self.members(map)? {
            let name = name.to_owned();
            if location.draft.is_modern() || value.json.as_array().is_some() {
                object
                    .dependent_names
                    .push((name, self.names(Some(value))?));
            } else {
                object.dependent_schemas.push((name, self.schema(value)?));
            }
        }
        Ok(())
    }

    fn array(&mut self, location: Location<'a>) -> Result<Kind, SchemaError> {
        let (items, prefix) = (location.get("items"), known(location, "prefixItems"));
        let is_list = items.is_some_and(|it| it.json.as_array().is_some());
        let is_boolean = items.is_some_and(|it| matches!(it.json, Json::Bool(_)));
        let (items, tuple, additional) = if is_list && location.draft < Draft::V2020 {
            (None, items, location.get("additionalItems"))
        } else if prefix.is_some() || (is_boolean && location.draft.is_modern()) {
            (None, prefix, items)
        } else {
            (items, None, known(location, "additionalItems"))
        };
        let mut bounds = self.counts(location, [Bound::MaxItems, Bound::MinItems])?;
        let contains = self.optional(known(location, "contains"))?;
        if contains.is_some() && location.draft.is_modern() {
            bounds.extend(self.counts(location, [Bound::MaxContains, Bound::MinContains])?);
            if bounds.iter().all(|it| it.0 != Bound::MinContains) {
                bounds.push((Bound::MinContains, Decimal::new("1")));
            }
        }
        Ok(Kind::Array(Box::new(Array {
            bounds,
            items: self.optional(items)?,
            tuple: self.schemas(tuple)?.unwrap_or_default(),
            rest: self.rest(additional, known(location, "unevaluatedItems"))?,
            is_rest_applied: is_list || location.draft.is_modern(),
            contains,
            is_unique: self.flag(location.get("uniqueItems"))?,
        })))
    }

    fn rest(
        &mut self,
        additional: Option<Location<'a>>,
        unevaluated: Option<Location<'a>>,
    ) -> Result<Rest, SchemaError> {
        let is_stated_open = additional.is_some_and(|it| *it.json == Json::Bool(true));
        Ok(Rest {
            additional: self.optional(additional.filter(|_| !is_stated_open))?,
            is_stated_open,
            unevaluated: self.optional(unevaluated)?,
        })
    }

    /// Sorted.
    fn names(&self, location: Option<Location<'a>>) -> Result<Vec<String>, SchemaError> {
        let mut names = Vec::new();
        let list = self.read(
            location,
            Json::as_array,
            "must be an array of property names",
        )?;
        for name in list.unwrap_or_default() {
            names.extend((self.string(location.map(|it| it.at(name)))?).map(str::to_owned));
        }
        names.sort_unstable();
        Ok(names)
    }

    fn counts(&self, location: Location<'a>, bounds: [Bound; 2]) -> Result<Bounds, SchemaError> {
        let mut counts = Vec::new();
        for bound in bounds {
            let value = location.get(bound.keyword());
            if let Some((value, count)) = value.zip(self.decimal(value)?) {
                if !count.is_integer() && !location.draft.is_modern() {
                    self.refuse(value, "must be an integer")?;
                }
                counts.push((bound, count));
            }
        }
        Ok(counts)
    }

    fn decimal(&self, location: Option<Location<'a>>) -> Result<Option<Decimal>, SchemaError> {
        let convert = |json: &Json| match json {
            Json::Number(text) => Some(Decimal::new(text)),
            _ => None,
        };
        self.read(location, convert, "must be a number")
    }

    fn check_pattern(&self, location: Location<'a>, pattern: &str) -> Result<(), SchemaError> {
        match pattern::flaw(pattern) {
            Some(flaw) => self.refuse(location, &format!("is not a regular expression: {flaw}")),
            None => Ok(()),
        }
    }
}
