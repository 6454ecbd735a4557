//! DescribeAcls, CreateAcls and DeleteAcls.

use std::collections::BTreeSet;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse,
};

use super::AdminAccess;
use super::security_changes::{authorize_cluster, commit};
use crate::broker::context::RequestContext;
use crate::broker::errors::{Refusal, ResponseError, error_fields, text};
use ringmain_base::limits::{ACLS_BYTES_MAX, SECURITY_CHANGES_PER_REQUEST_MAX};
use ringmain_io::executor::yield_if_needed;
use ringmain_security::acl::{
    Acl, AclFilter, AclSet, CLUSTER, Operation, PatternFilter, PatternType, Permission,
    ResourceType, check_host,
};
use ringmain_security::image::SecurityChange;

/// Codes that are valid only in filters. MATCH is a pattern type.
const ANY: i8 = 1;
const MATCH: i8 = 2;

/// Checking whether to yield costs more than comparing an ACL.
const ACLS_PER_YIELD: usize = 256;

fn check_access(context: &RequestContext, operation: Operation) -> Result<(), Refusal> {
    if !context.has_authorizer() {
        return Err(Refusal::new(
            ResponseError::SecurityDisabled,
            "No Authorizer is configured on the broker. Set authorizer.class.name.",
        ));
    }
    authorize_cluster(context, operation)
}

/// Returns `None` if the filter has an unknown code.
fn parse_filter(filter: &DeleteAclsFilter) -> Option<AclFilter<'_>> {
    fn any_or<T>(code: i8, from_code: fn(i8) -> Option<T>) -> Option<Option<T>> {
        if code == ANY {
            Some(None)
        } else {
            from_code(code).map(Some)
        }
    }
    Some(AclFilter {
        resource: any_or(filter.resource_type_filter, ResourceType::from_code)?,
        pattern: match filter.pattern_type_filter {
            ANY => PatternFilter::Any,
            MATCH => PatternFilter::Match,
            code => PatternFilter::Only(PatternType::from_code(code)?),
        },
        name: filter.resource_name_filter.as_deref(),
        principal: filter.principal_filter.as_deref(),
        host: filter.host_filter.as_deref(),
        operation: any_or(filter.operation, Operation::from_code)?,
        permission: any_or(filter.permission_type, Permission::from_code)?,
    })
}

async fn find<'a>(acls: &'a AclSet, filter: AclFilter<'a>) -> Vec<&'a Acl> {
    let mut found = Vec::new();
    for (count, acl) in acls.candidates(&filter).enumerate() {
        if count.is_multiple_of(ACLS_PER_YIELD) {
            yield_if_needed().await;
        }
        if filter.matches(acl) {
            found.push(acl);
        }
    }
    found
}

pub(crate) async fn handle_describe(
    broker: &AdminAccess,
    context: &RequestContext,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    if let Err(refusal) = check_access(context, Operation::Describe) {
        return DescribeAclsResponse::default()
            .with_error_code(refusal.code.code())
            .with_error_message(Some(refusal.message));
    }
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(request.resource_type_filter)
        .with_resource_name_filter(request.resource_name_filter)
        .with_pattern_type_filter(request.pattern_type_filter)
        .with_principal_filter(request.principal_filter)
        .with_host_filter(request.host_filter)
        .with_operation(request.operation)
        .with_permission_type(request.permission_type);
    // A later version's code matches nothing, as in Kafka.
    let Some(filter) = parse_filter(&filter) else {
        return DescribeAclsResponse::default();
    };
    let _permit = broker.describing.acquire(1).await;
    let image = broker.image();
    let found = find(&image.security().acls, filter).await;
    let mut resources = Vec::new();
    for acls in
        found.chunk_by(|a, b| (a.resource, a.pattern, &a.name) == (b.resource, b.pattern, &b.name))
    {
        let mut resource = DescribeAclsResource::default()
            .with_resource_type(acls[0].resource as i8)
            .with_resource_name(text(&acls[0].name))
            .with_pattern_type(acls[0].pattern as i8);
        for acl in acls {
            yield_if_needed().await;
            resource.acls.push(
                AclDescription::default()
                    .with_principal(text(&acl.principal))
                    .with_host(text(&acl.host))
                    .with_operation(acl.operation as i8)
                    .with_permission_type(acl.permission as i8),
            );
        }
        resources.push(resource);
    }
    DescribeAclsResponse::default().with_resources(resources)
}

pub(crate) async fn handle_create(
    broker: &AdminAccess,
    context: &RequestContext,
    request: CreateAclsRequest,
) -> CreateAclsResponse {
    let accepted = check_access(context, Operation::Alter)
        .and_then(|()| check_no_filter_codes(&request.creations));
    let mut changes = Vec::new();
    for creation in &request.creations {
        yield_if_needed().await;
        let acl = accepted.clone().and_then(|()| parse_creation(creation));
        changes.push(acl.map(SecurityChange::AclCreated));
    }
    let results = commit(broker, context, changes, false).await;
    let results = results
        .into_iter()
        .map(error_fields)
        .map(|(code, message)| {
            AclCreationResult::default()
                .with_error_code(code)
                .with_error_message(message)
        });
    CreateAclsResponse::default().with_results(results.collect())
}

