//! Serves the requests of [`api`](super::api), each on a blocking thread.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_lite::future::block_on;
use kafka_protocol::ResponseError;
use serde::Serialize;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use super::api::{
    Changes, Copied, LinkStatus, Note, Report, Request, Verified, explain_unmirrored,
};
use super::source::{Access, ConnectError, Source};
use super::topics::{Matcher, Survey};
use super::visibility::Viewer;
use super::{Mirrors, report, security, status, verify};
use ringmain_base::TimestampMs;
use ringmain_base::text::shortened;
use ringmain_cluster::ControllerError;
use ringmain_cluster::controller::links::{LinkCommand, check_none_stopped, no_link};
use ringmain_cluster::links::{Link, LinkSpec};
use ringmain_config::secrets::without_credentials;
use ringmain_engine::broker::admin::links::{LINK_API_NAME, LinkCall};
use ringmain_engine::broker::errors::controller_code;
use ringmain_engine::partition::mirror::reversal::Page;
use ringmain_protocol::link::LinkError;
use ringmain_security::acl::{CLUSTER, Caller, Operation, ResourceType};
use ringmain_security::audit;

const CALLS_MAX: usize = 8;
const NAME_CHARS_MAX: usize = 64;

#[derive(Serialize)]
#[serde(untagged)]
enum Response {
    Report(Report),
    Topics(Vec<String>),
    Status(Vec<LinkStatus>),
    Unmirrored(Vec<Note>),
    Verified(Vec<Verified>),
    Copied(Copied),
    Pages(Vec<Page>),
}

pub(super) async fn serve(mirrors: Arc<Mirrors>, calls: flume::Receiver<LinkCall>) {
    let permits = Arc::new(Semaphore::new(CALLS_MAX));
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await
        && let Ok(call) = calls.recv_async().await
    {
        let mirrors = Arc::clone(&mirrors);
        spawn_blocking(move || {
            let body = serde_json::to_vec(&mirrors.respond(&call));
            // The connection may have gone.
            let _ = call
                .reply
                .try_send(body.expect("responses have string keys and go to memory"));
            drop(permit);
        });
    }
}

pub(super) fn invalid(message: impl ToString) -> LinkError {
    LinkError::new(ResponseError::InvalidRequest, message)
}

pub(super) fn refused(error: ControllerError) -> LinkError {
    LinkError::new(controller_code(&error), error.message)
}

