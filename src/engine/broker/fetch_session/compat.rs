//! The released interface of the cache, in which each fetch lists all partitions of its session.
#![allow(deprecated)]

use super::{
    FetchOutcome, FetchPartition, FetchRequestView, FetchSessionCache, OpenFetch, SessionError,
};
use ringmain_base::TimestampMs;

/// A request that was accepted: fetch `partitions` in this order, then call
/// [`finish`](FetchSessionCache::finish).
#[deprecated(note = "the broker visits only the partitions that have changed")]
#[derive(Debug)]
pub struct FetchContext {
    fetch: OpenFetch,
    pub partitions: Vec<FetchPartition>,
}

impl FetchContext {
    /// Whether partitions with nothing to say are left out of the answer.
    pub fn is_incremental(&self) -> bool {
        self.fetch.is_incremental()
    }
}

/// How to answer.
#[deprecated(note = "the broker visits only the partitions that have changed")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchAnswer {
    /// The id for the response; 0 for none.
    pub session_id: i32,
    /// For each partition of the context, whether the response names it.
    pub included: Vec<bool>,
}

impl FetchSessionCache {
    /// Judges a request and says which partitions to fetch.
    ///
    /// # Errors
    /// The request is refused as a whole.
    #[deprecated(note = "the broker visits only the partitions that have changed")]
    pub fn begin(
        &mut self,
        request: FetchRequestView,
        now: TimestampMs,
    ) -> Result<FetchContext, SessionError> {
        let mut fetch = self.open(request, || None, now)?;
        let session = self.session_of(&mut fetch)?;
        let request_of = |slot: usize| session.partitions[slot].request.clone();
        let partitions = session.in_order().into_iter().map(request_of).collect();
        Ok(FetchContext { fetch, partitions })
    }

    /// Turns what was found, one outcome for each partition of the context and in its order, into
    /// the answer; a full request gets its session here. `random` draws numbers for its id.
    ///
    /// # Errors
    /// `InvalidEpoch` when another request used the session in between, `IdNotFound` when it is
    /// gone.
    #[deprecated(note = "the broker visits only the partitions that have changed")]
    pub fn finish(
        &mut self,
        mut context: FetchContext,
        outcomes: &[FetchOutcome],
        now: TimestampMs,
        random: impl FnMut() -> u32,
    ) -> Result<FetchAnswer, SessionError> {
        assert!(
            outcomes.len() == context.partitions.len(),
            "one outcome for each partition"
        );
        let is_incremental = context.is_incremental();
        let session = self.session_of(&mut context.fetch)?;
        let outcomes = session.in_order().into_iter().zip(outcomes);
        let answer = |(slot, outcome)| session.answer(slot, outcome, is_incremental);
        Ok(FetchAnswer {
            included: outcomes.map(answer).collect(),
            session_id: self.close(context.fetch, now, random).0,
        })
    }
}
