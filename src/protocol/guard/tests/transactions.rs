//! Samples of the requests for transactions.

use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};

use super::*;

pub fn add_samples(samples: &mut Samples) {
    let id = || TransactionalId(text("a-transaction"));
    samples.add(|version| {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(TopicName(text("a-topic")))
            .with_partitions(vec![1, 2]);
        let topics = vec![topic.clone(), topic];
        let request = AddPartitionsToTxnRequest::default();
        if version < 4 {
            request
                .with_v3_and_below_transactional_id(id())
                .with_v3_and_below_topics(topics)
        } else {
            let transaction = AddPartitionsToTxnTransaction::default()
                .with_transactional_id(id())
                .with_topics(topics);
            request.with_transactions(vec![transaction.clone(), transaction])
        }
    });
    samples.add(|_| {
        AddOffsetsToTxnRequest::default()
            .with_transactional_id(id())
            .with_group_id(GroupId(text("a-group")))
    });
    samples.add(|_| EndTxnRequest::default().with_transactional_id(id()));
    samples.add(|_| {
        let ids = vec![id(), id()];
        DescribeTransactionsRequest::default().with_transactional_ids(ids)
    });
    samples.add(|version| {
        let pattern = (version >= 2).then(|| text("a.*"));
        ListTransactionsRequest::default()
            .with_state_filters(vec![text("Ongoing"), text("Empty")])
            .with_producer_id_filters(vec![ProducerId(1), ProducerId(2)])
            .with_transactional_id_pattern(pattern)
    });
}
