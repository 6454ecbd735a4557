//! Writes one record.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::{CHANGE_TIMEOUT_MS, check_partition, check_topic_name, find_topic, internal_topics};
use crate::console::{ApiError, Json, Need, Path, Session};
use ringmain_base::TimestampMs;
use ringmain_client::Cluster;
use ringmain_client::producer::OutgoingRecord;
use ringmain_registry::client::RegistryClient;
use ringmain_registry::client::records::Encoder;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewRecord {
    partition: Option<i32>,
    key: Option<String>,
    /// Required, because an accidentally omitted value would be a tombstone.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<String>,
    #[serde(default)]
    headers: Vec<Header>,
    #[serde(default)]
    encoding: Encoding,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    key: String,
    value: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Encoding {
    #[default]
    Text,
    Base64,
    /// JSON for [`encode`]; headers are text.
    Schema,
}

impl Encoding {
    fn decode(self, field: &str, text: Option<String>) -> Result<Option<Vec<u8>>, ApiError> {
        let decoded = text.map(|text| match self {
            Self::Text | Self::Schema => Ok(text.into_bytes()),
            Self::Base64 => STANDARD.decode(text).map_err(|_| {
                ApiError::bad_request(format!(
                    "{field} is not base64; use the standard alphabet with padding, or the encoding `text`"
                ))
            }),
        });
        decoded.transpose()
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Produced {
    partition: i32,
    offset: i64,
}

pub(super) async fn produce(
    session: Session,
    Path(name): Path<String>,
    Json(body): Json<NewRecord>,
) -> Result<Json<Produced>, ApiError> {
    check_topic_name(&name)?;
    internal_topics::refuse(&name, "write to")?;
    let (encoding, partition) = (body.encoding, body.partition);
    let (key, value) = match encoding {
        Encoding::Schema => {
            session.require_changes()?;
            let topic = name.clone();
            let encode = move |client: &RegistryClient| {
                let key = body.key.map(|it| encode(client, &topic, "key", it));
                let value = body.value.map(|it| encode(client, &topic, "value", it));
                Ok((key.transpose()?, value.transpose()?))
            };
            session.registry(Need::Describe, encode).await?
        }
        _ => (
            encoding.decode("`key`", body.key)?,
            encoding.decode("`value`", body.value)?,
        ),
    };
    let mut headers = Vec::new();
    for header in body.headers {
        headers.push((
            header.key,
            encoding.decode("a header's value", header.value)?,
        ));
    }
    let need = Need::Change(format!("produce a record to topic {name}"));
    let produce = move |cluster: &mut Cluster| -> Result<_, ApiError> {
        let topic = find_topic(cluster, &name)?;
        partition.map_or(Ok(()), |it| check_partition(&topic, it))?;
        let headers: Vec<_> = headers
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_deref()))
            .collect();
        let record = OutgoingRecord {
            partition,
            timestamp: TimestampMs::now(),
            key: key.as_deref(),
            value: value.as_deref(),
            headers: &headers,
            place: 0,
        };
        let (partition, offset) = cluster.produce_one(&topic, &record, CHANGE_TIMEOUT_MS)?;
        Ok(Json(Produced { partition, offset }))
    };
    session.kafka(need, produce).await
}

/// Encodes with the latest schema of the topic's subject. Many topics have plain keys, so a key without a subject stays
/// text.
fn encode(
    client: &RegistryClient,
    topic: &str,
    part: &str,
    json: String,
) -> Result<Vec<u8>, ApiError> {
    let latest = match client.version(&format!("{topic}-{part}"), "latest") {
        Err(error) if error.status() == 404 && part == "key" => return Ok(json.into_bytes()),
        result => result?,
    };
    let encoder = Encoder {
        id: latest.id,
        schema: client.parse(&latest)?,
        message: None,
    };
    encoder.encode(&json).map_err(|reason| {
        ApiError::bad_request(format!(
            "the {part} does not match schema {}: {reason}",
            latest.id
        ))
    })
}
