//! Writes one of everything that a broker stores, and records it in a manifest.

use std::collections::HashMap;
use std::time::Duration;

use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, DeleteRecordsRequest, DescribeClusterRequest,
    IncrementalAlterConfigsRequest, TxnOffsetCommitRequest,
};

use super::check::read_rows;
use super::manifest::{
    Group, Manifest, Member, Partition, Row, TIMEOUT_MS, TOPIC_RESOURCE, TRANSACTIONAL, Topic,
    Transaction, encode,
};
use crate::support::backlog::{OVERLOAD, RUN_BYTES, defer};
use crate::support::batch::{GZIP, LZ4, NONE, SNAPPY, ZSTD};
use crate::support::calls::{self, name, text};
use crate::support::groups::{self, Consumer, group_id};
use crate::support::transactions::{self, transactional_id};
use crate::support::wire::Wire;
use crate::support::{Broker, eventually};

/// 2100-01-01, which is also the broker's date in `tests/fixtures/generate`.
const BASE_TIMESTAMP_MS: i64 = 4_102_444_800_000;
const CODECS: [i16; 5] = [NONE, GZIP, SNAPPY, LZ4, ZSTD];
const SMALL_SEGMENTS: (&str, &str) = ("segment.bytes", "1048576");

type KeyValue = (Option<String>, Option<String>);

/// A restart in the middle puts some state into snapshots and checkpoints, and the rest after them.
pub fn everything(broker: &mut Broker) -> Manifest {
    let mut manifest = Manifest::default();
    let mut writer = Writer {
        wire: &mut broker.wire(),
        manifest: &mut manifest,
    };
    writer.metadata();
    writer.compacted();
    writer.deleted_prefix();
    writer.every_codec();
    writer.group("transactional", Member::None, [1, 2]);
    writer.finished_transactions("early");

    // Each of several directories has the format of a single one, backlog included.
    let has_backlog = broker.data_dir().join("ringmain.json").exists();
    // A dynamic setting would be stored in the fixture.
    broker.add_config(&format!("{OVERLOAD} = {has_backlog}"));
    broker.restart();
    *writer.wire = broker.wire();
    writer.alter_topic("codecs", "retention.ms", "172800000");
    writer.groups();
    writer.finished_transactions("late");
    writer.begin_transaction("open");
    writer.append(("transactions", 0), NONE, None, small("after-open"));
    writer.every_codec();
    if has_backlog {
        writer.backlog(broker);
    }
    writer.append(("codecs", 0), NONE, None, small("last-record"));
    manifest
}

/// Continues as the clients would: commits the open transaction and appends to every partition.
pub fn resume(wire: &mut Wire, manifest: &mut Manifest) {
    let new_id = calls::init_producer_id(wire, 4).producer_id.0;
    let topics: Vec<_> = manifest
        .topics
        .iter()
        .map(|(name, it)| (name.clone(), it.partitions.clone()))
        .collect();
    let mut writer = Writer { wire, manifest };
    writer.end_transaction("open", true);
    for (topic, partitions) in topics {
        for (index, partition) in (0..).zip(partitions) {
            let mut producers = partition.rows.iter().filter_map(|row| row.producer);
            assert!(
                producers.all(|(id, ..)| id != new_id),
                "producer id {new_id} is reused"
            );
            writer.append((&topic, index), NONE, Some((new_id, 0, 0)), small("new"));
            for batch in partition.last_batches.values() {
                let (id, epoch, sequence) = batch.last().unwrap().producer.unwrap();
                writer.append(
                    (&topic, index),
                    NONE,
                    Some((id, epoch, sequence + 1)),
                    small("resumed"),
                );
            }
        }
    }
}

fn small(prefix: &str) -> Vec<KeyValue> {
    let record = |number| {
        (
            Some(format!("{prefix}-{number}")),
            Some(format!("größe 水 {number}")),
        )
    };
    (0..3).map(record).collect()
}

