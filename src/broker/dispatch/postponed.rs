//! Requests whose large response found no memory. They wait without it, and are then answered anew. So many clients that
//! ask for all metadata over a slow link neither stop their core nor have to be disconnected.

use std::rc::Rc;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;

use super::{BrokerOutcome, Request, answer};
use crate::broker::Broker;
use crate::broker::authorization::Call;
use crate::broker::context::RequestContext;
use crate::net::{ConnectionContext, Outcome, Reply, ReplyCharge};
use crate::protocol::frame::RequestHeader;

/// A request waits outside of the network budget, which producers need.
const BODY_BYTES_MAX: usize = 64 << 10;

pub(super) struct Postponed {
    pub broker: Rc<Broker>,
    pub context: RequestContext,
    pub connection: ConnectionContext,
    pub header: RequestHeader,
    pub body: Bytes,
}

impl Request<'_> {
    /// Whether serving it twice is the same as serving it once.
    pub(super) fn is_repeatable(&self, api: ApiKey) -> bool {
        self.body.len() <= BODY_BYTES_MAX
            && matches!(
                api,
                ApiKey::ConsumerGroupDescribe
                    | ApiKey::DescribeAcls
                    | ApiKey::DescribeClientQuotas
                    | ApiKey::DescribeConfigs
                    | ApiKey::DescribeGroups
                    | ApiKey::DescribeLogDirs
                    | ApiKey::DescribeProducers
                    | ApiKey::DescribeShareGroupOffsets
                    | ApiKey::DescribeTopicPartitions
                    | ApiKey::DescribeTransactions
                    | ApiKey::DescribeUserScramCredentials
                    | ApiKey::ListConfigResources
                    | ApiKey::ListGroups
                    | ApiKey::ListOffsets
                    | ApiKey::ListPartitionReassignments
                    | ApiKey::ListTransactions
                    | ApiKey::Metadata
                    | ApiKey::OffsetFetch
                    | ApiKey::ShareGroupDescribe
            )
    }
}

impl Postponed {
    /// `bytes` is the size of the response that was dropped.
    pub async fn answer(
        self,
        api: ApiKey,
        mut bytes: usize,
        charge: Rc<ReplyCharge>,
    ) -> BrokerOutcome {
        let request = Request {
            header: &self.header,
            trace: charge.trace(),
            body: self.body,
            _permits: Vec::new(),
        };
        loop {
            let _first = charge.wait_for_turn(bytes).await;
            let call = Call {
                broker: &self.broker,
                context: &self.context,
                connection: &self.connection,
                header: &self.header,
            };
            match answer(api, call, &request).await {
                Ok(response) if !charge.admit_repeatable(response.len()) => bytes = response.len(),
                Ok(response) => return Outcome::Reply(Reply::from_bytes(response)),
                Err(reason) => return Outcome::Close(reason),
            }
        }
    }
}
