//! The structure of a pattern: groups, flags, alternatives and repetitions. Captures and greediness
//! are checked and dropped, since they do not change whether a whole name matches.

use std::collections::BTreeSet;
use std::mem;

use regex_syntax::hir::{Class, ClassUnicode, Hir, HirKind, Look, Repetition};

use super::PatternError::{self, Syntax, TooLarge};
use super::Subject;
use ringmain_base::limits::{
    PATTERN_DEPTH_MAX, PATTERN_NODES_MAX, PATTERN_PARSE_STEPS_MAX, STRING_BYTES_MAX,
    TOPIC_NAME_CHARS_MAX,
};

/// RE2/J's greatest count in braces.
const REPEAT_COUNT_MAX: u32 = 1000;

pub(super) type Parsed<T> = Result<T, PatternError>;

pub(super) fn parse(pattern: &str, subject: Subject) -> Parsed<Hir> {
    if pattern.len() > STRING_BYTES_MAX {
        return Err(TooLarge);
    }
    let mut parser = Parser {
        rest: pattern,
        subject,
        flags: Flags::default(),
        steps_left: PATTERN_PARSE_STEPS_MAX,
        group: Group::default(),
        enclosing: Vec::new(),
        capture_names: BTreeSet::new(),
    };
    let mut follows_repetition = false;
    while let Some(symbol) = parser.take() {
        let counts = parser.repeat_counts(symbol)?;
        match counts {
            Some(_) if follows_repetition => {
                return Err(Syntax("two repetition operators in a row"));
            }
            Some((min, max)) => parser.repeat(min, max)?,
            None => parser.element(symbol)?,
        }
        // RE2/J also refuses to repeat an unescaped literal brace.
        follows_repetition = counts.is_some() || symbol == '{';
    }
    if !parser.enclosing.is_empty() {
        return Err(Syntax("`(` is not closed"));
    }
    Ok(parser.end_group()?.tree)
}

pub(super) struct Parser<'a> {
    pub rest: &'a str,
    pub subject: Subject,
    pub flags: Flags,
    steps_left: usize,
    group: Group,
    /// The open groups around `group`, each with the flags to restore.
    enclosing: Vec<(Group, Flags)>,
    capture_names: BTreeSet<&'a str>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Flags {
    pub(crate) ignores_case: bool,
    is_multiline: bool,
    dot_matches_newline: bool,
}

#[derive(Default)]
struct Group {
    alternatives: Vec<Node>,
    /// The alternative that is being read.
    sequence: Vec<Node>,
}

struct Node {
    tree: Hir,
    depth: usize,
    /// Nodes, with repetitions written out.
    size: usize,
}

impl<'a> Parser<'a> {
    pub fn take(&mut self) -> Option<char> {
        let symbol = self.rest.chars().next()?;
        self.rest = &self.rest[symbol.len_utf8()..];
        Some(symbol)
    }

    pub fn skip(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// The text before `end`; both are consumed.
    pub(crate) fn take_until(&mut self, end: &str) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(taken)
    }

    pub fn charge(&mut self, steps: usize) -> Parsed<()> {
        self.steps_left = self.steps_left.checked_sub(steps).ok_or(TooLarge)?;
        Ok(())
    }

    fn element(&mut self, symbol: char) -> Parsed<()> {
        let tree = match symbol {
            '(' => return self.open_group(),
            ')' => return self.close_group(),
            '|' => return self.end_alternative(),
            '\\' if self.skip("Q") => return self.quotation(),
            '^' if self.flags.is_multiline => Hir::look(Look::StartLF),
            '$' if self.flags.is_multiline => Hir::look(Look::EndLF),
            '^' => Hir::look(Look::Start),
            '$' => Hir::look(Look::End),
            '\\' if self.skip("A") => Hir::look(Look::Start),
            '\\' if self.skip("z") => Hir::look(Look::End),
            '\\' if self.skip("b") => Hir::look(Look::WordAscii),
            '\\' if self.skip("B") => Hir::look(Look::WordAsciiNegate),
            '\\' => self.escape()?,
            '[' => self.brackets()?,
            '.' => self.dot(self.flags.dot_matches_newline),
            _ => self.literal(symbol.into())?,
        };
        self.group.sequence.push(Node::leaf(tree));
        Ok(())
    }

    fn quotation(&mut self) -> Parsed<()> {
        let quoted = self.take_until(r"\E");
        for symbol in quoted.unwrap_or_else(|| mem::take(&mut self.rest)).chars() {
            let tree = self.literal(symbol.into())?;
            self.group.sequence.push(Node::leaf(tree));
        }
        Ok(())
    }

