//! A pattern and its replacement in Java's syntax, for the rules that map certificates and Kerberos principals to users.

use ringmain_config::java_regex::{JavaRegex, TooSlow};

pub(crate) struct Substitution {
    pub pattern: JavaRegex,
    replacement: Vec<Part>,
}

enum Part {
    Literal(char),
    Group(usize),
}

impl Substitution {
    /// The error is about a rule.
    pub fn new(pattern: &str, replacement: &str) -> Result<Self, String> {
        let pattern = JavaRegex::new(pattern).map_err(|it| format!("its pattern {it}"))?;
        Ok(Self {
            replacement: parts(replacement, &pattern)
                .ok_or("its replacement has a `$` that names no group")?,
            pattern,
        })
    }

    pub fn replace_first(&self, text: &str) -> Result<String, TooSlow> {
        self.replace(text, false)
    }

    /// Java's `replaceAll`, which unlike the library's also replaces an empty match right after another match.
    pub fn replace_all(&self, text: &str) -> Result<String, TooSlow> {
        self.replace(text, true)
    }

    fn replace(&self, text: &str, repeats: bool) -> Result<String, TooSlow> {
        let (mut replaced, mut copied, mut from) = (String::new(), 0, 0);
        while let Some(groups) = self.pattern.find(text, from)?
            && let Some(found) = groups[0].clone()
        {
            replaced += &text[copied..found.start];
            for part in &self.replacement {
                match part {
                    Part::Literal(character) => replaced.push(*character),
                    Part::Group(index) => {
                        replaced += groups[*index].clone().map_or("", |it| &text[it])
                    }
                }
            }
            copied = found.end;
            from = match text[copied..].chars().next() {
                _ if !repeats => break,
                _ if !found.is_empty() => copied,
                Some(next) => copied + next.len_utf8(),
                None => break,
            };
        }
        Ok(replaced + &text[copied..])
    }
}

/// Java's syntax. As in Kafka, a number that is no group stays literal.
fn parts(replacement: &str, pattern: &JavaRegex) -> Option<Vec<Part>> {
    let (mut parts, mut characters) = (Vec::new(), replacement.chars().peekable());
    let digit = |character: Option<&char>| Some(character?.to_digit(10)? as usize);
    while let Some(character) = characters.next() {
        parts.push(match character {
            '\\' => Part::Literal(characters.next()?),
            '$' if characters.next_if_eq(&'{').is_some() => {
                let name: String = characters.by_ref().take_while(|it| *it != '}').collect();
                Part::Group(pattern.group_named(&name)?)
            }
            '$' if digit(characters.peek())? > pattern.group_count() => Part::Literal('$'),
            '$' => {
                let mut group = 0;
                while let Some(longer) = digit(characters.peek())
                    .map(|it| group * 10 + it)
                    .filter(|it| *it <= pattern.group_count())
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
