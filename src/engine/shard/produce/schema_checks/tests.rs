use std::sync::Arc;

use bytes::Bytes;
use futures_lite::future::zip;

use super::*;
use crate::shard::messages::ProduceItem;
use crate::shard::produce::appends::Appending;
use crate::shard::testing::{Leader, NOW, TOPIC, batch_of, with_leader};
use ringmain_base::{Offset, ProducerEpoch, ProducerId};
use ringmain_protocol::batch::Compression;
use ringmain_protocol::builder::BatchBuilder;
use ringmain_protocol::ingest::Ingest;

const VALUES: SchemaValidation = SchemaValidation {
    key: None,
    value: Some(SubjectStrategy::TopicName),
};

fn set_validation(leader: &Leader, schema_validation: SchemaValidation) {
    leader.partition.set_config(ringmain_config::TopicConfig {
        schema_validation,
        ..Default::default()
    });
}

struct FakeRegistry {
    link: Arc<RegistryLink>,
    queries: flume::Receiver<SchemaIdQuery>,
}

impl FakeRegistry {
    /// Also turns validation on.
    fn of(leader: &Leader) -> Self {
        let (sender, queries) = flume::bounded(1);
        let link = Arc::new(RegistryLink {
            queries: sender,
            forwarded: flume::bounded(1).0,
            deletions: 0.into(),
            last_writer: None.into(),
        });
        leader.shard.produce_path().set_registry(Arc::clone(&link));
        set_validation(leader, VALUES);
        Self { link, queries }
    }

    async fn asked(&self, ids: &[i32]) -> SchemaIdQuery {
        let query = across_threads(self.queries.recv_async());
        let query = executor::timeout(Duration::from_secs(60), query).await;
        let query = query.unwrap().unwrap();
        let expected: Vec<_> = ids.iter().copied().map(SchemaId::Id).collect();
        assert_eq!((&*query.topic, query.is_key), (TOPIC, false));
        assert_eq!(query.ids, expected);
        query
    }

    async fn answer(&self, ids: &[i32], answer: SchemaIdVerdict) {
        self.asked(ids).await.answer.send(answer).unwrap();
    }

    fn delete(&self) {
        self.link.deletions.fetch_add(1, Ordering::Release);
    }
}

fn with_ids(builder: BatchBuilder, ids: &[i32]) -> Bytes {
    let values: Vec<_> = ids
        .iter()
        .map(|id| [&[0][..], &id.to_be_bytes()].concat())
        .collect();
    let values: Vec<&[u8]> = values.iter().map(Vec::as_slice).collect();
    batch_of(builder, &values, Compression::Zstd)
}

fn send_batch(leader: &Leader, batch: Bytes) -> Appending {
    let item = ProduceItem {
        key: leader.key,
        records: batch.into(),
        produce_version: 9,
        requires_all: true,
    };
    leader
        .shard
        .produce_path()
        .append_all([Ok(item)].into_iter())
}

fn send(leader: &Leader, ids: &[i32]) -> Appending {
    send_batch(leader, with_ids(BatchBuilder::new(NOW), ids))
}

fn send_in_sequence(leader: &Leader, sequence: i32, ids: &[i32]) -> Appending {
    let builder = BatchBuilder::new(NOW).producer(ProducerId(7), ProducerEpoch(0), sequence);
    send_batch(leader, with_ids(builder, ids))
}

async fn offset(appending: Appending) -> Result<i64, PartitionError> {
    let appended = appending.appended().await.unwrap().remove(0);
    appended.map(|it| it.produced.base_offset.0)
}

#[test]
fn later_batches_wait_behind_a_query_and_known_ids_do_not_wait() {
    with_leader(async |leader| {
        let registry = FakeRegistry::of(&leader);
        let (first, second) = (send(&leader, &[1, 2, 1]), send(&leader, &[2, 3]));
        let third = send(&leader, &[1]);
        registry.answer(&[1, 2], SchemaIdVerdict::Allowed).await;
        let query = registry.asked(&[3]).await;
        assert_eq!(leader.partition.log_end(), Offset(3));
        query.answer.send(SchemaIdVerdict::Allowed).unwrap();
        for (appending, expected) in [(first, 0), (second, 3), (third, 5)] {
            assert_eq!(offset(appending).await, Ok(expected));
        }
        let known = send(&leader, &[3, 2, 1]);
        assert!(matches!(known, Appending::Now(_)));
        assert_eq!(offset(known).await, Ok(6));
    });
}

#[test]
fn a_refusal_has_the_message_and_the_record_and_is_not_remembered() {
    with_leader(async |leader| {
        let registry = FakeRegistry::of(&leader);
        let refused = send(&leader, &[1, 1, 2]);
        let answer = SchemaIdVerdict::Refused(SchemaId::Id(2), "foreign".to_owned());
        registry.answer(&[1, 2], answer).await;
        let expected = RecordsError::Records {
            message: "foreign".to_owned(),
            records: vec![RecordError::with_message_of_batch(2)],
            invalid_timestamp: false,
        };
        assert_eq!(offset(refused).await, Err(expected.into()));
        let again = send(&leader, &[2]);
        registry.answer(&[2], SchemaIdVerdict::Allowed).await;
        assert_eq!(offset(again).await, Ok(0));
    });
}

