//! Client metrics. As in Kafka, every authenticated client may push them.

use kafka_protocol::messages::{GetTelemetrySubscriptionsRequest, PushTelemetryRequest};

use super::{Call, Rule};
use crate::broker::telemetry;

impl Rule for GetTelemetrySubscriptionsRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        telemetry::get_subscriptions(call, self).await
    }
}

impl Rule for PushTelemetryRequest {
    async fn serve(self, call: Call<'_>) -> Self::Response {
        telemetry::push(call, self).await
    }
}
