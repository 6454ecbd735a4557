//! JAAS syntax: an entry is `MODULE FLAG NAME=VALUE ...;`, and a file has sections `NAME { ENTRY ... };`. Errors never quote
//! the text, since it holds passwords.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::iter::Peekable;
use std::path::Path;
use std::str::Chars;

pub const KEY: &str = "sasl.jaas.config";

/// A broker's section of a file. It may have a listener's name as a prefix.
pub(super) const SECTION: &str = "KafkaServer";

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

pub struct LoginEntry {
    pub module: String,
    pub options: BTreeMap<String, String>,
}

impl LoginEntry {
    /// Taken literally, a reference to a system property would be a password that anyone can guess.
    pub(super) fn check_literal(&self) -> Result<(), &'static str> {
        let is_reference = |it: &String| it.split_once("${").is_some_and(|it| it.1.contains('}'));
        match self.options.values().any(is_reference) {
            true => Err(
                "a value refers to a system property, which only a JVM has; write the value itself",
            ),
            false => Ok(()),
        }
    }
}

type Sections = BTreeMap<String, Vec<LoginEntry>>;

/// The value of [`KEY`].
pub fn parse_entry(text: &str) -> Result<LoginEntry, &'static str> {
    let mut tokens = Tokens(text.chars().peekable());
    let mut parse = || {
        let Some(Token::Text(module)) = tokens.read()? else {
            return Err("it must start with the name of a login module");
        };
        let entry = read_entry(module, &mut tokens)?;
        match tokens.read()? {
            None => Ok(entry),
            Some(_) => Err("text follows the semicolon; give exactly one login module"),
        }
    };
    parse().map_err(|problem| likely_cause(text, problem))
}

/// The JAAS file among a JVM's options.
pub(super) fn named_file(kafka_options: &OsStr) -> Option<&Path> {
    crate::environment::java_file_property(kafka_options, "java.security.auth.login.config")
}

pub(super) fn parse_file(text: &str) -> Result<Sections, String> {
    let mut tokens = Tokens(text.chars().peekable());
    read_sections(&mut tokens).map_err(|problem| {
        let unread_bytes: usize = tokens.0.map(char::len_utf8).sum();
        let line = text[..text.len() - unread_bytes].lines().count();
        format!("line {line}: {}", likely_cause(text, problem))
    })
}

fn likely_cause(text: &str, problem: &'static str) -> &'static str {
    // Java reads these as letters. They come with text that is copied from a web page.
    match text.contains(|it: char| it.is_whitespace() && !it.is_ascii()) {
        true => {
            "it is malformed, and has a no-break or other Unicode space; use plain spaces between its parts"
        }
        false => problem,
    }
}

fn read_sections(tokens: &mut Tokens<'_>) -> Result<Sections, &'static str> {
    let mut sections = Sections::new();
    while let Some(first) = tokens.read()? {
        let (Token::Text(name), Some(Token::Open)) = (first, tokens.read()?) else {
            return Err("a section must start with its name and `{`, as in `KafkaServer {`");
        };
        let mut entries = Vec::new();
        loop {
            let entry = match tokens.read()? {
                Some(Token::Text(module)) => read_entry(module, tokens)?,
                Some(Token::Close) if matches!(tokens.read()?, Some(Token::Semicolon)) => break,
                _ => return Err("a section must end with `};`"),
            };
            if name.ends_with(SECTION) {
                entry.check_literal()?;
            }
            entries.push(entry);
        }
        if sections.insert(name, entries).is_some() {
            return Err("two sections have the same name; merge them");
        }
    }
    Ok(sections)
}

/// Reads what follows the module's name, with the semicolon.
fn read_entry(module: String, tokens: &mut Tokens<'_>) -> Result<LoginEntry, &'static str> {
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
            Some(Token::Open | Token::Close) => {
                return Err(
                    "an entry must end with a semicolon, and a value with a brace needs double quotes",
                );
            }
            name => name,
        };
        match (name, tokens.read()?, tokens.read()?) {
            (Some(Token::Text(name)), Some(Token::Equals), Some(Token::Text(value))) => {
                options.insert(name, value);
            }
            _ => return Err("an option has no value; write each as NAME=\"VALUE\""),
        }
    }
    Ok(LoginEntry { module, options })
}

enum Token {
    Text(String),
    Equals,
    Semicolon,
    Open,
    Close,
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
                '{' => Token::Open,
                '}' => Token::Close,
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
