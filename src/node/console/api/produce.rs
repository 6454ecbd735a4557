//! Writes one record.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::{CHANGE_TIMEOUT_MS, check_partition, check_topic_name, find_topic, internal_topics};
use crate::console::{ApiError, Json, Need, Path, Session};
use ringmain_base::TimestampMs;
use ringmain_client::Cluster;
use ringmain_client::producer::OutgoingRecord;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewRecord {
    partition: Option<i32>,
    key: Option<String>,
    /// Must be present: a forgotten value would be a tombstone.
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
}

impl Encoding {
    fn decode(self, field: &str, text: Option<String>) -> Result<Option<Vec<u8>>, ApiError> {
        let decoded = text.map(|text| match self {
            Self::Text => Ok(text.into_bytes()),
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
    let key = encoding.decode("`key`", body.key)?;
    let value = encoding.decode("`value`", body.value)?;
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
