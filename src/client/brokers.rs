//! Brokers' registrations and dynamic settings.

use kafka_protocol::ResponseError::{BrokerIdNotRegistered, InvalidRequest};
use kafka_protocol::messages::{ApiKey, BrokerId, DescribeClusterRequest, UnregisterBrokerRequest};

use super::configs::{ConfigChange, Resource};
use super::connection::Client;
use super::error::ClientError;
use super::metadata::address;
use super::responses::Status;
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
    /// Unlike Metadata, it has the fenced ones.
    #[doc(hidden)]
    pub fn registered_brokers(&mut self) -> Result<Vec<RegisteredBroker>, ClientError> {
        let request = DescribeClusterRequest::default().with_include_fenced_brokers(true);
        let (status, brokers) =
            self.call_and_read(ApiKey::DescribeCluster, 2, &request, |reader| {
                let status = Status::read(reader)?;
                reader.read_i8()?; // endpoint type
                reader.read_string(true)?; // cluster id
                reader.read_i32()?; // controller
                let mut brokers = Vec::new();
                for _ in 0..reader.read_count(true, 12)? {
                    let id = reader.read_i32()?;
                    let address = address(reader.read_string(true)?, reader.read_i32()?);
                    let rack = reader.read_nullable_string(true)?.map(str::to_owned);
                    brokers.push(RegisteredBroker {
                        id,
                        address,
                        rack,
                        is_fenced: reader.read_bool()?,
                    });
                    reader.skip_tagged_fields(true)?;
                }
                Ok((status, brokers))
            })?;
        status.check("cannot list the brokers", &[])?;
        Ok(brokers)
    }

    /// Succeeds if the broker is not registered, so that it can be retried.
    #[doc(hidden)]
    pub fn unregister_broker(&mut self, id: i32) -> Result<(), ClientError> {
        let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(id));
        self.call_and_read(ApiKey::UnregisterBroker, 0, &request, Status::read)?
            .check(
                &format!("cannot unregister node {id}"),
                &[BrokerIdNotRegistered],
            )
    }

    #[doc(hidden)]
    pub fn is_cordoned(&mut self, id: i32) -> Result<bool, ClientError> {
        match self.config_value(Resource::Broker(id), CORDONED) {
            // Kafka has no such setting, and describes no other broker.
            Err(ClientError::Refused { code, .. }) if code == InvalidRequest.code() => Ok(false),
            value => Ok(value?.as_deref() == Some("true")),
        }
    }

    #[doc(hidden)]
    pub fn set_cordoned(&mut self, id: i32, is_cordoned: bool) -> Result<(), ClientError> {
        match self.set_config(
            Resource::Broker(id),
            CORDONED,
            is_cordoned.then_some("true"),
        ) {
            // It gets no replicas anyway.
            Err(ClientError::Refused { code, .. })
                if is_cordoned && code == BrokerIdNotRegistered.code() =>
            {
                Ok(())
            }
            result => result,
        }
    }

    /// Returns once this broker has all metadata that was committed before: an empty change goes through the quorum too.
    #[doc(hidden)]
    pub fn sync_metadata(&mut self) -> Result<(), ClientError> {
        self.alter_configs(
            Resource::BrokerDefault,
            &[],
            "cannot read the current metadata",
        )
    }

    #[doc(hidden)]
    pub fn config_value(
        &mut self,
        resource: Resource<'_>,
        name: &str,
    ) -> Result<Option<String>, ClientError> {
        let entries = self.configs(resource, Some(&[name]))?;
        Ok(entries
            .into_iter()
            .find(|it| it.name == name)
            .and_then(|it| it.value))
    }

    /// `None` deletes the setting.
    #[doc(hidden)]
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
