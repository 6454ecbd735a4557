//! rskafka, which supports partitions but not groups. `scenario.py` above this folder defines its commands.

use std::collections::BTreeMap;
use std::error::Error;

use chrono::DateTime;
use rskafka::client::partition::{
    Compression, OffsetAt, PartitionClient, UnknownTopicHandling::Retry,
};
use rskafka::client::{Client, ClientBuilder};
use rskafka::record::RecordAndOffset;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, stdin};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const TIMEOUT_MS: i32 = 30_000;

#[derive(Deserialize)]
struct Request {
    #[serde(rename = "do")]
    action: String,
    #[serde(default)]
    topic: String,
    #[serde(default)]
    partitions: i32,
    #[serde(default)]
    records: Vec<Record>,
}

#[derive(Deserialize, Serialize)]
struct Record {
    partition: i32,
    #[serde(default)]
    offset: i64,
    timestamp: i64,
    key: Option<String>,
    value: Option<String>,
    headers: BTreeMap<String, String>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let client = ClientBuilder::new(vec![words[0].clone()]).build().await?;
    if let Some(topic) = words.get(1) {
        return read(&client, topic).await;
    }
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        println!("{}", answer(&client, serde_json::from_str(&line)?).await?);
    }
    Ok(())
}

async fn answer(client: &Client, request: Request) -> Result<Value> {
    let topic = request.topic;
    let controller = client.controller_client()?;
    match request.action.as_str() {
        "create" => {
            controller
                .create_topic(topic, request.partitions, -1, TIMEOUT_MS)
                .await?
        }
        "produce" => produce(client, &topic, request.records).await?,
        "list" => {
            let topics = client.list_topics().await?;
            let names: Vec<String> = topics.into_iter().map(|topic| topic.name).collect();
            return Ok(json!({ "topics": names }));
        }
        "describe" => return describe(client, &topic).await,
        "delete" => controller.delete_topic(topic, TIMEOUT_MS).await?,
        other => return Err(format!("unknown: {other}").into()),
    }
    Ok(json!({}))
}

async fn produce(client: &Client, topic: &str, records: Vec<Record>) -> Result<()> {
    let mut batches: BTreeMap<(i32, String), Vec<rskafka::record::Record>> = BTreeMap::new();
    let mut order = Vec::new();
    for record in records {
        let place = (record.partition, record.headers["codec"].clone());
        if !batches.contains_key(&place) {
            order.push(place.clone());
        }
        let headers = record.headers.into_iter();
        batches
            .entry(place)
            .or_default()
            .push(rskafka::record::Record {
                key: record.key.map(String::into_bytes),
                value: record.value.map(String::into_bytes),
                headers: headers
                    .map(|(name, value)| (name, value.into_bytes()))
                    .collect(),
                timestamp: DateTime::from_timestamp_millis(record.timestamp).ok_or("timestamp")?,
            });
    }
    for place in order {
        let batch = batches.remove(&place).ok_or("batch")?;
        let compression = match place.1.as_str() {
            "gzip" => Compression::Gzip,
            "snappy" => Compression::Snappy,
            "lz4" => Compression::Lz4,
            "zstd" => Compression::Zstd,
            _ => Compression::NoCompression,
        };
        let partition = client.partition_client(topic, place.0, Retry).await?;
        partition.produce(batch, compression).await?;
    }
    Ok(())
}

async fn describe(client: &Client, topic: &str) -> Result<Value> {
    let partitions = partitions(client, topic).await?;
    let (mut first, mut last) = (BTreeMap::new(), BTreeMap::new());
    for partition in &partitions {
        let number = partition.partition();
        first.insert(number, partition.get_offset(OffsetAt::Earliest).await?);
        last.insert(number, partition.get_offset(OffsetAt::Latest).await?);
    }
    Ok(json!({ "partitions": partitions.len(), "first": first, "last": last }))
}

async fn partitions(client: &Client, topic: &str) -> Result<Vec<PartitionClient>> {
    let topics = client.list_topics().await?;
    let known = topics
        .into_iter()
        .find(|it| it.name == topic)
        .ok_or("topic")?;
    let mut found = Vec::new();
    for partition in known.partitions {
        found.push(client.partition_client(topic, partition, Retry).await?);
    }
    Ok(found)
}

/// Reads all partitions until the input ends.
async fn read(client: &Client, topic: &str) -> Result<()> {
    for partition in partitions(client, topic).await? {
        tokio::spawn(async move {
            let earliest = partition.get_offset(OffsetAt::Earliest).await;
            let mut offset = earliest.expect("the log start offset");
            loop {
                let (records, _) = partition
                    .fetch_records(offset, 1..1_000_000, 500)
                    .await
                    .expect("a fetch");
                for record in records {
                    offset = record.offset + 1;
                    say(partition.partition(), record);
                }
            }
        });
    }
    stdin().read_to_end(&mut Vec::new()).await?;
    Ok(())
}

fn say(partition: i32, read: RecordAndOffset) {
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("UTF-8");
    let record = Record {
        partition,
        offset: read.offset,
        timestamp: read.record.timestamp.timestamp_millis(),
        key: read.record.key.map(text),
        value: read.record.value.map(text),
        headers: read
            .record
            .headers
            .into_iter()
            .map(|(name, value)| (name, text(value)))
            .collect(),
    };
    println!("{}", json!(record));
}
