//! The registrations of brokers and controllers, and brokers' dynamic settings.

use kafka_protocol::ResponseError::{
    BrokerIdNotRegistered, InvalidRequest, MismatchedEndpointType,
};
use kafka_protocol::messages::{ApiKey, BrokerId, DescribeClusterRequest, UnregisterBrokerRequest};

use super::configs::{ConfigChange, Resource};
use super::connection::Client;
use super::error::ClientError;
use super::metadata::{BrokerInfo, ClusterInfo, address};
use super::responses::Status;
use ringmain_base::compact::SortCompact;
use ringmain_config::cluster::CORDONED;

#[derive(Debug, Clone)]
pub struct RegisteredBroker {
    pub id: i32,
    /// `HOST:PORT`
    pub address: String,
    pub rack: Option<String>,
    pub is_fenced: bool,
}

impl Client {
    /// Unlike Metadata, includes fenced brokers.
    pub fn registered_brokers(&mut self) -> Result<Vec<RegisteredBroker>, ClientError> {
        let request = DescribeClusterRequest::default().with_include_fenced_brokers(true);
        let (_, brokers) = self.describe_cluster(2, &request, "cannot list the brokers")?;
        Ok(brokers)
    }

    /// Queries a controller listener. `brokers` lists all voters, running or not, and `controller` is the active one.
    pub(super) fn controllers(&mut self) -> Result<ClusterInfo, ClientError> {
        const CONTROLLERS: i8 = 2;
        if self.offers(ApiKey::Metadata) {
            let what = format!("cannot use {}", self.address());
            let reason = "it is a broker's client listener; give it as --bootstrap";
            let code = MismatchedEndpointType.code();
            return Err(ClientError::refused(what, code, Some(reason)));
        }
        let request = DescribeClusterRequest::default().with_endpoint_type(CONTROLLERS);
        let (info, _) = self.describe_cluster(1, &request, "cannot list the controllers")?;
        Ok(info)
    }

    /// DescribeCluster 1 or 2. Both results have the same nodes.
    fn describe_cluster(
        &mut self,
        version: i16,
        request: &DescribeClusterRequest,
        what: &str,
    ) -> Result<(ClusterInfo, Vec<RegisteredBroker>), ClientError> {
        let (mut info, mut registered) = (ClusterInfo::default(), Vec::new());
        let status = self.call_and_read(ApiKey::DescribeCluster, version, request, |reader| {
            let status = Status::read(reader)?;
            reader.read_i8()?; // endpoint type
            info.cluster_id = Some(reader.read_string(true)?.to_owned());
            info.controller = Some(reader.read_i32()?).filter(|it| *it >= 0);
            for _ in 0..reader.read_count(true, 11)? {
                let id = reader.read_i32()?;
                let address = address(reader.read_string(true)?, reader.read_i32()?);
                let rack = reader.read_nullable_string(true)?.map(str::to_owned);
                registered.push(RegisteredBroker {
                    id,
                    address: address.clone(),
                    rack: rack.clone(),
                    is_fenced: version >= 2 && reader.read_bool()?,
                });
                info.brokers.push(BrokerInfo { id, address, rack });
                reader.skip_tagged_fields(true)?;
            }
            Ok(status)
        })?;
        status.check(what, &[])?;
        info.brokers.sort_compact_by_key(|it| it.id);
        Ok((info, registered))
    }

    /// Succeeds if the broker is not registered, so that it can be retried.
    pub fn unregister_broker(&mut self, id: i32) -> Result<(), ClientError> {
        let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(id));
        self.call_and_read(ApiKey::UnregisterBroker, 0, &request, Status::read)?
            .check(
                &format!("cannot unregister node {id}"),
                &[BrokerIdNotRegistered],
            )
    }

    pub fn is_cordoned(&mut self, id: i32) -> Result<bool, ClientError> {
        match self.config_value(Resource::Broker(id), CORDONED) {
            // Kafka has no such setting, and a Kafka broker describes only its own settings.
            Err(ClientError::Refused { code, .. }) if code == InvalidRequest.code() => Ok(false),
            value => Ok(value?.as_deref() == Some("true")),
        }
    }

    pub fn set_cordoned(&mut self, id: i32, is_cordoned: bool) -> Result<(), ClientError> {
        match self.set_config(
            Resource::Broker(id),
            CORDONED,
            is_cordoned.then_some("true"),
        ) {
            // An unregistered broker is assigned no replicas anyway.
            Err(ClientError::Refused { code, .. })
                if is_cordoned && code == BrokerIdNotRegistered.code() =>
            {
                Ok(())
            }
            result => result,
        }
    }

    /// Returns once this broker has all previously committed metadata, by sending an empty change through the quorum.
    pub fn sync_metadata(&mut self) -> Result<(), ClientError> {
        self.alter_configs(
            Resource::BrokerDefault,
            &[],
            "cannot read the current metadata",
        )
    }

    pub fn config_value(
        &mut self,
        resource: Resource<'_>,
        name: &str,
    ) -> Result<Option<String>, ClientError> {
        let entries = self.describe_configs(resource, Some(&[name]))?;
        Ok(entries
            .into_iter()
            .find(|it| it.name == name)
            .and_then(|it| it.value))
    }

    /// `None` deletes the setting.
    pub fn set_config(
        &mut self,
        resource: Resource<'_>,
        name: &str,
        value: Option<&str>,
    ) -> Result<(), ClientError> {
        let change = match value {
            Some(value) => ConfigChange::Set(name.to_owned(), value.to_owned()),
            None => ConfigChange::Unset(name.to_owned()),
        };
        self.alter_configs(
            resource,
            &[change],
            &format!("cannot change `{name}` of {resource}"),
        )
    }
}
