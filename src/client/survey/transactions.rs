//! Surveys the transaction coordinators.

use std::collections::BTreeMap;

use kafka_protocol::messages::{
    ApiKey, DescribeTransactionsRequest, ListTransactionsRequest, TransactionalId,
};

use super::{Gap, Survey};
use crate::responses::text;
use crate::transactions::{OPEN_STATES, TransactionInfo, read_described, read_transactions};

/// Bounds the work of one request on a broker's core, and the size of its response.
const IDS_PER_REQUEST_MAX: usize = 128;

impl Survey<'_> {
    /// Returns the open transactions by transactional id, and the errors of the nodes whose transactions are missing.
    pub fn open_transactions(
        &mut self,
        is_wanted: impl Fn(&str) -> bool,
    ) -> (BTreeMap<String, TransactionInfo>, BTreeMap<i32, Gap>) {
        let (mut open, mut gaps) = (BTreeMap::new(), BTreeMap::new());
        let mut pending = self.list_open(is_wanted, &mut gaps);
        while !pending.is_empty() {
            let requests = pending.iter_mut().map(|(node, ids)| {
                let ids = ids.split_off(ids.len().saturating_sub(IDS_PER_REQUEST_MAX));
                (
                    *node,
                    DescribeTransactionsRequest::default().with_transactional_ids(ids),
                )
            });
            let requests = requests.collect();
            let api = ApiKey::DescribeTransactions;
            for (node, response) in self.query_nodes(api, 0, requests, |it| read_described(it)) {
                let described = response.unwrap_or_else(|gap| {
                    gaps.insert(node, gap);
                    Vec::new()
                });
                for (code, id, info) in described {
                    if code != 0 {
                        gaps.insert(node, Gap::Refused(code));
                    } else if OPEN_STATES.contains(&&*info.state) {
                        open.insert(id, info);
                    }
                }
            }
            pending.retain(|_, ids| !ids.is_empty());
        }
        (open, gaps)
    }

    /// Returns the ids of each node that has any.
    fn list_open(
        &mut self,
        is_wanted: impl Fn(&str) -> bool,
        gaps: &mut BTreeMap<i32, Gap>,
    ) -> BTreeMap<i32, Vec<TransactionalId>> {
        let request =
            ListTransactionsRequest::default().with_state_filters(OPEN_STATES.map(text).into());
        let nodes = self.addresses.keys();
        let requests = nodes.map(|it| (*it, request.clone())).collect();
        let api = ApiKey::ListTransactions;
        let mut ids = BTreeMap::<i32, Vec<_>>::new();
        for (node, response) in self.query_nodes(api, 0, requests, |it| read_transactions(it, 0)) {
            match response.and_then(|(code, _, listed)| Gap::check(code, listed)) {
                Ok(listed) => {
                    for it in listed.iter().filter(|it| is_wanted(&it.id)) {
                        ids.entry(node)
                            .or_default()
                            .push(TransactionalId(text(&it.id)));
                    }
                }
                Err(gap) => {
                    gaps.insert(node, gap);
                }
            }
        }
        ids
    }
}

#[cfg(test)]
mod tests {
    proptest::proptest! {
        #[test]
        fn no_bytes_make_a_reader_panic(body: Vec<u8>) {
            let _ = super::read_described(&body);
            let _ = super::read_transactions(&body, 0);
        }
    }
}
