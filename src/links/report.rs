//! What a new link will copy, and what it will not. This is the dry run.

use std::collections::{BTreeMap, BTreeSet};

use super::api::{Note, Report, ReportedTopic};
use super::formats::{self, LogStarts};
use super::security::SourceSecurity;
use super::source::{Source, explain, refusal};
use super::topics::{Matcher, Survey};
use super::{LinkHost, groups};
use ringmain_base::compact::SortCompact;
use ringmain_client::TopicInfo;
use ringmain_client::configs::Resource;
use ringmain_client::source::{FetchLimits, SourceFetch};
use ringmain_client::topics::{EARLIEST, LATEST};
use ringmain_cluster::controller::links::following::replication_factor;
use ringmain_cluster::image::DEFAULT_REPLICATION_FACTOR;
use ringmain_cluster::links::{Link, NameFilter};

/// Features that are always reported, because no request reveals them or because every source has them.
const ALWAYS: [(&str, &str); 3] = [
    (
        "producer and transactional ids",
        "producers register anew when they restart against this cluster",
    ),
    (
        "broker and group configs",
        "set those that you need with `ringmain config set`, with --group for those of a group",
    ),
    (
        "other log-ins",
        "PLAIN users, certificates, keytabs and OAuth issuers are in the brokers' own files; create delegation tokens anew",
    ),
];

pub(super) fn make(
    source: &mut Source,
    host: &LinkHost,
    link: &Link,
    survey: &Survey,
    checks_formats: bool,
) -> Result<Report, String> {
    let mut report = Report {
        source_cluster_id: survey.info.cluster_id.clone().unwrap_or_default(),
        source_brokers: survey.info.brokers.len(),
        not_copied: survey.notes.clone(),
        ..Report::default()
    };
    let log_starts = add_topics(source, host, (link, survey), &mut report)?;
    add_groups(source, (link, survey), &mut report);
    add_security(source, link, &mut report);
    let defaults = source.try_call_any(|it| it.describe_configs(Resource::BrokerDefault, None))?;
    for config in defaults.unwrap_or_default() {
        let reason =
            "it is a dynamic broker setting of the source; set it with `ringmain config set`";
        report
            .not_copied
            .push(Note::new("setting", config.name, reason));
    }
    // Only a dry run needs this check, since a real link finds an old format with its first fetch. It comes last,
    // because a quota may throttle the connections afterwards.
    if checks_formats {
        report
            .not_copied
            .splice(0..0, formats::check(source, &log_starts));
    }
    (report.not_copied).extend(ALWAYS.map(|(name, reason)| Note::new("feature", name, reason)));
    Ok(report)
}

fn add_topics<'a>(
    source: &mut Source,
    host: &LinkHost,
    (link, survey): (&Link, &'a Survey),
    report: &mut Report,
) -> Result<LogStarts<'a>, String> {
    for pattern in &link.spec.topics.include {
        let include = vec![pattern.clone()];
        let mut matcher = Matcher::new(&NameFilter {
            include,
            exclude: Vec::new(),
        })?;
        if !survey
            .info
            .topics
            .iter()
            .any(|it| matcher.matches(&it.name))
        {
            let reason = "the source has no such topic yet, or the link's user may not describe it; a pattern is a regular expression for whole names";
            report.not_copied.push(Note::new("topic", pattern, reason));
        }
    }
    let topics: Vec<_> = survey
        .topics
        .iter()
        .filter_map(|it| Some((it, survey.info_of(&it.name)?)))
        .collect();
    let infos: Vec<&TopicInfo> = topics.iter().map(|it| it.1).collect();
    let (starts, ends) = (
        source.offsets(&infos, EARLIEST, false),
        source.offsets(&infos, LATEST, false),
    );
    let mut ranges = starts.into_iter().zip(ends);
    let (mut sizes, mut unreadable) = (BTreeMap::new(), BTreeMap::new());
    for broker in &survey.info.brokers {
        let dirs = source.call(&broker.address, |it| it.log_dirs());
        sizes.insert(broker.id, dirs.ok().flatten().unwrap_or_default().sizes);
        find_unreadable(source, &broker.address, &infos, &mut unreadable);
    }
    let (image, config) = (host.state.image(), host.state.config());
    let default = config.map_or(1, |it| {
        (image.controller_setting(DEFAULT_REPLICATION_FACTOR, &it.settings.static_entries))
            .unwrap_or(it.default_replication_factor)
    });
    let mut log_starts = LogStarts::new();
    for (topic, info) in topics {
        let (mut records, mut bytes) = (Some(0_u64), Some(0_u64));
        for (partition, (start, end)) in info.partitions.iter().zip(&mut ranges) {
            if let (Some(leader), Ok(start), Ok(end)) = (partition.leader.as_deref(), &start, &end)
                && start < end
                && !unreadable.contains_key(topic.name.as_str())
            {
                log_starts.entry(leader).or_default().push(SourceFetch {
                    topic: &topic.name,
                    topic_id: topic.id,
                    partition: partition.index,
                    leader_epoch: -1,
                    offset: *start,
                });
            }
            let add = |sum: Option<u64>, part: Option<u64>| Some(sum?.saturating_add(part?));
            let size = (sizes.get(&partition.leader_id))
                .and_then(|it| it.get(&(topic.name.clone(), partition.index)));
            bytes = add(bytes, size.copied());
            records = add(
                records,
                start
                    .ok()
                    .zip(end.ok())
                    .map(|(start, end)| (end - start).max(0).unsigned_abs()),
            );
        }
        if let Some(reason) = unreadable.get(topic.name.as_str()) {
            report
                .not_copied
                .push(Note::new("topic", &topic.name, reason));
            continue;
        }
        let replicas = replication_factor(&image, link, topic.replicas, default);
        if usize::try_from(replicas).is_ok_and(|it| it < topic.replicas) {
            let subject = format!("{}: {} replicas", topic.name, topic.replicas);
            report.not_copied.push(Note::new(
                "setting",
                subject,
                format!("it gets {replicas} here"),
            ));
        }
        report.topics.push(ReportedTopic {
            name: topic.name.clone(),
            partitions: topic.partitions,
            replication_factor: replicas,
            records,
            bytes,
            settings: topic.settings.clone(),
        });
    }
    Ok(log_starts)
}