impl Mirrors {
    fn respond(&self, call: &LinkCall) -> Result<Response, LinkError> {
        // The parser's message could quote a secret.
        let request = serde_json::from_slice(&call.body).map_err(|_| {
            invalid("the request is unreadable; use the command of this node's release")
        })?;
        let caller = Caller {
            principal: &call.principal,
            address: call.address,
        };
        if !call.may_alter && !matches!(request, Request::Status { .. }) {
            audit::denied(
                caller,
                LINK_API_NAME,
                Operation::Alter,
                ResourceType::Cluster,
                CLUSTER,
            );
            let message = "it needs Alter on the cluster; see `ringmain acl`";
            return Err(LinkError::new(
                ResponseError::ClusterAuthorizationFailed,
                message,
            ));
        }
        let mut adds_security = false;
        let (name, verb, command) = match request {
            Request::Status { name } => {
                let mut links = self.status(name.as_deref())?;
                // Alter allows granting oneself any right, and the commands that change a link need all of its names.
                if !call.may_alter {
                    self.hide_names(caller, &mut links);
                }
                return Ok(Response::Status(links));
            }
            Request::Unmirrored { name } => {
                return self.unmirrored(&name).map(Response::Unmirrored);
            }
            Request::Verify { name, partitions } => {
                let runner = self.runner(&name).ok_or_else(|| self.no_link(&name))?;
                return verify::step(&runner, partitions)
                    .map(Response::Verified)
                    .map_err(invalid);
            }
            Request::Create {
                name,
                spec,
                is_dry_run,
            } => {
                let report = self.create(&name, &spec, is_dry_run)?;
                if !is_dry_run {
                    audit::changed(
                        caller,
                        LINK_API_NAME,
                        format_args!(
                            "created link {name} from {}",
                            without_credentials(&spec.source)
                        ),
                    );
                }
                return Ok(Response::Report(report));
            }
            Request::Copied { name } => return self.copied(&name).map(Response::Copied),
            Request::Pages { partitions } => return self.pages(partitions).map(Response::Pages),
            Request::Fence {
                name,
                spec,
                topics,
                security,
                is_dry_run,
            } => {
                let report = self.fence(&name, *spec, (&topics, security), is_dry_run)?;
                if !is_dry_run {
                    let change = format_args!("fenced topics for link {name} {topics:?}");
                    audit::changed(caller, LINK_API_NAME, change);
                }
                return Ok(Response::Report(report));
            }
            Request::Cut { name, topics } => {
                let command = LinkCommand::Cut(topics, TimestampMs::now());
                (name, "made mirrors in place for", command)
            }
            Request::Alter {
                name,
                changes,
                copies_acls,
                copies_quotas,
            } => {
                let mut spec = self.altered(&name, *changes)?;
                spec.copies_acls = copies_acls.unwrap_or(spec.copies_acls);
                spec.copies_quotas = copies_quotas.unwrap_or(spec.copies_quotas);
                adds_security = copies_acls == Some(true) || copies_quotas == Some(true);
                if adds_security {
                    self.check_security(&name, &spec).map_err(invalid)?;
                }
                (name, "altered", LinkCommand::Alter(Box::new(spec)))
            }
            Request::Promote {
                name,
                topics,
                is_failover,
                keeps_local_offsets,
            } => {
                let verb = if is_failover {
                    "began the failover of"
                } else {
                    "began the promotion of"
                };
                if !is_failover {
                    let unmirrored = self.follow_topics(&name)?;
                    self.check_promotion(&name, &topics, &unmirrored)?;
                }
                (
                    name,
                    verb,
                    LinkCommand::Promote {
                        topics,
                        is_failover,
                        keeps_local_offsets,
                    },
                )
            }
            Request::Resume {
                name,
                topics,
                skips,
            } => (name, "resumed", LinkCommand::Resume { topics, skips }),
            Request::Abort { name, topics } => (name, "aborted", LinkCommand::Abort(topics)),
            Request::Delete { name } => (name, "deleted", LinkCommand::Delete),
        };
        let changed = self.host.change(&name, command).map_err(refused)?;
        let topics: Vec<String> = changed.into_iter().map(|(topic, _)| topic).collect();
        audit::changed(
            caller,
            LINK_API_NAME,
            format_args!("{verb} link {name} {topics:?}"),
        );
        if adds_security {
            self.copy_security(&name);
        }
        Ok(Response::Topics(topics))
    }

    /// Copies ACLs and quotas now, so that an ACL added after the command returns is newer than the first copy. After a
    /// failure, the link's sync thread retries.
    fn copy_security(&self, name: &str) {
        if let Ok(link) = self.link(name)
            && let Ok(mut source) = self.source(&link.spec, Some(&link.source_cluster_id))
        {
            let _ = security::copy(&mut source, &self.host, name);
        }
    }

    fn no_link(&self, name: &str) -> LinkError {
        refused(no_link(&self.host.state.image(), name))
    }

    /// Returns the link according to the newest metadata.
    pub(super) fn link(&self, name: &str) -> Result<Arc<Link>, LinkError> {
        block_on(self.host.control.await_current_image()).map_err(refused)?;
        let link = self.host.state.image().links().get(name).cloned();
        link.ok_or_else(|| self.no_link(name))
    }

    fn status(&self, name: Option<&str>) -> Result<Vec<LinkStatus>, LinkError> {
        if let Some(name) = name.filter(|it| self.runner(it).is_none()) {
            self.link(name)?;
        }
        let image = self.host.state.image();
        let wanted = image
            .links()
            .iter()
            .filter(|(it, _)| name.is_none_or(|name| name == *it));
        Ok(wanted
            .filter_map(|(name, _)| status::of_node(&*self.runner(name)?, &image))
            .collect())
    }