#[test]
fn a_value_without_an_id_is_refused_inline_and_by_a_worker() {
    with_leader(async |leader| {
        let _registry = FakeRegistry::of(&leader);
        for (bytes, is_inline) in [(10, true), (3 << 20, false)] {
            let batch = batch_of(
                BatchBuilder::new(NOW),
                &[&vec![b'x'; bytes]],
                Compression::Zstd,
            );
            let refused = send_batch(&leader, batch);
            assert_eq!(matches!(refused, Appending::Now(_)), is_inline);
            let error = offset(refused).await.unwrap_err().to_string();
            assert!(error.contains("has no schema id"), "{error}");
        }
    });
}

#[test]
fn no_verdict_outlives_a_deletion_or_its_strategy() {
    with_leader(async |leader| {
        let registry = FakeRegistry::of(&leader);
        let first = send(&leader, &[1]);
        let overtaken = registry.asked(&[1]).await;
        registry.delete();
        overtaken.answer.send(SchemaIdVerdict::Allowed).unwrap();
        registry.answer(&[1], SchemaIdVerdict::Allowed).await;
        assert_eq!(offset(first).await, Ok(0));

        registry.delete();
        let second = send(&leader, &[1]);
        let overtaken = registry.asked(&[1]).await;
        let value = Some(SubjectStrategy::RecordName);
        set_validation(&leader, SchemaValidation { key: None, value });
        overtaken.answer.send(SchemaIdVerdict::Allowed).unwrap();
        assert!(matches!(offset(second).await, Err(PartitionError::Busy(_))));
        let _third = send(&leader, &[1]);
        assert_eq!(Some(registry.asked(&[1]).await.strategy), value);
    });
}

#[test]
fn a_retry_of_a_stored_batch_needs_no_registry() {
    with_leader(async |leader| {
        let registry = FakeRegistry::of(&leader);
        let first = send_in_sequence(&leader, 0, &[1]);
        registry.answer(&[1], SchemaIdVerdict::Allowed).await;
        assert_eq!(offset(first).await, Ok(0));
        registry.delete();
        drop(registry);
        assert_eq!(offset(send_in_sequence(&leader, 0, &[1])).await, Ok(0));
        let next = offset(send_in_sequence(&leader, 1, &[1])).await;
        assert!(matches!(next, Err(PartitionError::Busy(_))), "{next:?}");
    });
}

#[test]
fn a_new_producer_cannot_overtake_its_batch_that_found_the_registry_unavailable() {
    with_leader(async |leader| {
        let registry = FakeRegistry::of(&leader);
        let first = send_in_sequence(&leader, 0, &[1]);
        let second = send_in_sequence(&leader, 1, &[1]);
        registry
            .answer(&[1], SchemaIdVerdict::Unavailable("loading".to_owned()))
            .await;
        registry.answer(&[1], SchemaIdVerdict::Allowed).await;
        assert_eq!(offset(first).await, Err(unavailable("loading".to_owned())));
        assert!(offset(second).await.is_err());
        assert_eq!(offset(send_in_sequence(&leader, 0, &[1])).await, Ok(0));
    });
}

#[test]
fn a_node_without_a_registry_names_the_setting() {
    with_leader(async |leader| {
        assert_eq!(offset(send(&leader, &[1])).await, Ok(0));
        set_validation(&leader, VALUES);
        let error = offset(send(&leader, &[1])).await.unwrap_err().to_string();
        assert!(error.contains(schema_registry::LISTEN), "{error}");
    });
}

#[test]
fn a_silent_or_overloaded_registry_has_producers_retry() {
    with_leader(async |leader| {
        let registry = FakeRegistry::of(&leader);
        let ingest = Ingest {
            schema_validation: VALUES,
            ..leader.partition.ingest(9, NOW)
        };
        let ingested = ingest
            .run(with_ids(BatchBuilder::new(NOW), &[1]).into())
            .unwrap();
        let check = IdCheck {
            topic: leader.key.topic_id,
            validation: VALUES,
            ids: &ingested.schema_ids,
        };
        let allowed = AllowedIds::default();
        let confirm = || allowed.confirm(&registry.link, TOPIC, check, Duration::from_millis(20));
        let silent = Err(unavailable("it has not responded within 20ms".to_owned()));
        let full = Err(unavailable("too many batches wait for it".to_owned()));
        assert_eq!(zip(confirm(), confirm()).await, (silent.clone(), full));
        assert!(allowed.timed_out_at.get().is_some());
        registry.asked(&[1]).await;
        // Later than now, so that the pause lasts however slowly the test runs.
        allowed
            .timed_out_at
            .set(Some(Instant::now() + Duration::from_secs(3600)));
        assert_eq!(confirm().await, silent);
        assert!(registry.queries.is_empty());
    });
}

#[test]
fn a_full_table_starts_anew() {
    let allowed = AllowedIds::default();
    let scope = Scope {
        topic: TopicId::ZERO,
        is_key: false,
        strategy: SubjectStrategy::TopicName,
    };
    for id in 0..=ALLOWED_SCHEMA_IDS_PER_CORE_MAX as i32 {
        allowed.remember(scope, vec![SchemaId::Id(id)]);
    }
    assert_eq!(allowed.ids.borrow().len(), 1);
}
