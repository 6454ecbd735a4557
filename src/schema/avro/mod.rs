use crate::limits::Steps;
use crate::{Checks, Import, Incompatibility, SchemaError, Sides};

pub(crate) struct Schema(String);

impl Schema {
    pub fn parse(text: &str, _: &[Import<'_>], _: Checks) -> Result<Self, SchemaError> {
        crate::json::Json::parse_with_comments(text).map(|it| Self(it.to_string()))
    }

    pub fn text(&self) -> String {
        self.0.clone()
    }

    pub fn normalized_text(&self) -> String {
        self.0.clone()
    }

    pub fn formatted_text(&self, _: &str) -> Result<Option<String>, SchemaError> {
        Ok(None)
    }

    pub fn incompatibilities(
        &self,
        _: &Self,
        _: Sides,
        _: &mut Steps,
    ) -> Result<Vec<Incompatibility>, SchemaError> {
        Err(SchemaError::Invalid("not implemented".to_owned()))
    }

    pub fn decode(&self, _: &[u8]) -> Result<String, SchemaError> {
        Err(SchemaError::Invalid("not implemented".to_owned()))
    }

    pub fn encode(&self, _: &str) -> Result<Vec<u8>, SchemaError> {
        Err(SchemaError::Invalid("not implemented".to_owned()))
    }
}