/// Two of these never share a small segment.
fn large(key: &str) -> Vec<KeyValue> {
    vec![(Some(key.to_owned()), Some("x".repeat(600_000)))]
}

struct Writer<'a> {
    wire: &'a mut Wire,
    manifest: &'a mut Manifest,
}

impl Writer<'_> {
    fn metadata(&mut self) {
        self.manifest.cluster_id = self
            .wire
            .call(0, &DescribeClusterRequest::default())
            .cluster_id
            .to_string();
        self.create("codecs", 2, &[("retention.ms", "86400000")]);
        self.create("transactions", 1, &[]);
        self.create("empty", 1, &[]);
        self.create("deleted", 1, &[]);
        self.append(("deleted", 0), NONE, None, small("deleted"));
        calls::delete_topic(self.wire, "deleted");
        self.manifest.topics.remove("deleted");
        for (broker, key, value) in [
            ("", "message.max.bytes", "2000000"),
            ("1", "log.cleaner.threads", "2"),
        ] {
            assert_eq!(calls::alter_brokers(self.wire, &[broker], key, value), [0]);
            self.manifest
                .broker_configs
                .insert(broker.into(), [(key.into(), value.into())].into());
        }
    }

    fn every_codec(&mut self) {
        for index in 0..2 {
            let id = calls::init_producer_id(self.wire, 4).producer_id.0;
            for (number, codec) in (0..).zip(CODECS) {
                self.append(
                    ("codecs", index),
                    codec,
                    Some((id, 0, 3 * number)),
                    small("idempotent"),
                );
                let nulls = vec![(None, Some(String::new())), (Some(String::new()), None)];
                self.append(("codecs", index), codec, None, nulls);
            }
        }
    }

    /// Partition 0 loses whole segments. Partition 1 loses parts of batches and a producer's only
    /// batch, and keeps a tombstone.
    fn compacted(&mut self) {
        self.create("compacted", 2, &[SMALL_SEGMENTS]);
        for _ in 0..4 {
            self.append(("compacted", 0), NONE, None, large("key"));
        }
        let mixed = ("compacted", 1);
        let id = calls::init_producer_id(self.wire, 4).producer_id.0;
        self.append(mixed, NONE, Some((id, 0, 0)), small("replaced"));
        for codec in CODECS {
            self.append(
                mixed,
                codec,
                None,
                [small("replaced"), small(&format!("kept-{codec}"))].concat(),
            );
        }
        self.append(mixed, NONE, None, vec![(Some("replaced-1".into()), None)]);
        self.append(mixed, NONE, None, large("closed"));
        self.append(mixed, NONE, None, large("active"));
        self.alter_topic("compacted", "cleanup.policy", "compact");
        for index in 0..2 {
            let rows = &mut self.manifest.partition("compacted", index).rows;
            let active = rows.pop().unwrap();
            let newest: HashMap<_, _> = rows
                .iter()
                .map(|row| (row.key.clone(), row.offset))
                .collect();
            rows.retain(|row| newest[&row.key] == row.offset);
            rows.push(active);
            eventually("compaction", Duration::from_secs(120), || {
                read_rows(self.wire, "compacted", index, 0).len() == rows.len()
            });
        }
    }

    /// The first segment is deleted, and the log starts inside a batch of the second.
    fn deleted_prefix(&mut self) {
        const LOG_START: i64 = 3;
        self.create("prefix", 1, &[SMALL_SEGMENTS]);
        for records in [large("first"), large("second"), small("cut"), small("kept")] {
            self.append(("prefix", 0), NONE, None, records);
        }
        let partitions = vec![DeleteRecordsPartition::default().with_offset(LOG_START)];
        let topic = DeleteRecordsTopic::default()
            .with_name(name("prefix"))
            .with_partitions(partitions);
        let request = DeleteRecordsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(10_000);
        assert_eq!(
            self.wire.call(2, &request).topics[0].partitions[0].error_code,
            0
        );
        let partition = self.manifest.partition("prefix", 0);
        partition.log_start = LOG_START;
        partition.rows.retain(|row| row.offset >= LOG_START);
    }

    /// Runs of rolled segments and of the active one, in several backlog files.
    fn backlog(&mut self, broker: &Broker) {
        self.create("backlog", 1, &[SMALL_SEGMENTS]);
        defer(broker.data_dir(), &["backlog-0"], || {
            for _ in 0..4 {
                let records = vec![(None, Some("x".repeat(RUN_BYTES)))];
                self.append(("backlog", 0), NONE, None, records);
            }
        });
    }

    fn groups(&mut self) {
        groups::find_coordinator(self.wire, "classic");
        let request =
            groups::join_request("classic", "", "codecs").with_session_timeout_ms(TIMEOUT_MS);
        let joined = groups::join(self.wire, 9, request);
        assert_eq!(groups::sync(self.wire, &joined, "classic").error_code, 0);
        let (id, generation) = (joined.member_id.to_string(), joined.generation_id);
        self.group("classic", Member::Classic { id, generation }, [3, 4]);

        groups::find_coordinator(self.wire, "consumer");
        let mut consumer = Consumer::new("member", "consumer");
        consumer.apply_response(&self.wire.call(1, &consumer.full_heartbeat("codecs")));
        assert_eq!(consumer.partitions().count(), 2);
        let Consumer { id, epoch, .. } = consumer;
        self.group("consumer", Member::Consumer { id, epoch }, [5, 6]);
    }

    fn group(&mut self, group: &str, member: Member, offsets: [i64; 2]) {
        groups::find_coordinator(self.wire, group);
        let committer = match &member {
            Member::None => (-1, ""),
            Member::Classic { id, generation } => (*generation, id.as_str()),
            Member::Consumer { id, epoch } => (*epoch, id.as_str()),
        };
        for offset in (0..).zip(offsets) {
            let request = groups::commit_request(group, committer, "codecs", &[offset]);
            assert_eq!(
                self.wire.call(9, &request).topics[0].partitions[0].error_code,
                0
            );
        }
        let offsets = offsets.to_vec();
        self.manifest
            .groups
            .insert(group.into(), Group { member, offsets });
    }

    fn finished_transactions(&mut self, prefix: &str) {
        for (suffix, commit) in [("committed", true), ("aborted", false)] {
            let id = format!("{prefix}-{suffix}");
            self.begin_transaction(&id);
            self.end_transaction(&id, commit);
        }
    }

    fn begin_transaction(&mut self, id: &str) {
        transactions::find_coordinator(self.wire, id);
        let producer =
            transactions::init(self.wire, 4, &transactions::init_request(id, TIMEOUT_MS));
        let session = (producer.producer_id.0, producer.producer_epoch);
        assert_eq!(
            transactions::add(self.wire, id, session, "transactions", &[0]),
            0
        );
        let transaction = Transaction {
            session,
            state: "Ongoing".into(),
            group_offset: 10 + self.manifest.transactions.len() as i64,
        };
        self.commit_offset_in(id, &transaction);
        self.manifest.transactions.insert(id.into(), transaction);
        let partition = self.manifest.partition("transactions", 0);
        partition.open_from = Some(partition.log_end);
        self.append(
            ("transactions", 0),
            TRANSACTIONAL,
            Some((session.0, session.1, 0)),
            small(id),
        );
    }

    fn commit_offset_in(&mut self, id: &str, transaction: &Transaction) {
        groups::find_coordinator(self.wire, "transactional");
        let (producer_id, epoch) = transaction.session;
        let add = AddOffsetsToTxnRequest::default()
            .with_transactional_id(transactional_id(id))
            .with_producer_id(producer_id.into())
            .with_producer_epoch(epoch)
            .with_group_id(group_id("transactional"));
        assert_eq!(self.wire.call(3, &add).error_code, 0);
        let partition = TxnOffsetCommitRequestPartition::default()
            .with_committed_offset(transaction.group_offset)
            .with_committed_metadata(Some(text("said")));
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(name("codecs"))
            .with_partitions(vec![partition]);
        let commit = TxnOffsetCommitRequest::default()
            .with_transactional_id(add.transactional_id)
            .with_producer_id(add.producer_id)
            .with_producer_epoch(epoch)
            .with_group_id(add.group_id)
            .with_topics(vec![topic]);
        assert_eq!(
            self.wire.call(3, &commit).topics[0].partitions[0].error_code,
            0
        );
    }

    fn end_transaction(&mut self, id: &str, commit: bool) {
        let transaction = self.manifest.transactions.get_mut(id).unwrap();
        let (session, group_offset) = (transaction.session, transaction.group_offset);
        assert_eq!(
            transactions::end(self.wire, 4, id, session, commit).error_code,
            0
        );
        let state = if commit {
            "CompleteCommit"
        } else {
            "CompleteAbort"
        };
        transactions::await_state(self.wire, id, state);
        transaction.state = state.into();
        let partition = self.manifest.partition("transactions", 0);
        partition.log_end += 1; // the marker
        let first_offset = partition.open_from.take().unwrap();
        if commit {
            self.manifest
                .groups
                .get_mut("transactional")
                .unwrap()
                .offsets[0] = group_offset;
        } else {
            partition.aborted.push((session.0, first_offset));
        }
    }

    fn create(&mut self, topic: &str, partitions: i32, configs: &[(&str, &str)]) {
        let created = Topic {
            id: calls::create_topic_with(self.wire, topic, partitions, configs).to_string(),
            configs: configs
                .iter()
                .map(|&(key, value)| (key.into(), value.into()))
                .collect(),
            partitions: vec![Partition::default(); partitions as usize],
        };
        self.manifest.topics.insert(topic.into(), created);
    }

    fn alter_topic(&mut self, topic: &str, key: &str, value: &str) {
        let entry = AlterableConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)));
        let resource = AlterConfigsResource::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(text(topic))
            .with_configs(vec![entry]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        assert_eq!(self.wire.call(1, &request).responses[0].error_code, 0);
        let configs = &mut self.manifest.topics.get_mut(topic).unwrap().configs;
        configs.insert(key.into(), value.into());
    }

    /// Sends one batch. Each value gets its offset appended, so that no two are equal.
    fn append(
        &mut self,
        (topic, index): (&str, i32),
        attributes: i16,
        producer: Option<(i64, i16, i32)>,
        records: Vec<KeyValue>,
    ) {
        let producer_id = producer.map(|(id, ..)| id);
        let transaction = self
            .manifest
            .transactions
            .iter()
            .find(|(_, it)| Some(it.session.0) == producer_id)
            .map(|(id, _)| transactional_id(id));
        let partition = self.manifest.partition(topic, index);
        let row = |(delta, (key, value)): (i32, KeyValue)| {
            let offset = partition.log_end + i64::from(delta);
            Row {
                offset,
                timestamp_ms: BASE_TIMESTAMP_MS + offset,
                key,
                value: value.map(|value| format!("{value} {topic}-{index}@{offset}")),
                attributes,
                producer: producer.map(|(id, epoch, first)| (id, epoch, first + delta)),
            }
        };
        let rows: Vec<Row> = (0..).zip(records).map(row).collect();
        if let (Some(id), None) = (producer_id, &transaction) {
            partition.last_batches.insert(id, rows.clone());
        }
        let request = calls::produce_request(topic, index, -1, encode(&rows))
            .with_transactional_id(transaction);
        let response = self.wire.call(11, &request);
        let result = &response.responses[0].partition_responses[0];
        assert_eq!(
            (result.error_code, result.base_offset),
            (0, partition.log_end),
            "{topic}-{index}"
        );
        partition.log_end += rows.len() as i64;
        partition.rows.extend(rows);
    }
}
