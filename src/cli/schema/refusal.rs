//! Why a schema is incompatible, from the registry's list of `{errorType:'…', description:'…'}`.

use serde::Serialize;

use ringmain_base::text::printable;

const QUOTES: [char; 2] = ['\'', '"'];

#[derive(Debug, Default, Serialize)]
pub(super) struct Refusal {
    /// The version that the schema conflicts with, and the level; null if the registry does not say.
    pub version: Option<i32>,
    pub compatibility: Option<String>,
    pub problems: Vec<Problem>,
}

#[derive(Debug, Serialize)]
pub(super) struct Problem {
    /// Null for a message in an unrecognized format.
    rule: Option<String>,
    description: String,
}

impl Refusal {
    /// Messages in an unrecognized format are kept verbatim.
    pub fn parse(messages: &[String]) -> Self {
        let text = messages.join(", ");
        let after = |name: &str| text.rsplit_once(name).map(|it| it.1);
        // The old schema's text follows the reasons, and may contain anything.
        let reasons = text.split("{oldSchema").next().unwrap_or_default();
        let entries = reasons.split("{errorType:").skip(1);
        let mut problems: Vec<Problem> = entries.filter_map(Problem::parse).collect();
        if problems.is_empty() {
            problems.extend(messages.iter().map(|it| Problem {
                rule: None,
                description: it.clone(),
            }));
        }
        Self {
            version: after("{oldSchemaVersion: ").and_then(|it| it.split('}').next()?.parse().ok()),
            compatibility: after("compatibility: '")
                .and_then(|it| Some(it.split_once('\'')?.0.into())),
            problems,
        }
    }

    pub fn lines(&self) -> Vec<String> {
        let line = |it: &Problem| match &it.rule {
            Some(rule) => printable(&format!("{} [{rule}]", it.description)),
            None => printable(&it.description),
        };
        self.problems.iter().map(line).collect()
    }

    pub fn summary(&self, subject: &str) -> String {
        let version = self.version.map(|it| format!("version {it} of "));
        let level = self
            .compatibility
            .as_ref()
            .map(|it| format!(" at level {it}"));
        format!(
            "the schema is incompatible with {}`{subject}`{}; change it, or the level with `ringmain schema config {subject} --compatibility LEVEL`",
            version.unwrap_or_default(),
            level.unwrap_or_default(),
        )
    }
}

impl Problem {
    /// Confluent opens some texts with one kind of quote and closes them with the other.
    fn parse(entry: &str) -> Option<Self> {
        let (rule, rest) = entry.split_once(", description:")?;
        let rest = &rest[..rest.rfind('}')?];
        let description = rest.split(", additionalInfo:").next()?;
        let description = description.strip_prefix(QUOTES)?.strip_suffix(QUOTES)?;
        Some(Self {
            rule: Some(rule.trim_matches(QUOTES).to_owned()),
            description: description.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_of_a_reason_becomes_a_line() {
        let message = r#"Incompatible, details: [{errorType:'A', description:'No 'x'', additionalInfo:'x'}, {errorType:"B", description:"At '#/y''}, {oldSchemaVersion: 2}, {oldSchema: '{errorType:'C', description:'z'}'}, {validateFields: 'false', compatibility: 'FULL'}]"#;
        let refusal = Refusal::parse(&[message.to_owned()]);
        assert_eq!(refusal.lines(), ["No 'x' [A]", "At '#/y' [B]"]);
        assert!(
            refusal
                .summary("s")
                .contains("version 2 of `s` at level FULL")
        );
        assert_eq!(Refusal::parse(&["a\nb".to_owned()]).lines(), ["a\\nb"]);
    }
}
