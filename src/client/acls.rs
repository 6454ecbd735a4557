//! DescribeAcls, CreateAcls and DeleteAcls, versions 2 and 3.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{ApiKey, CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

use super::cluster::Cluster;
use super::connection::Client;
use super::error::ClientError;
use super::responses::{Status, read_structs, text};
use ringmain_base::compact::SortCompact;
use ringmain_protocol::wire::{Reader, WireError};
use ringmain_security::acl::{Acl, Operation, PatternType, Permission, ResourceType};

/// The wildcard value of every enum in an ACL filter.
const ANY: i8 = 1;

/// Limits the memory for resource names: a response has each name once, but every ACL gets a copy.
const NAME_COPIES_BYTES_MAX: usize = 256 << 20;

/// Well below the number of changes that a broker accepts in one request.
const ACLS_PER_REQUEST: usize = 1000;

impl Cluster {
    /// Returns the ACLs that were changed, and the error that prevented the remaining changes.
    pub fn change_acls(
        &mut self,
        acls: &[Acl],
        what: &str,
        request: impl Fn(&mut Client, &[Acl]) -> Result<Vec<Status>, ClientError>,
    ) -> (Vec<Acl>, Result<(), ClientError>) {
        let mut changed = Vec::new();
        let outcome = acls.chunks(ACLS_PER_REQUEST).try_for_each(|chunk| {
            let mut pending = chunk.to_vec();
            self.with_failover(|cluster| {
                let mut results = request(cluster.home(), &pending)?.into_iter();
                let mut outcome = Ok(());
                for acl in std::mem::take(&mut pending) {
                    let result = Status::first(&mut results).check(what, &[]);
                    match result {
                        Ok(()) => changed.push(acl),
                        Err(_) => pending.push(acl),
                    }
                    outcome = outcome.and(result);
                }
                outcome
            })
        });
        changed.sort_compact();
        (changed, outcome)
    }

    /// Waits briefly for a committed change to propagate to the brokers.
    pub fn await_acls(&self, acls: &[Acl], should_exist: bool) {
        if acls.is_empty() {
            return;
        }
        self.await_brokers(|client| {
            let mut shown = client.acls()?;
            shown.sort_compact();
            Ok(acls
                .iter()
                .all(|it| shown.binary_search(it).is_ok() == should_exist))
        });
    }
}

impl Client {
    /// Returns all ACLs, unordered.
    pub fn acls(&mut self) -> Result<Vec<Acl>, ClientError> {
        const WHAT: &str = "cannot list ACLs";
        let api = ApiKey::DescribeAcls;
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(ANY)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(ANY)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        let (status, resources) =
            self.call_and_read(api, self.version(api, 2, 3)?, &request, |reader| {
                let (status, mut name_bytes) = (Status::read(reader)?, 0);
                Ok((
                    status,
                    read_structs(reader, |it| read_resource(it, &mut name_bytes))?,
                ))
            })?;
        status.check(WHAT, &[])?;
        let acls: Option<Vec<Acl>> = resources.into_iter().flatten().collect();
        acls.ok_or_else(|| {
            let reason = "one is of a kind that this version does not know; use a newer `ringmain`";
            ClientError::refused(WHAT, ResponseError::UnsupportedVersion.code(), Some(reason))
        })
    }

    /// Returns a result for each ACL. An existing ACL is not an error.
    pub fn create_acls(&mut self, acls: &[Acl]) -> Result<Vec<Status>, ClientError> {
        let api = ApiKey::CreateAcls;
        let creations = acls.iter().map(|acl| {
            AclCreation::default()
                .with_resource_type(acl.resource as i8)
                .with_resource_name(text(&acl.name))
                .with_resource_pattern_type(acl.pattern as i8)
                .with_principal(text(&acl.principal))
                .with_host(text(&acl.host))
                .with_operation(acl.operation as i8)
                .with_permission_type(acl.permission as i8)
        });
        let request = CreateAclsRequest::default().with_creations(creations.collect());
        self.call_and_read(api, self.version(api, 2, 3)?, &request, |reader| {
            read_structs(reader, Status::read)
        })
    }

    /// Deletes exact matches only, and returns a result for each ACL. A missing ACL is not an error.
    pub fn delete_acls(&mut self, acls: &[Acl]) -> Result<Vec<Status>, ClientError> {
        let api = ApiKey::DeleteAcls;
        let filters = acls.iter().map(|acl| {
            DeleteAclsFilter::default()
                .with_resource_type_filter(acl.resource as i8)
                .with_resource_name_filter(Some(text(&acl.name)))
                .with_pattern_type_filter(acl.pattern as i8)
                .with_principal_filter(Some(text(&acl.principal)))
                .with_host_filter(Some(text(&acl.host)))
                .with_operation(acl.operation as i8)
                .with_permission_type(acl.permission as i8)
        });
        let request = DeleteAclsRequest::default().with_filters(filters.collect());
        self.call_and_read(api, self.version(api, 2, 3)?, &request, |reader| {
            read_structs(reader, read_deletion)
        })
    }
}

/// Yields `None` for an ACL with an unknown enum code.
fn read_resource(
    reader: &mut Reader<'_>,
    name_bytes: &mut usize,
) -> Result<Vec<Option<Acl>>, WireError> {
    let start = reader.position();
    let resource = ResourceType::from_code(reader.read_i8()?);
    let name = reader.read_string(true)?;
    let pattern = PatternType::from_code(reader.read_i8()?);
    read_structs(reader, |reader| {
        *name_bytes += name.len();
        if *name_bytes > NAME_COPIES_BYTES_MAX {
            let value = name.len() as i64;
            return Err(WireError::Length { at: start, value });
        }
        let (principal, host) = (reader.read_string(true)?, reader.read_string(true)?);
        let operation = Operation::from_code(reader.read_i8()?);
        let permission = Permission::from_code(reader.read_i8()?);
        let codes = resource.zip(pattern).zip(operation.zip(permission));
        Ok(
            codes.map(|((resource, pattern), (operation, permission))| Acl {
                resource,
                principal: principal.to_owned(),
                pattern,
                name: name.to_owned(),
                host: host.to_owned(),
                operation,
                permission,
            }),
        )
    })
}

/// Returns the first error of a filter or of its matching ACLs.
fn read_deletion(reader: &mut Reader<'_>) -> Result<Status, WireError> {
    let status = Status::read(reader)?;
    let matches = read_structs(reader, |reader| {
        let status = Status::read(reader)?;
        reader.read_i8()?; // resource type
        reader.read_string(true)?; // resource name
        reader.read_i8()?; // pattern type
        reader.read_string(true)?; // principal
        reader.read_string(true)?; // host
        reader.take(2)?; // operation, permission
        Ok(status)
    })?;
    Ok(matches.into_iter().find(Status::is_error).unwrap_or(status))
}