/// Tries a fetch of each topic whose first partition the broker leads. The offset is beyond any log, so no records come.
fn find_unreadable<'a>(
    source: &mut Source,
    address: &str,
    topics: &[&'a TopicInfo],
    unreadable: &mut BTreeMap<&'a str, String>,
) {
    let led = topics.iter().filter(|it| {
        it.partitions
            .first()
            .is_some_and(|it| it.leader.as_deref() == Some(address))
    });
    let wanted: Vec<_> = led
        .map(|it| SourceFetch {
            topic: &it.name,
            topic_id: it.id,
            partition: 0,
            leader_epoch: -1,
            offset: i64::MAX,
        })
        .collect();
    let limits = FetchLimits {
        wait_ms: 0,
        bytes: 1,
        partition_bytes: 1,
    };
    let denied = kafka_protocol::ResponseError::TopicAuthorizationFailed.code();
    let results = source.call(address, |it| it.fetch_from_source(&wanted, limits));
    for (at, asked) in wanted.iter().enumerate() {
        match &results {
            Ok(results)
                if results[at]
                    .as_ref()
                    .is_none_or(|it| it.error_code != denied) => {}
            Ok(_) => drop(unreadable.insert(asked.topic, refusal(denied))),
            Err(error) => drop(unreadable.insert(asked.topic, error.clone())),
        }
    }
}

fn add_groups(source: &mut Source, (link, survey): (&Link, &Survey), report: &mut Report) {
    let mut copied = BTreeSet::new();
    copied.extend(survey.topics.iter().map(|it| it.name.as_str()));
    let read = groups::read(source, (survey, link), false, &mut |group| {
        report.not_copied.extend(group.note());
        match &group.offsets {
            Ok(offsets) if offsets.iter().any(|it| copied.contains(it.topic.as_str())) => {
                report.groups.push(group.name.clone());
            }
            Ok(_) => {}
            Err(reason) => report
                .not_copied
                .push(Note::new("group", &group.name, reason)),
        }
    });
    report
        .not_copied
        .extend(read.err().map(|it| Note::new("group", "some", it)));
    report.groups.sort_compact();
}

fn add_security(source: &mut Source, link: &Link, report: &mut Report) {
    let mut security = SourceSecurity::default();
    let acls = security.read_acls(source, link);
    let quotas = security.read_quotas(source);
    let parts = [
        (
            "acl",
            acls.map(|()| security.acls.len()),
            link.spec.copies_acls,
            &mut report.acls,
        ),
        (
            "quota",
            quotas.map(|()| security.quotas.len()),
            link.spec.copies_quotas,
            &mut report.quotas,
        ),
    ];
    for (kind, found, is_copied, count) in parts {
        match found {
            Ok(found) if is_copied => *count = found,
            Ok(0) => {}
            Ok(found) => {
                let reason = format!("give --{kind}s to copy them");
                report
                    .not_copied
                    .push(Note::new(kind, format!("all {found}"), reason));
            }
            Err(reason) => report.not_copied.push(Note::new(kind, "all", reason)),
        }
    }
    report.not_copied.append(&mut security.notes);
    match source
        .try_call_any(|it| it.users(None))
        .and_then(|it| it.map_err(explain))
    {
        Ok(users) => report.not_copied.extend(users.into_keys().map(|user| {
            Note::new(
                "user",
                user,
                "SCRAM credentials cannot be read; create the user with `ringmain user create`",
            )
        })),
        Err(reason) => report.not_copied.push(Note::new("user", "all", reason)),
    }
}
