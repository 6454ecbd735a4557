//! Reads the pages of batch headers by which a reversal compares two logs.

use std::rc::Rc;
use std::time::Duration;

use super::MirrorPort;
use crate::partition::PartitionError;
use crate::partition::mirror::reversal::{Page, Query};
use crate::partition::state::Isolation;
use crate::shard::calls::{Lane, PartitionCall, Replies};
use crate::shard::core::Shard;
use crate::shard::messages::PartitionKey;
use ringmain_base::Offset;
use ringmain_base::time::monotonic_now;
use ringmain_io::executor;

const READ_BYTES: usize = 1 << 20;
/// How long one read waits for the object store, and how often it looks for the result.
const LOAD_WAIT_MAX: Duration = Duration::from_secs(30);
const LOAD_POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Debug, Clone, thiserror::Error)]
pub enum PageError {
    #[error(transparent)]
    Replica(#[from] PartitionError),
    #[error("{0}; see `ringmain tier status`")]
    Tier(String),
}

impl MirrorPort {
    /// Only a partition's leader responds.
    pub async fn pages(&self, queries: Vec<(PartitionKey, Query)>) -> Vec<Result<Page, PageError>> {
        self.call(ReadPages, queries).await
    }
}

impl Shard {
    async fn read_page(&self, key: PartitionKey, query: Query) -> Result<Page, PageError> {
        let partition = self.unless_moving(key)?;
        let mut page = Page {
            facts: partition.log_facts()?,
            batches: Vec::new(),
            next: query.until,
            uncommitted_from: partition.uncommitted_from(query.from),
            tier: None,
        };
        if query.finds_transactions && partition.is_remote(query.from) {
            let read = || self.read_remote(&partition, query.from, 1, Isolation::Committed);
            let aborted = await_load(query.from, read).await?.aborted;
            let firsts = aborted.iter().flatten().map(|it| it.first_offset);
            let firsts = firsts.filter(|it| *it < query.from);
            page.uncommitted_from = firsts.chain(page.uncommitted_from).min();
        }
        if let Some(stores) = query.lowers_tier {
            let tiering = self.tiering().map(Rc::as_ref);
            let lowered = partition.lowered_tier(tiering, query.from, stores).await;
            page.tier = lowered.map_err(PageError::Tier)?;
        }
        let from = query.from.max(page.facts.start);
        if from >= query.until.min(page.facts.end) {
            return Ok(page);
        }
        let bytes_max = match from.next() == query.until {
            true => 1,
            false => READ_BYTES,
        };
        let batches = await_load(from, || self.read_batches(key, from, bytes_max)).await?;
        page.add(&batches, query.until);
        Ok(page)
    }
}

/// Repeats `read` until the object store has returned the batches at `offset`.
async fn await_load<T, F: Future<Output = Result<Option<T>, PartitionError>>>(
    offset: Offset,
    read: impl Fn() -> F,
) -> Result<T, PageError> {
    let deadline = monotonic_now() + LOAD_WAIT_MAX;
    while monotonic_now() < deadline {
        if let Some(loaded) = read().await? {
            return Ok(loaded);
        }
        executor::sleep(LOAD_POLL_INTERVAL).await;
    }
    let reason = format!("the object store has not returned offset {offset}");
    Err(PageError::Tier(reason))
}

#[derive(Clone)]
struct ReadPages;

impl PartitionCall for ReadPages {
    const LANE: Lane = Lane::Read;
    type Receiver = Shard;
    type Item = (PartitionKey, Query);
    type Reply = Result<Page, PageError>;

    fn key(item: &Self::Item) -> PartitionKey {
        item.0
    }

    fn start(self, shard: &Rc<Shard>, items: Vec<Self::Item>) -> Replies<Self::Reply> {
        let shard = Rc::clone(shard);
        Box::pin(async move {
            let mut replies = Vec::with_capacity(items.len());
            for (key, query) in items {
                replies.push(shard.read_page(key, query).await);
                executor::yield_if_needed().await;
            }
            replies
        })
    }

    fn stopping() -> Self::Reply {
        Err(PartitionError::Stopping.into())
    }
}
