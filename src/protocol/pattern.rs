//! Clients' regular expressions, in the dialect of RE2/J 1.8, which Kafka uses. They match whole names.
//!
//! [`parser`] and [`classes`] turn a pattern into a `regex-syntax` tree; `regex-automata` runs it.
//! The parser of `regex-syntax` cannot be used: the dialects differ in escapes, braces, flags and
//! nested brackets, and it has no bound on its work.

mod classes;
mod parser;
#[cfg(test)]
mod tests;

use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{NFA, State, WhichCaptures};
use regex_automata::util::start;
use regex_automata::{Anchored, MatchKind};

use ringmain_base::limits::{PATTERN_BYTES_MAX, PATTERN_MATCH_MS_MAX};

/// What a pattern is matched against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// Short and ASCII, so Unicode classes and long repetitions compile to little.
    TopicName,
    AnyString,
}

/// Each is INVALID_REGULAR_EXPRESSION.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    #[error("the pattern is not valid RE2/J syntax: {0}")]
    Syntax(&'static str),
    #[error("the pattern is too large; use less nesting, fewer classes or lower repeat counts")]
    TooLarge,
    #[error("the pattern takes more than {PATTERN_MATCH_MS_MAX} ms to match; simplify it")]
    TooSlow,
}

pub struct Pattern {
    dfa: DFA,
    cache: Cache,
}

/// A match in progress, which the caller may pause between pieces of the name.
pub struct Search<'a> {
    pattern: &'a mut Pattern,
    state: LazyStateID,
}

impl Pattern {
    pub fn compile(pattern: &str, subject: Subject) -> Result<Self, PatternError> {
        let tree = parser::parse(pattern, subject)?;
        let config = NFA::config()
            .which_captures(WhichCaptures::None)
            .nfa_size_limit(Some(PATTERN_BYTES_MAX));
        let nfa = NFA::compiler()
            .configure(config)
            .build_from_hir(&tree)
            .map_err(too_large)?;
        let config = DFA::config()
            .match_kind(MatchKind::All)
            .cache_capacity(PATTERN_BYTES_MAX)
            .skip_cache_capacity_check(true);
        let dfa = DFA::builder()
            .configure(config)
            .build_from_nfa(nfa)
            .map_err(too_large)?;
        let cache = dfa.create_cache();
        Ok(Self { dfa, cache })
    }

    /// Returns the pattern's parse error, if any, without compiling it.
    pub fn parse_error(pattern: &str, subject: Subject) -> Option<PatternError> {
        parser::parse(pattern, subject).err()
    }

    /// The most work that one byte of a name can cause, in visited NFA states.
    pub fn steps_per_byte_max(&self) -> usize {
        // Estimated from memory use, since one state can have thousands of transitions.
        self.dfa
            .get_nfa()
            .memory_usage()
            .div_ceil(size_of::<State>())
    }

    pub fn search(&mut self) -> Result<Search<'_>, PatternError> {
        let config = start::Config::new().anchored(Anchored::Yes);
        let state = self
            .dfa
            .start_state(&mut self.cache, &config)
            .map_err(too_large)?;
        Ok(Search {
            pattern: self,
            state,
        })
    }

    /// Matches without yielding, so it must not run on an executor.
    pub fn is_match(&mut self, name: &str) -> Result<bool, PatternError> {
        let mut search = self.search()?;
        search.advance(name.as_bytes())?;
        search.finish()
    }
}

impl Search<'_> {
    pub fn advance(&mut self, bytes: &[u8]) -> Result<(), PatternError> {
        let Pattern { dfa, cache } = self.pattern;
        for byte in bytes {
            if self.state.is_dead() {
                break;
            }
            self.state = dfa
                .next_state(cache, self.state, *byte)
                .map_err(too_large)?;
        }
        Ok(())
    }

    /// Whether the pattern matches all of the bytes so far.
    pub fn finish(self) -> Result<bool, PatternError> {
        let Pattern { dfa, cache } = self.pattern;
        let end = dfa.next_eoi_state(cache, self.state).map_err(too_large)?;
        Ok(end.is_match())
    }
}

/// With this configuration, `regex-automata` fails for size only.
fn too_large(_: impl std::error::Error) -> PatternError {
    PatternError::TooLarge
}