/// Rejects creations with a filter-only code (ANY or MATCH). As in Kafka, the whole request fails.
fn check_no_filter_codes(creations: &[AclCreation]) -> Result<(), Refusal> {
    let is_filter = |it: &AclCreation| {
        [
            it.resource_type,
            it.resource_pattern_type,
            it.operation,
            it.permission_type,
        ]
        .contains(&ANY)
            || it.resource_pattern_type == MATCH
    };
    if creations.iter().any(is_filter) {
        let message = "ANY and MATCH are only for filters; no ACL of the request was created.";
        return Err(Refusal::new(ResponseError::UnknownServerError, message));
    }
    Ok(())
}

fn parse_creation(creation: &AclCreation) -> Result<Acl, Refusal> {
    fn known<T>(field: &str, code: i8, from_code: fn(i8) -> Option<T>) -> Result<T, Refusal> {
        from_code(code).ok_or_else(|| Refusal::invalid(&format!("Invalid {field} {code}")))
    }
    let acl = Acl {
        resource: known(
            "resourceType",
            creation.resource_type,
            ResourceType::from_code,
        )?,
        pattern: known(
            "patternType",
            creation.resource_pattern_type,
            PatternType::from_code,
        )?,
        operation: known("operation", creation.operation, Operation::from_code)?,
        permission: known(
            "permissionType",
            creation.permission_type,
            Permission::from_code,
        )?,
        name: creation.resource_name.to_string(),
        principal: creation.principal.to_string(),
        host: creation.host.to_string(),
    };
    if acl.resource == ResourceType::Cluster && acl.name != CLUSTER {
        return Err(Refusal::invalid(&format!(
            "The only valid name for the CLUSTER resource is {CLUSTER}"
        )));
    }
    if acl.name.is_empty() {
        return Err(Refusal::invalid("Invalid empty resource name"));
    }
    if !acl.principal.contains(':') {
        let name = &acl.principal;
        return Err(Refusal::invalid(&format!(
            "Could not parse principal from `{name}`; write User:{name}."
        )));
    }
    check_host(&acl.host).map_err(|message| Refusal::invalid(&message))?;
    Ok(acl)
}

/// Filters are matched here, where a long search can yield. The quorum thread gets only the ACLs to remove.
pub(crate) async fn handle_delete(
    broker: &AdminAccess,
    context: &RequestContext,
    request: DeleteAclsRequest,
) -> DeleteAclsResponse {
    let results = delete(broker, context, &request.filters).await;
    let results =
        results.unwrap_or_else(|refusal| vec![filter_result(Err(refusal)); request.filters.len()]);
    DeleteAclsResponse::default().with_filter_results(results)
}

async fn delete(
    broker: &AdminAccess,
    context: &RequestContext,
    filters: &[DeleteAclsFilter],
) -> Result<Vec<DeleteAclsFilterResult>, Refusal> {
    check_access(context, Operation::Alter)?;
    // An ACL that was just created through another node must not survive.
    broker.control.await_current_image().await?;
    let image = broker.image();
    let (mut results, mut matched, mut listed_bytes) = (Vec::new(), BTreeSet::new(), 0);
    for filter in filters {
        yield_if_needed().await;
        let Some(filter) = parse_filter(filter) else {
            let message = "The filter has an unknown resource type, pattern type, operation or permission type.";
            results.push(filter_result(Err(Refusal::invalid(message))));
            continue;
        };
        let mut listed = Vec::new();
        for acl in find(&image.security().acls, filter).await {
            yield_if_needed().await;
            matched.insert(acl);
            listed_bytes += acl.memory_bytes();
            check_deletion_size(matched.len(), listed_bytes)?;
            listed.push(matching_acl(acl));
        }
        results.push(filter_result(Ok(())).with_matching_acls(listed));
    }
    let changes = matched
        .into_iter()
        .map(|acl| Ok(SecurityChange::AclRemoved(acl.clone())));
    // Removals succeed or fail together.
    for result in commit(broker, context, changes.collect(), false).await {
        result?;
    }
    Ok(results)
}

/// The response lists an ACL once for each filter that matches it, so its size has a limit of its own.
fn check_deletion_size(acl_count: usize, listed_bytes: usize) -> Result<(), Refusal> {
    let message = if acl_count > SECURITY_CHANGES_PER_REQUEST_MAX {
        format!(
            "Cannot remove more than {SECURITY_CHANGES_PER_REQUEST_MAX} ACLs in one request; use narrower filters."
        )
    } else if listed_bytes > ACLS_BYTES_MAX {
        "The filters match the same ACLs too often for one response; use fewer filters.".to_owned()
    } else {
        return Ok(());
    };
    Err(Refusal::new(ResponseError::PolicyViolation, &message))
}

fn filter_result(result: Result<(), Refusal>) -> DeleteAclsFilterResult {
    let (code, message) = error_fields(result);
    DeleteAclsFilterResult::default()
        .with_error_code(code)
        .with_error_message(message)
}

fn matching_acl(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.resource as i8)
        .with_resource_name(text(&acl.name))
        .with_pattern_type(acl.pattern as i8)
        .with_principal(text(&acl.principal))
        .with_host(text(&acl.host))
        .with_operation(acl.operation as i8)
        .with_permission_type(acl.permission as i8)
}