    fn hide_names(&self, caller: Caller<'_>, links: &mut [LinkStatus]) {
        if let Some(security) = self.host.state.security()
            && let Some(authorizer) = security.authorizer()
        {
            let acls = security.image().acls;
            let viewer = Viewer {
                authorizer,
                acls: &acls,
                caller,
            };
            links.iter_mut().for_each(|it| viewer.restrict(it));
        }
    }

    fn source(&self, spec: &LinkSpec, cluster_id: Option<&str>) -> Result<Source, LinkError> {
        if !self.host.is_enabled {
            let message = "this node has ringmain.links.enable=false; change that, and restart it";
            return Err(LinkError::new(ResponseError::PolicyViolation, message));
        }
        Ok(Source::new(Access::new(spec, cluster_id).map_err(invalid)?))
    }

    fn check_new(&self, name: &str, spec: &LinkSpec) -> Result<(), String> {
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if !(1..=NAME_CHARS_MAX).contains(&name.len()) || !name.bytes().all(is_legal) {
            return Err(format!(
                "`{}` is no name for a link; use up to {NAME_CHARS_MAX} letters, digits, dots, underscores and hyphens",
                shortened(name)
            ));
        }
        let image = self.host.state.image();
        self.check_security(name, spec)?;
        let brokers = image.uncordoned_broker_count();
        if (spec.replication_factor)
            .is_some_and(|it| !usize::try_from(it).is_ok_and(|it| (1..=brokers).contains(&it)))
        {
            return Err(format!(
                "give a replication factor from 1 to {brokers}, the number of brokers"
            ));
        }
        Matcher::new(&spec.topics)
            .and(Matcher::new(&spec.groups))
            .map(drop)
    }

    fn check_security(&self, name: &str, spec: &LinkSpec) -> Result<(), String> {
        if spec.copies_acls && !self.host.has_authorizer {
            return Err("this cluster has no authorizer, so ACLs would have no effect; set authorizer.class.name on all nodes, or leave out --acls".to_owned());
        }
        let image = self.host.state.image();
        if image.links().get(name).is_some() && image.links().has_ended(name) {
            return Err(format!(
                "link `{name}` is promoted and copies nothing any more; copy ACLs or quotas with another link that has --exclude-topic '.*'"
            ));
        }
        Ok(())
    }

    /// Checks a new link, and reads what it would copy. That includes the `replaced` topics of this cluster.
    pub(super) fn survey_new(
        &self,
        (name, spec): (&str, &LinkSpec),
        replaced: &BTreeSet<String>,
        checks_formats: bool,
    ) -> Result<(Survey, Report), LinkError> {
        self.check_new(name, spec).map_err(invalid)?;
        let mut source = self.source(spec, None)?;
        let link = Link {
            spec: spec.clone(),
            ..Link::default()
        };
        let survey = Survey::take_replacing(replaced, &mut source, &self.host, name, &link);
        let survey = survey.map_err(invalid)?;
        let source_cluster_id = survey.info.cluster_id.as_deref().unwrap_or_default();
        if source_cluster_id == &**self.host.state.image().cluster_id() {
            return Err(invalid(
                "the source has this cluster's own id; --source names the cluster to copy from, and --bootstrap the one to copy to",
            ));
        }
        if !(1..=255).contains(&source_cluster_id.len()) {
            return Err(invalid(
                "the source has no usable cluster id; use Kafka 3.0 or later",
            ));
        }
        let report = report::make(&mut source, &self.host, &link, &survey, checks_formats);
        Ok((survey, report.map_err(invalid)?))
    }

    /// Creates a new link's mirrors, and copies its ACLs and quotas. After a failure, the link's sync thread retries.
    pub(super) fn start_copying(&self, name: &str, mut survey: Survey, report: &mut Report) {
        survey.notes.clear();
        let _ = survey.follow(&self.host, name);
        self.copy_security(name);
        report
            .topics
            .retain(|topic| survey.notes.iter().all(|it| it.name != topic.name));
        report.not_copied.splice(0..0, survey.notes);
    }

