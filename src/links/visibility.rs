//! Removes from a link's status the names that its caller may not describe.

use super::api::{LinkStatus, Note};
use ringmain_config::secrets::HIDDEN;
use ringmain_security::acl::{AclSet, Authorizer, CLUSTER, Caller, Operation, ResourceType};

const HIDDEN_TEXT: &str = "the details need Describe on all topics and groups";

/// A caller, and the rules for what it may describe.
pub(super) struct Viewer<'a> {
    pub authorizer: &'a Authorizer,
    pub acls: &'a AclSet,
    pub caller: Caller<'a>,
}

impl Viewer<'_> {
    /// Hidden topics stay in the list under a number, so that the link's lag and state remain true.
    pub fn restrict(&self, link: &mut LinkStatus) {
        let sees_all = self.sees_all(ResourceType::Topic) && self.sees_all(ResourceType::Group);
        let sees_group = |name: &String| self.sees(ResourceType::Group, name);
        let mut hidden_count = 0;
        for topic in &mut link.topics {
            topic.blocking_groups.retain(sees_group);
            if !self.sees(ResourceType::Topic, &topic.name) {
                hidden_count += 1;
                topic.name = format!("{HIDDEN}{hidden_count}");
                let causes = topic.partitions.iter_mut().flat_map(|it| &mut it.cause);
                causes.for_each(|it| HIDDEN_TEXT.clone_into(it));
            }
        }
        // The statuses of several nodes are merged by a binary search.
        link.topics.sort_by(|one, other| one.name.cmp(&other.name));
        link.groups_active_at_source.retain(sees_group);
        link.blocking_topics.retain(|it| self.sees_note(it));
        link.not_copied.retain(|it| self.sees_note(it));
        if !sees_all {
            // These are free text and patterns, which may name any topic or group.
            let texts = link.problems.iter_mut().chain(&mut link.waiting_for);
            texts.for_each(|it| HIDDEN_TEXT.clone_into(it));
            link.excluded_topics.clear();
            link.scope = None;
        }
    }

    fn sees_note(&self, note: &Note) -> bool {
        match note.kind.as_str() {
            "topic" => self.sees(ResourceType::Topic, &note.name),
            "setting" => (note.name.split_once(": "))
                .is_some_and(|(topic, _)| self.sees(ResourceType::Topic, topic)),
            "group" => self.sees(ResourceType::Group, &note.name),
            // The caller has DescribeConfigs on the cluster, which shows quotas.
            "quota" => true,
            _ => self.sees(ResourceType::Cluster, CLUSTER),
        }
    }

    fn sees(&self, resource: ResourceType, name: &str) -> bool {
        (self.authorizer).allows(self.acls, self.caller, Operation::Describe, resource, name)
    }

    fn sees_all(&self, resource: ResourceType) -> bool {
        (self.authorizer).allows_all(self.acls, self.caller, Operation::Describe, resource)
    }
}
