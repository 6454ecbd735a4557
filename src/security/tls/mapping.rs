//! `ssl.principal.mapping.rules` (KIP-371): a list of `DEFAULT` and `RULE:PATTERN/REPLACEMENT/[L|U]`.

use crate::substitution::Substitution;
use ringmain_config::java_regex::TooSlow;

#[derive(Default)]
pub(super) struct MappingRules(Vec<Rule>);

enum Rule {
    Default,
    Replace {
        substitution: Box<Substitution>,
        change_case: fn(&str) -> String,
    },
}

impl MappingRules {
    /// The error completes a sentence about the setting.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (mut rules, mut rest) = (Vec::new(), text);
        loop {
            rest = rest.trim_start_matches(|c: char| c == ',' || c.is_whitespace());
            if rest.is_empty() {
                return Ok(Self(rules));
            }
            let (rule, after) = Rule::parse(rest).map_err(|it| {
                format!("has an invalid rule at position {}: {it}", rules.len() + 1)
            })?;
            rules.push(rule);
            rest = after;
        }
    }

    /// By the first rule that applies.
    pub fn apply(&self, subject: &str) -> Result<Option<String>, TooSlow> {
        for rule in &self.0 {
            match rule {
                Rule::Default => return Ok(Some(subject.to_owned())),
                Rule::Replace {
                    substitution,
                    change_case,
                } if substitution.pattern.matches(subject)? => {
                    let replaced = substitution.replace_all(subject)?;
                    return Ok(Some(change_case(&replaced)));
                }
                Rule::Replace { .. } => {}
            }
        }
        Ok(None)
    }
}

impl Rule {
    /// The first rule, and the text after it.
    fn parse(text: &str) -> Result<(Self, &str), String> {
        let malformed = "expected DEFAULT or RULE:PATTERN/REPLACEMENT/ with an optional L or U";
        let Some(rule) = text.strip_prefix("RULE:") else {
            let (word, rest) = text.split_once(',').unwrap_or((text, ""));
            return match word.trim_end() {
                "DEFAULT" => Ok((Self::Default, rest)),
                _ => Err(malformed.to_owned()),
            };
        };
        let (pattern, rule) = split_at_slash(rule).ok_or(malformed)?;
        let (replacement, rule) = split_at_slash(rule).ok_or(malformed)?;
        // Kafka ignores whatever else precedes the comma.
        let (flags, rest) = rule.split_once(',').unwrap_or((rule, ""));
        let rule = Self::Replace {
            substitution: Box::new(Substitution::new(pattern, replacement)?),
            change_case: match flags.chars().next() {
                Some('L') => str::to_lowercase,
                Some('U') => str::to_uppercase,
                _ => str::to_owned,
            },
        };
        Ok((rule, rest))
    }
}

/// At the first slash that is not escaped.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut characters = text.char_indices();
    loop {
        match characters.next()? {
            (_, '\\') => drop(characters.next()),
            (position, '/') => return Some((&text[..position], &text[position + 1..])),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_map_subjects_as_in_kafka() {
        let several =
            "RULE:^CN=(.*?),OU=Users.*$/$1/L, RULE:^CN=(.*?),OU=(.*?),O=.*$/$1@$2/U,\n DEFAULT";
        for (rules, subject, expected) in [
            (several, "CN=Duke,OU=Users,O=Org", Some("duke")),
            (several, "CN=Duke,OU=Ops,O=Org", Some("DUKE@OPS")),
            (several, "OU=Ops", Some("OU=Ops")),
            ("RULE:CN=(a)/$1/", "CN=a,O=b", None),
            ("", "CN=a", None),
            (
                r"RULE:^CN=(.*)\/(.*)$/$2\/$1/,,DEFAULT",
                "CN=a/b",
                Some("b/a"),
            ),
            (r"RULE:^CN=\\\<(?<n>.*)$/${n}\$/", r"CN=\<é", Some("é$")),
            ("RULE:^CN=(.*)$/$12$2/", "CN=a", Some("a2$2")),
            ("RULE:(.*)/x$1/", "CN=a", Some("xCN=ax")),
            (r"RULE:^CN=([\w-.]+)$/$1/", "CN=a-b.c", Some("a-b.c")),
            (r"RULE:^CN=(.*)\Q.a+b\E$/$1/", "CN=x.a+b", Some("x")),
            (r"RULE:^CN=(?!admin)(\p{Alpha}++)$/$1/", "CN=admin", None),
        ] {
            let mapped = MappingRules::parse(rules).unwrap().apply(subject).unwrap();
            assert_eq!(mapped.as_deref(), expected, "{rules}");
        }
    }

    #[test]
    fn a_rule_that_takes_too_long_does_not_give_way_to_the_next() {
        let rules = MappingRules::parse(r"RULE:(a|aa)+\1(?=b)./x/,DEFAULT").unwrap();
        assert_eq!(rules.apply(&"a".repeat(64)), Err(TooSlow));
    }

    #[test]
    fn malformed_rules_are_refused() {
        for rules in [
            "default",
            "DEFAULT x",
            "RULE:a/b",
            "RULE:(/b/",
            r"RULE:\X/b/",
            "RULE:a/$/",
            "RULE:a/${x}/",
        ] {
            assert!(MappingRules::parse(rules).is_err(), "{rules}");
        }
    }
}
