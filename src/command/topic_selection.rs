//! Selects topics by name, or with `--regex` by pattern, in the syntax of `link create --topic`.

use std::sync::{Arc, Mutex};

use clap::Args;

use super::Failure;
use super::options::{distinct, split_patterns};
use ringmain_base::text::shortened;
use ringmain_client::{ClientError, Cluster, TopicInfo};
use ringmain_protocol::pattern::{Pattern, Subject};

/// The characters that only a pattern can contain.
const OPERATORS: &str = r"*+?|^$\()[]{}";

#[derive(Debug, Args)]
pub struct PatternArgs {
    /// Treat TOPIC as a regular expression that matches whole names, such as 'orders.*'
    #[arg(long, short)]
    pub regex: bool,
    /// Include internal topics, such as __consumer_offsets, without naming them
    #[arg(long)]
    pub internal: bool,
}

impl PatternArgs {
    /// Each of `values` may be a comma-separated list. An empty slice selects all topics.
    pub fn selection(&self, values: &[String]) -> Result<TopicSelection, Failure> {
        let texts = split_patterns(values);
        if self.regex || texts.is_empty() {
            let patterns = texts.iter().map(|it| compile(it));
            return Ok(TopicSelection::Patterns(TopicPatterns {
                patterns: patterns.collect::<Result<_, _>>()?,
                texts,
                includes_internal: self.internal,
            }));
        }
        names(&texts)
    }

    /// Without `--regex`, `value` is one name, whatever it contains.
    pub fn name_or_patterns(&self, value: &str) -> Result<TopicSelection, Failure> {
        let values = [value.to_owned()];
        match self.regex {
            true => self.selection(&values),
            false => names(&values),
        }
    }
}

fn names(texts: &[String]) -> Result<TopicSelection, Failure> {
    match texts.iter().find(|it| looks_like_pattern(it)) {
        Some(text) => Err(Failure::run(format!(
            "there is no topic `{text}`; for a pattern, use --regex '{}'",
            from_wildcards(text).as_ref().unwrap_or(text)
        ))),
        None => Ok(TopicSelection::Names(
            distinct(texts).into_iter().map(str::to_owned).collect(),
        )),
    }
}

pub enum TopicSelection {
    Names(Vec<String>),
    Patterns(TopicPatterns),
}

impl TopicSelection {
    /// Fails if a name does not exist, or no topic matches.
    pub fn require(&self, cluster: &mut Cluster) -> Result<Vec<TopicInfo>, Failure> {
        match self {
            Self::Names(names) => names.iter().map(|it| Ok(cluster.topic(it)?)).collect(),
            Self::Patterns(patterns) => match patterns.find(cluster)? {
                topics if topics.is_empty() => Err(Failure::run(patterns.no_match(cluster))),
                topics => Ok(topics),
            },
        }
    }
}

#[derive(Clone)]
pub struct TopicPatterns {
    texts: Vec<String>,
    patterns: Vec<Compiled>,
    includes_internal: bool,
}

/// Shared with the thread that looks for new topics. Matching needs exclusive access.
type Compiled = Arc<Mutex<Pattern>>;

impl TopicPatterns {
    /// The topics that match, in the order of their names.
    pub fn find(&self, cluster: &mut Cluster) -> Result<Vec<TopicInfo>, ClientError> {
        let mut topics = cluster.info()?.topics;
        topics.retain(|it| (self.includes_internal || !it.is_internal) && self.matches(&it.name));
        Ok(topics)
    }

    fn matches(&self, name: &str) -> bool {
        let matches = |it: &Compiled| it.lock().is_ok_and(|mut it| it.is_match(name) == Ok(true));
        self.patterns.is_empty() || self.patterns.iter().any(matches)
    }

    /// Returns the message to show when [`Self::find`] finds nothing.
    pub fn no_match(&self, cluster: &mut Cluster) -> String {
        let topics = cluster.info().map(|it| it.topics).unwrap_or_default();
        let has_internal = (topics.iter()).any(|it| it.is_internal && self.matches(&it.name));
        if self.texts.is_empty() {
            let but = match has_internal {
                true => " but internal ones (--internal shows them)",
                false => "",
            };
            return format!(
                "there are no topics{but}; create one with `ringmain topic create NAME`"
            );
        }
        let advice = match self.texts.iter().find_map(|it| from_wildcards(it)) {
            _ if has_internal => "add --internal for internal topics".to_owned(),
            Some(pattern) => format!("did you mean '{pattern}'?"),
            None => "a pattern must match the whole name, as `ringmain topic list` shows it".into(),
        };
        format!("no topic matches `{}`; {advice}", self.texts.join("`, `"))
    }
}

fn compile(text: &str) -> Result<Compiled, Failure> {
    match Pattern::compile(text, Subject::TopicName) {
        Ok(pattern) => Ok(Compiled::new(pattern.into())),
        Err(error) => Err(Failure::usage(format!(
            "`{}`: {error}; give a regular expression such as '{}'",
            shortened(text),
            from_wildcards(text).as_deref().unwrap_or("orders.*")
        ))),
    }
}

fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || "._-".contains(character)
}

fn looks_like_pattern(text: &str) -> bool {
    text.contains(|it| OPERATORS.contains(it)) && text.chars().all(|it| it.is_ascii_graphic())
}

/// The regular expression for a shell pattern such as `orders*`.
fn from_wildcards(text: &str) -> Option<String> {
    let is_plain = text.chars().all(|it| it == '*' || is_name_character(it));
    (is_plain && text.contains('*') && !text.contains(".*")).then(|| text.replace('*', ".*"))
}
