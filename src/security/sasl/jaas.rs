//! The value of `sasl.jaas.config`: `MODULE FLAG NAME=VALUE ...;`. Errors never quote it, since it holds passwords.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use super::Mechanism;
use crate::config::security::{OAUTH_MODULE, PLAIN_MODULE, SecuritySettings};
use crate::security::SecurityError;

pub(super) const KEY: &str = "sasl.jaas.config";

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

pub(super) fn login_module(mechanism: Mechanism) -> &'static str {
    match mechanism {
        Mechanism::Plain => PLAIN_MODULE,
        Mechanism::Scram(_) => "org.apache.kafka.common.security.scram.ScramLoginModule",
        Mechanism::OAuthBearer => OAUTH_MODULE,
    }
}

#[derive(Default)]
pub(super) struct Entry {
    module: String,
    options: BTreeMap<String, String>,
}

impl Entry {
    pub fn load(settings: &SecuritySettings) -> Result<Option<Self>, SecurityError> {
        let entry = settings.get(KEY).map(Self::parse).transpose();
        entry.map_err(|problem| SecurityError(format!("{}: {problem}", settings.name_of(KEY))))
    }

    /// Has no options if the setting is absent or is for another mechanism, as one without a prefix may be.
    pub fn load_for(
        settings: &SecuritySettings,
        mechanism: Mechanism,
    ) -> Result<Self, SecurityError> {
        let entry = Self::load(settings)?.filter(|it| it.module == login_module(mechanism));
        Ok(entry.unwrap_or_default())
    }

    /// `None` if it is absent or empty.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options
            .get(name)
            .map(String::as_str)
            .filter(|it| !it.is_empty())
    }

    /// The options whose names start with `prefix`, without it.
    pub fn options_under(&self, prefix: &str) -> impl Iterator<Item = (&str, &str)> {
        let options = self.options.iter();
        options.filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.as_str())))
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        // Java reads these as letters. They come with text that is copied from a web page.
        let has_unicode_space = text.contains(|it: char| it.is_whitespace() && !it.is_ascii());
        Self::parse_tokens(text).map_err(|problem| match has_unicode_space {
            true => "it is malformed, and has a no-break or other Unicode space; use plain spaces between its parts",
            false => problem,
        })
    }

    fn parse_tokens(text: &str) -> Result<Self, &'static str> {
        let mut tokens = Tokens(text.chars().peekable());
        let Some(Token::Text(module)) = tokens.read()? else {
            return Err("it must start with the name of a login module");
        };
        match tokens.read()? {
            Some(Token::Text(flag)) if FLAGS.iter().any(|it| it.eq_ignore_ascii_case(&flag)) => {}
            _ => {
                return Err(
                    "the login module must be followed by required, requisite, sufficient or optional",
                );
            }
        }
        let mut options = BTreeMap::new();
        loop {
            let name = match tokens.read()? {
                Some(Token::Semicolon) => break,
                None => return Err("it must end with a semicolon"),
                name => name,
            };
            match (name, tokens.read()?, tokens.read()?) {
                (Some(Token::Text(name)), Some(Token::Equals), Some(Token::Text(value))) => {
                    options.insert(name, value);
                }
                _ => return Err("an option has no value; write each as NAME=\"VALUE\""),
            }
        }
        match tokens.read()? {
            None => Ok(Self { module, options }),
            Some(_) => Err("text follows the semicolon; give exactly one login module"),
        }
    }
}

enum Token {
    Text(String),
    Equals,
    Semicolon,
}

/// The tokens of Java's `StreamTokenizer`, except that a word may start with a digit, and that a lone `/` and an
/// unclosed quote are errors: in Java they silently cut a password short.
struct Tokens<'a>(Peekable<Chars<'a>>);

impl Tokens<'_> {
    fn read(&mut self) -> Result<Option<Token>, &'static str> {
        while let Some(first) = self.0.next() {
            let token = match first {
                '\0'..=' ' => continue,
                '/' if self.0.next_if_eq(&'/').is_some() => {
                    self.0.find(|it| matches!(it, '\n' | '\r'));
                    continue;
                }
                '/' if self.0.next_if_eq(&'*').is_some() => {
                    self.skip_block_comment();
                    continue;
                }
                '=' => Token::Equals,
                ';' => Token::Semicolon,
                '"' | '\'' => Token::Text(
                    self.quoted(first)
                        .ok_or("a quote is not closed on its line")?,
                ),
                _ if is_word(&first) => {
                    let mut word = String::from(first);
                    word.extend(std::iter::from_fn(|| self.0.next_if(is_word)));
                    Token::Text(word)
                }
                _ => {
                    return Err("a name or value has a special character; put it in double quotes");
                }
            };
            return Ok(Some(token));
        }
        Ok(None)
    }

    fn skip_block_comment(&mut self) {
        while self.0.any(|it| it == '*') && self.0.next_if_eq(&'/').is_none() {}
    }

    fn quoted(&mut self, quote: char) -> Option<String> {
        let mut text = String::new();
        loop {
            match self.0.next()? {
                '\n' | '\r' => return None,
                '\\' => text.push(self.escaped()?),
                character if character == quote => return Some(text),
                character => text.push(character),
            }
        }
    }

    fn escaped(&mut self) -> Option<char> {
        Some(match self.0.next()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => {
                // An octal escape ends before it would exceed 255.
                let more_digits = if first <= '3' { 2 } else { 1 };
                let rest = std::iter::from_fn(|| self.0.next_if(|it| it.is_digit(8)));
                let digits = std::iter::once(first).chain(rest.take(more_digits));
                char::from(digits.fold(0, |code, digit| code * 8 + (digit as u8 - b'0')))
            }
            other => other,
        })
    }
}

fn is_word(character: &char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '-' | '_' | '$' | '\u{a0}'..)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_escapes_and_comments_are_read_as_in_java() {
        let text = r#"a.B$C /* x; **/ REQUIRED // y="z";
            word=a-b_1.c "user_a@b"='it"s' escapes="\"\\\n\101\477\q" url="http://h/*;" twice=1 twice=2; // end"#;
        let entry = Entry::parse(text).unwrap();
        assert_eq!(entry.module, "a.B$C");
        let expected = [
            ("escapes", "\"\\\nA'7q"),
            ("twice", "2"),
            ("url", "http://h/*;"),
            ("user_a@b", "it\"s"),
            ("word", "a-b_1.c"),
        ];
        assert_eq!(entry.options_under("").collect::<Vec<_>>(), expected);
    }

    #[test]
    fn errors_say_what_is_wrong_without_quoting() {
        let table = [
            ("/* hunter2", "name of a login module"),
            ("M hunter2;", "followed by required"),
            ("M\u{a0}required a=hunter2;", "no-break"),
            ("M required a=hunter2", "end with a semicolon"),
            ("M required hunter2;", "has no value"),
            ("M required a=;", "has no value"),
            ("M required a=\"hunter2;", "not closed"),
            ("M required a=\"hunter2\\", "not closed"),
            ("M required a=hunter2/x\n;", "double quotes"),
            ("M required; hunter2 required;", "exactly one"),
        ];
        for (text, expected) in table {
            let problem = Entry::parse(text).err().unwrap();
            assert!(problem.contains(expected), "{text}: {problem}");
        }
    }
}
