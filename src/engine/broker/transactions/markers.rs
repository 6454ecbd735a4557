//! WriteTxnMarkers: ends transactions in partitions without involving their coordinators. `kafka-transactions.sh abort`
//! uses it to end hanging transactions.

use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use super::producer_ids::session_of;
use crate::broker::Broker;
use crate::broker::admin::links::refuses_markers;
use crate::broker::errors::{ResponseError, partition_code};
use crate::broker::offsets::call_owners;
use crate::shard::coordinators::markers::EndTransactions;
use ringmain_protocol::marker::{EndMarker, TransactionResult};

pub(crate) async fn write_txn_markers(
    broker: &Broker,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let mut queries = Vec::new();
    for asked in &request.markers {
        let marker = EndMarker {
            producer: session_of(asked.producer_id, asked.producer_epoch),
            result: match asked.transaction_result {
                true => TransactionResult::Commit,
                false => TransactionResult::Abort,
            },
            coordinator_epoch: asked.coordinator_epoch,
        };
        for topic in &asked.topics {
            let keys = topic.partition_indexes.iter();
            let keys = keys.map(|partition| broker.key_by_name(&topic.name, *partition));
            queries.extend(keys.map(|key| Some((key?, marker))));
        }
    }
    let mut replies = call_owners(broker, EndTransactions, &queries)
        .await
        .into_iter();
    let markers = request.markers.into_iter().map(|asked| {
        let topics = asked.topics.into_iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().zip(&mut replies);
            let partitions = partitions.map(|(partition, reply)| {
                let code = match reply {
                    _ if refuses_markers(&broker.image(), &topic.name) => {
                        ResponseError::PolicyViolation.code()
                    }
                    Ok(()) => 0,
                    Err(error) => partition_code(&error).code(),
                };
                WritableTxnMarkerPartitionResult::default()
                    .with_partition_index(*partition)
                    .with_error_code(code)
            });
            WritableTxnMarkerTopicResult::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name)
        });
        WritableTxnMarkerResult::default()
            .with_producer_id(asked.producer_id)
            .with_topics(topics.collect())
    });
    WriteTxnMarkersResponse::default().with_markers(markers.collect())
}
