//! Plans many partitions at once. Each round sends the next query of every plan, with one request for each leader.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

use super::Clusters;
use ringmain_client::{ClientError, Cluster};
use ringmain_engine::partition::mirror::reversal::{
    self, Logs, Page, Plan, Query, Terms, Unproved,
};
use ringmain_links::PAGES_PER_REQUEST_MAX;
use ringmain_links::api::{self, Request};

/// A topic's name, a partition's index, and what is asked about it.
pub(super) type Asked<'a, T> = (&'a str, i32, T);

/// Where a plan leaves its query, and finds the two pages.
#[derive(Default)]
struct Exchange {
    query: Option<Query>,
    pages: Option<(Page, Page)>,
}

struct Queued<'a>(&'a RefCell<Exchange>);

impl Logs for Queued<'_> {
    type Error = std::convert::Infallible;

    async fn read(&mut self, query: Query) -> Result<(Page, Page), Self::Error> {
        self.0.borrow_mut().query = Some(query);
        let pages =
            poll_fn(|_| (self.0.borrow_mut().pages.take()).map_or(Poll::Pending, Poll::Ready));
        Ok(pages.await)
    }
}

/// Returns the plans in the order of `partitions`.
pub(super) fn plan_all(
    clusters: &mut Clusters,
    partitions: &[Asked<'_, Terms>],
) -> Result<Vec<Result<Plan, Unproved>>, ClientError> {
    let mut plans = BTreeMap::new();
    for (chunk, partitions) in partitions.chunks(PAGES_PER_REQUEST_MAX).enumerate() {
        let exchanges = Vec::from_iter(partitions.iter().map(|_| RefCell::<Exchange>::default()));
        let start = |(at, exchange)| {
            let (_, _, terms): Asked<'_, Terms> = partitions[at];
            (
                at,
                Box::pin(async move { reversal::plan(&mut Queued(exchange), terms).await }),
            )
        };
        let mut running = Vec::from_iter(exchanges.iter().enumerate().map(start));
        while !running.is_empty() {
            let mut asked = Vec::new();
            running.retain_mut(|(at, plan)| {
                let polled = plan.as_mut().poll(&mut Context::from_waker(Waker::noop()));
                if let Poll::Ready(Ok(plan)) = polled {
                    plans.insert((chunk, *at), plan);
                    return false;
                }
                let (topic, index, _) = partitions[*at];
                let query = exchanges[*at].borrow_mut().query.take();
                asked.push((
                    topic,
                    index,
                    query.expect("a plan waits only for its query"),
                ));
                true
            });
            let ours = read_pages(&mut clusters.old, &asked)?;
            asked.iter_mut().for_each(|it| it.2.lowers_tier = None);
            let theirs = read_pages(&mut clusters.here, &asked)?;
            for ((at, _), pages) in running.iter().zip(ours.into_iter().zip(theirs)) {
                exchanges[*at].borrow_mut().pages = Some(pages);
            }
        }
    }
    Ok(plans.into_values().collect())
}

/// Returns one page for each query, in order. Waits for elections, up to the cluster's timeout.
pub(super) fn read_pages(
    cluster: &mut Cluster,
    asked: &[Asked<'_, Query>],
) -> Result<Vec<Page>, ClientError> {
    let mut pages = Vec::new();
    for asked in asked.chunks(PAGES_PER_REQUEST_MAX) {
        pages.extend(cluster.with_retries(|it| read_from_leaders(it, asked))?);
    }
    Ok(pages)
}

fn read_from_leaders(
    cluster: &mut Cluster,
    asked: &[Asked<'_, Query>],
) -> Result<Vec<Page>, ClientError> {
    let mut names = Vec::from_iter(asked.iter().map(|it| it.0));
    names.dedup();
    let (info, mut by_leader) = (
        cluster.metadata(Some(&names))?,
        BTreeMap::<_, Vec<_>>::new(),
    );
    for (at, (topic, index, _)) in asked.iter().enumerate() {
        let found = info.topics.iter().find(|it| it.name == *topic);
        let partitions = found.map_or(&[][..], |it| &it.partitions);
        let found = partitions.iter().find(|it| it.index == *index);
        let leader = found.and_then(|it| it.leader.as_deref());
        let leader = leader.ok_or_else(|| ClientError::no_leader(topic, *index))?;
        by_leader.entry(leader).or_default().push(at);
    }
    let mut pages = BTreeMap::new();
    for (leader, places) in by_leader {
        let led = places.iter().map(|at| asked[*at]);
        let partitions = led.map(|it| (it.0.to_owned(), it.1, it.2)).collect();
        let read: Vec<Page> =
            api::send_to_node(cluster.broker(leader)?, &Request::Pages { partitions })?;
        pages.extend(places.into_iter().zip(read));
    }
    let take = |(at, it): (usize, &Asked<'_, Query>)| {
        (pages.remove(&at)).ok_or_else(|| ClientError::no_leader(it.0, it.1))
    };
    asked.iter().enumerate().map(take).collect()
}