    fn open_group(&mut self) -> Parsed<()> {
        let outer_flags = self.flags;
        if self.skip("?P<") || self.skip("?<") {
            let name = self.take_until(">").unwrap_or_default();
            let is_word = name
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || it == b'_');
            if name.is_empty() || !is_word || !self.capture_names.insert(name) {
                return Err(Syntax("an invalid or repeated group name, or a lookbehind"));
            }
        } else if self.skip("?") && self.read_flags()? == ')' {
            return Ok(());
        }
        self.enclosing
            .push((mem::take(&mut self.group), outer_flags));
        Ok(())
    }

    /// Applies the flags after `(?`; returns the `:` or `)` that ends them.
    fn read_flags(&mut self) -> Parsed<char> {
        let mut is_on = true;
        loop {
            match self.take() {
                Some('i') => self.flags.ignores_case = is_on,
                Some('m') => self.flags.is_multiline = is_on,
                Some('s') => self.flags.dot_matches_newline = is_on,
                Some('U') => {}
                Some('-') if is_on && !self.rest.starts_with([':', ')']) => is_on = false,
                Some(end @ (':' | ')')) => return Ok(end),
                _ => {
                    return Err(Syntax(
                        "`(?` takes only a group name or the flags i, m, s and U",
                    ));
                }
            }
        }
    }

    fn close_group(&mut self) -> Parsed<()> {
        let node = self.end_group()?;
        (self.group, self.flags) = self.enclosing.pop().ok_or(Syntax("`)` closes nothing"))?;
        self.group.sequence.push(node);
        Ok(())
    }

    fn end_alternative(&mut self) -> Parsed<()> {
        let sequence = mem::take(&mut self.group.sequence);
        let node = self.combine(sequence, Hir::concat)?;
        self.group.alternatives.push(node);
        Ok(())
    }

    fn end_group(&mut self) -> Parsed<Node> {
        self.end_alternative()?;
        let alternatives = mem::take(&mut self.group.alternatives);
        self.combine(alternatives, alternation)
    }

    fn combine(&mut self, nodes: Vec<Node>, build: fn(Vec<Hir>) -> Hir) -> Parsed<Node> {
        let nodes = match <[Node; 1]>::try_from(nodes) {
            Ok([only]) => return Ok(only),
            Err(nodes) => nodes,
        };
        let depth = nodes.iter().map(|node| node.depth).max().unwrap_or(0);
        // Building flattens nested nodes of the same kind, and merges classes.
        let steps = nodes.iter().map(|node| match node.tree.kind() {
            HirKind::Class(Class::Unicode(class)) => class.ranges().len(),
            other => 1 + other.subs().len(),
        });
        self.charge(steps.sum())?;
        let size = nodes.iter().map(|node| node.size).sum();
        let trees = nodes.into_iter().map(|node| node.tree);
        Node::parent(build(trees.collect()), depth, size)
    }

    /// The counts, if `symbol` begins a repetition operator. A brace that begins none is a literal.
    fn repeat_counts(&mut self, symbol: char) -> Parsed<Option<(u32, Option<u32>)>> {
        Ok(match symbol {
            '*' => Some((0, None)),
            '+' => Some((1, None)),
            '?' => Some((0, Some(1))),
            '{' => {
                let Some((min, max, rest)) = braces(self.rest) else {
                    return Ok(None);
                };
                if !(min..=REPEAT_COUNT_MAX).contains(&max.unwrap_or(min)) {
                    return Err(Syntax("repeat counts must be in order and at most 1000"));
                }
                self.rest = rest;
                Some((min, max))
            }
            _ => None,
        })
    }

    fn repeat(&mut self, min: u32, max: Option<u32>) -> Parsed<()> {
        self.skip("?");
        let node = self
            .group
            .sequence
            .pop()
            .ok_or(Syntax("nothing to repeat"))?;
        let len_max = match self.subject {
            Subject::TopicName => TOPIC_NAME_CHARS_MAX,
            Subject::AnyString => STRING_BYTES_MAX,
        };
        // Counts that no name can reach need no copies of the repeated part.
        let len_min = node.tree.properties().minimum_len().unwrap_or(0);
        let max = max.filter(|max| (*max as usize) < len_max);
        let repeated = if len_min.saturating_mul(min as usize) > len_max {
            Node::leaf(Hir::fail())
        } else {
            let copies = max.unwrap_or(min).max(1) as usize;
            let tree = Hir::repetition(Repetition {
                min,
                max,
                greedy: true,
                sub: Box::new(node.tree),
            });
            Node::parent(tree, node.depth, copies * node.size)?
        };
        self.group.sequence.push(repeated);
        Ok(())
    }
}

impl Node {
    fn leaf(tree: Hir) -> Self {
        Self {
            tree,
            depth: 0,
            size: 1,
        }
    }

    fn parent(tree: Hir, children_depth: usize, children_size: usize) -> Parsed<Self> {
        let (depth, size) = (children_depth + 1, children_size + 1);
        if depth > PATTERN_DEPTH_MAX || size > PATTERN_NODES_MAX {
            return Err(TooLarge);
        }
        Ok(Self { tree, depth, size })
    }
}

/// Merges the alternatives that are classes first: [`Hir::alternation`] does so in quadratic time.
fn alternation(mut trees: Vec<Hir>) -> Hir {
    let mut ranges = Vec::new();
    trees.retain(|tree| match tree.kind() {
        HirKind::Class(Class::Unicode(class)) => {
            ranges.extend_from_slice(class.ranges());
            false
        }
        _ => true,
    });
    if !ranges.is_empty() {
        trees.push(Hir::class(Class::Unicode(ClassUnicode::new(ranges))));
    }
    Hir::alternation(trees)
}

/// `n}`, `n,}` or `n,m}`, and what follows.
fn braces(text: &str) -> Option<(u32, Option<u32>, &str)> {
    let (counts, rest) = text.split_at(text.find(|it: char| !it.is_ascii_digit() && it != ',')?);
    let count = |digits: &str| match digits.as_bytes() {
        [] | [b'0', _, ..] => None,
        _ if digits.contains(',') => None,
        _ => Some(digits.parse().unwrap_or(u32::MAX)),
    };
    let (min, max) = counts.split_once(',').unwrap_or((counts, counts));
    let max = if max.is_empty() {
        None
    } else {
        Some(count(max)?)
    };
    Some((count(min)?, max, rest.strip_prefix('}')?))
}