    fn create(&self, name: &str, spec: &LinkSpec, is_dry_run: bool) -> Result<Report, LinkError> {
        if self.host.state.image().links().get(name).is_some() {
            return Err(invalid(format!(
                "link `{name}` exists already; change it with `ringmain link alter`, or choose another name"
            )));
        }
        let (survey, mut report) = self.survey_new((name, spec), &BTreeSet::new(), is_dry_run)?;
        if !is_dry_run {
            let command = LinkCommand::Create {
                spec: Box::new(spec.clone()),
                source_cluster_id: report.source_cluster_id.clone(),
            };
            self.host.change(name, command).map_err(refused)?;
            self.start_copying(name, survey, &mut report);
        }
        Ok(report)
    }

    fn unmirrored(&self, name: &str) -> Result<Vec<Note>, LinkError> {
        let link = self.link(name)?;
        let mut source = self.source(&link.spec, Some(&link.source_cluster_id))?;
        Survey::take(&mut source, &self.host, name, &link)
            .and_then(|it| it.unmirrored(&self.host.state.image(), name))
            .map_err(|it| LinkError::new(ResponseError::UnknownServerError, it))
    }

    /// Refuses to promote a whole link that lacks mirrors. The message includes any error that the controller would
    /// return.
    fn check_promotion(
        &self,
        name: &str,
        topics: &[String],
        unmirrored: &[Note],
    ) -> Result<(), LinkError> {
        let Some(missing) = explain_unmirrored(unmirrored).filter(|_| topics.is_empty()) else {
            return Ok(());
        };
        Err(invalid(
            match check_none_stopped(&self.host.state.image(), name, topics) {
                Ok(()) => missing,
                Err(stopped) => format!("{}; also, {missing}", stopped.message),
            },
        ))
    }

    /// Syncs the topics now, so that a promotion includes the newest ones, and fails at once if the source is
    /// unreachable. Returns the topics that lack a mirror.
    fn follow_topics(&self, name: &str) -> Result<Vec<Note>, LinkError> {
        let link = self.link(name)?;
        let is_under_way = self.host.state.image().links().has_ended(name);
        if is_under_way {
            return Ok(Vec::new());
        }
        let mut source = self.source(&link.spec, Some(&link.source_cluster_id))?;
        let advised = |it: String| {
            invalid(format!(
                "{it}; without the source, use `ringmain link failover`"
            ))
        };
        source.connect().map_err(|error| match error {
            ConnectError::Failed(reason) => advised(reason),
            other @ ConnectError::OtherCluster { .. } => invalid(String::from(other)),
        })?;
        let mut survey = Survey::take(&mut source, &self.host, name, &link).map_err(advised)?;
        survey.follow(&self.host, name).map_err(invalid)?;
        survey
            .unmirrored(&self.host.state.image(), name)
            .map_err(invalid)
    }

    fn altered(&self, name: &str, changes: Changes) -> Result<LinkSpec, LinkError> {
        let link = self.link(name)?;
        let mut spec = link.spec.clone();
        let has_new_access = changes.source.is_some() || changes.client.is_some();
        if changes.source.is_some() && changes.client.is_none() && !spec.client.is_empty() {
            return Err(invalid(
                "the stored credentials go to no other address; give --command-config again with --source",
            ));
        }
        spec.source = changes.source.unwrap_or(spec.source);
        spec.client = changes.client.unwrap_or(spec.client);
        spec.topics = link.altered_topics(changes.topics.unwrap_or_default());
        spec.groups.alter(changes.groups.unwrap_or_default());
        if let Some(rate) = changes.throttle_bytes_per_second {
            spec.throttle_bytes_per_second = Some(rate).filter(|it| *it > 0);
        }
        Matcher::new(&spec.topics)
            .and(Matcher::new(&spec.groups))
            .map_err(invalid)?;
        if has_new_access {
            let mut source = self.source(&spec, Some(&link.source_cluster_id))?;
            source.metadata(Some(&[])).map_err(invalid)?;
        }
        Ok(spec)
    }
}
