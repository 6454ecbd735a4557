//! A summary of the committed log, by which two nodes can tell that they have committed different entries.
//!
//! Raft takes entries with the same index and term to be equal, because a term has one leader. A restore from copies of
//! different ages breaks that: the older copies elect leaders again for terms that the newest copy has already seen.
//!
//! ```text
//!   index         41 .. 50 | 51 ............ 60 | 61 .. 70
//!   newest copy   term 4   | term 5, proposal a | term 6
//!   the others    term 4   | term 5, proposal b ...........
//! ```
//!
//! Proposal ids are random, so a term's first proposal identifies its leader's run. Unlike a running hash, this summary
//! can
//! begin at any snapshot, and can be compared between nodes that have applied different numbers of entries.

use serde::{Deserialize, Serialize};

/// Older terms are forgotten. A node that is further behind gets a snapshot in any case.
const TERMS_MAX: usize = 256;

/// Consecutive terms, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History(Vec<Term>);

/// The committed entries of one term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Term {
    term: u64,
    first_index: u64,
    last_index: u64,
    first_proposal: FirstProposal,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum FirstProposal {
    /// The history begins within the term.
    Unknown,
    NoneYet,
    Id(u64),
}

impl History {
    /// For a snapshot that has no history.
    pub fn starting_at(index: u64, term: u64) -> Self {
        Self(vec![Term {
            term,
            first_index: index,
            last_index: index,
            first_proposal: FirstProposal::Unknown,
        }])
    }

    /// Adds the next entry.
    pub fn record(&mut self, index: u64, term: u64, proposal: Option<u64>) {
        let first_proposal = proposal.map_or(FirstProposal::NoneYet, FirstProposal::Id);
        if let Some(last) = self.0.last_mut().filter(|it| it.term == term) {
            last.last_index = index;
            if last.first_proposal == FirstProposal::NoneYet {
                last.first_proposal = first_proposal;
            }
            return;
        }
        self.0.drain(..self.0.len().saturating_sub(TERMS_MAX - 1));
        self.0.push(Term {
            term,
            first_index: index,
            last_index: index,
            first_proposal,
        });
    }

    /// The index and term of the last entry.
    pub fn end(&self) -> Option<(u64, u64)> {
        self.0.last().map(|it| (it.last_index, it.term))
    }

    pub(crate) fn last_terms(&self, count: usize) -> Self {
        Self(self.0[self.0.len().saturating_sub(count)..].to_vec())
    }

    /// Whether no single log can hold the entries of both.
    pub(crate) fn conflicts_with(&self, other: &Self) -> bool {
        let overlaps = |theirs: &Term| {
            let earlier = &self.0[..self.0.partition_point(|it| it.term < theirs.term)];
            let later = &self.0[self.0.partition_point(|it| it.term <= theirs.term)..];
            earlier
                .last()
                .is_some_and(|it| it.last_index >= theirs.first_index)
                || later
                    .first()
                    .is_some_and(|it| it.first_index <= theirs.last_index)
        };
        other.0.iter().any(overlaps) || self.has_other_leader_than(other)
    }

    /// Whether both have a term that different leaders wrote. Entries need not be committed to show that.
    pub(crate) fn has_other_leader_than(&self, other: &Self) -> bool {
        other.0.iter().any(|theirs| {
            let found = self.0.binary_search_by_key(&theirs.term, |it| it.term);
            found.is_ok_and(|at| {
                matches!((self.0[at].first_proposal, theirs.first_proposal),
                    (FirstProposal::Id(ours), FirstProposal::Id(theirs)) if ours != theirs)
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each entry is a digit for its term, and a letter for its proposal or `-`.
    fn history(entries: &str) -> History {
        let mut history = History::default();
        for (entry, index) in entries.split(' ').map(str::as_bytes).zip(1..) {
            let proposal = (entry[1] != b'-').then_some(entry[1].into());
            history.record(index, (entry[0] - b'0').into(), proposal);
        }
        history
    }

    #[test]
    fn histories_conflict_unless_one_continues_the_other() {
        for (first, second, conflicts) in [
            ("1- 1a", "1- 1a", false),
            ("1- 1a", "1- 1a 1b 3- 3c 4-", false),
            ("1- 1a 2-", "1- 1a 2- 2b", false),
            ("1- 1a 2- 2b", "1- 1a 2- 2c", true),
            ("1- 1a 2- 2b 3- 3d", "1- 1a 2- 2c 3-", true),
            ("1- 1a 1b", "1- 1a 2-", true),
            ("1- 1a 2-", "1- 1a 3- 3b 3c", true),
        ] {
            let (ours, theirs) = (history(first), history(second));
            assert_eq!(ours.conflicts_with(&theirs), conflicts, "{first}; {second}");
            assert_eq!(theirs.conflicts_with(&ours), conflicts, "{second}; {first}");
        }
    }

    #[test]
    fn a_history_that_begins_within_a_term_does_not_guess_its_first_proposal() {
        let mut partial = History::starting_at(2, 1);
        partial.record(3, 1, Some(b'b'.into()));
        assert!(!partial.conflicts_with(&history("1- 1a 1b 2-")));
        assert!(partial.conflicts_with(&history("1- 1a 2-")));
    }

    #[test]
    fn old_terms_are_forgotten() {
        let mut history = History::default();
        (1..1000).for_each(|it| history.record(it, it, None));
        assert_eq!(
            (history.0.len(), history.end()),
            (TERMS_MAX, Some((999, 999)))
        );
    }
}
