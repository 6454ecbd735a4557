//! `ssl.principal.mapping.rules` (KIP-371): a list of `DEFAULT` and `RULE:PATTERN/REPLACEMENT/[L|U]`.

use regex_lite::Regex;

pub(super) struct MappingRules(Vec<Rule>);

enum Rule {
    Default,
    Replace {
        /// The pattern, anchored at both ends: it decides whether the rule applies.
        whole: Regex,
        pattern: Regex,
        replacement: Vec<Part>,
        change_case: fn(&str) -> String,
    },
}

enum Part {
    Literal(char),
    Group(usize),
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
    pub fn apply(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace {
                whole,
                pattern,
                replacement,
                change_case,
            } => whole
                .is_match(subject)
                .then(|| change_case(&replace_all(pattern, subject, replacement))),
        })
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
        let source = without_word_boundaries(pattern);
        let compile = |source: &str| {
            Regex::new(source).map_err(|error| format!("its pattern is not supported: {error}"))
        };
        let pattern = compile(&source)?;
        let rule = Self::Replace {
            whole: compile(&format!(r"\A(?:{source})\z"))?,
            replacement: parts(replacement, &pattern)
                .ok_or("its replacement has a `$` that names no group")?,
            pattern,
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

/// `\<` and `\>` are literal in Java, but word boundaries here.
fn without_word_boundaries(pattern: &str) -> String {
    let pieces = pattern
        .split(r"\\")
        .map(|it| it.replace(r"\<", "<").replace(r"\>", ">"));
    pieces.collect::<Vec<_>>().join(r"\\")
}

/// Java's syntax. As in Kafka, a number that is no group stays literal.
fn parts(replacement: &str, pattern: &Regex) -> Option<Vec<Part>> {
    let (mut parts, mut characters) = (Vec::new(), replacement.chars().peekable());
    let digit = |character: Option<&char>| Some(character?.to_digit(10)? as usize);
    while let Some(character) = characters.next() {
        parts.push(match character {
            '\\' => Part::Literal(characters.next()?),
            '$' if characters.next_if_eq(&'{').is_some() => {
                let name: String = characters.by_ref().take_while(|it| *it != '}').collect();
                Part::Group(pattern.capture_names().position(|it| it == Some(&name))?)
            }
            '$' if digit(characters.peek())? >= pattern.captures_len() => Part::Literal('$'),
            '$' => {
                let mut group = 0;
                while let Some(longer) = digit(characters.peek())
                    .map(|it| group * 10 + it)
                    .filter(|it| *it < pattern.captures_len())
                {
                    group = longer;
                    characters.next();
                }
                Part::Group(group)
            }
            _ => Part::Literal(character),
        });
    }
    Some(parts)
}

/// Java's `replaceAll`, which unlike the library's also replaces an empty match right after another match.
fn replace_all(pattern: &Regex, text: &str, replacement: &[Part]) -> String {
    let (mut replaced, mut copied, mut from) = (String::new(), 0, 0);
    while let Some(groups) = pattern.captures_at(text, from)
        && let Some(found) = groups.get(0)
    {
        replaced += &text[copied..found.start()];
        for part in replacement {
            match part {
                Part::Literal(character) => replaced.push(*character),
                Part::Group(index) => replaced += groups.get(*index).map_or("", |it| it.as_str()),
            }
        }
        copied = found.end();
        from = match text[copied..].chars().next() {
            _ if !found.is_empty() => copied,
            Some(next) => copied + next.len_utf8(),
            None => break,
        };
    }
    replaced + &text[copied..]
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
        ] {
            let mapped = MappingRules::parse(rules).unwrap().apply(subject);
            assert_eq!(mapped.as_deref(), expected, "{rules}");
        }
    }

    #[test]
    fn malformed_rules_are_refused() {
        for rules in [
            "default",
            "DEFAULT x",
            "RULE:a/b",
            "RULE:(/b/",
            "RULE:(?=a)/b/",
            "RULE:a/$/",
            "RULE:a/${x}/",
        ] {
            assert!(MappingRules::parse(rules).is_err(), "{rules}");
        }
    }
}
