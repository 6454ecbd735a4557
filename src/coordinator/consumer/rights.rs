//! Which of the topics that match its pattern a member may be assigned.
//!
//! A pattern's matches are shared by the group, but its members may be different principals. So the matches are stored
//! unfiltered, and each member's are filtered whenever they are used.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use super::ConsumerGroup;
use crate::Text;

/// The topics that the sender of a heartbeat may describe. The host changes the version of its topics whenever the
/// answers may have changed.
#[derive(Clone)]
pub struct TopicRights {
    /// Equal for senders with the same rights.
    pub holder: Text,
    pub may_describe: Rc<dyn Fn(&str) -> bool>,
}

impl fmt::Debug for TopicRights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopicRights({:?})", self.holder)
    }
}

/// Empty without an authorizer.
#[derive(Debug, Default)]
pub(super) struct MemberRights {
    by_member: BTreeMap<Text, TopicRights>,
    /// Stands in for members that have not been heard from since the group was loaded.
    stand_in: Option<TopicRights>,
    /// Members whose targets may have been chosen under other rights than their own. They keep what they have until
    /// the next assignment.
    pub misjudged: BTreeSet<Text>,
}

impl MemberRights {
    pub fn allows(&self, member: &str, topic: &str) -> bool {
        let rights = self.by_member.get(member).or(self.stand_in.as_ref());
        rights.is_none_or(|it| (it.may_describe)(topic))
    }

    pub fn is_restricting(&self) -> bool {
        self.stand_in.is_some()
    }

    pub fn forget(&mut self, member: &str) {
        self.by_member.remove(member);
        self.misjudged.remove(member);
    }
}

impl ConsumerGroup {
    /// Before a member's heartbeat.
    pub(crate) fn set_rights(&mut self, member: &Text, rights: TopicRights) {
        let known = self.rights.by_member.get(member);
        if known.is_none_or(|known| known.holder != rights.holder) {
            self.compare_rights(member, |_, topic| (rights.may_describe)(topic));
            if self.rights.stand_in.is_none() {
                self.rights.stand_in = Some(rights.clone());
                self.topics_version = None;
            }
            self.rights.by_member.insert(member.clone(), rights);
        }
    }

    /// Has the group's topics checked again if a member's pattern yields others under its next rights.
    pub(super) fn compare_rights(
        &mut self,
        id: &Text,
        will_allow: impl Fn(&MemberRights, &str) -> bool,
    ) {
        let Some(member) = self.members.get(id) else {
            return;
        };
        let mut matches = self.matches_of(&member.subscription);
        if matches.any(|it| self.rights.allows(id, it) != will_allow(&self.rights, it)) {
            self.rights.misjudged.insert(id.clone());
            self.topics_version = None;
        }
    }

    /// After a heartbeat, which may have been refused.
    pub(crate) fn forget_rights_of_stranger(&mut self, member: &Text) {
        if !self.members.contains_key(member) {
            self.rights.forget(member);
            if self.rights.by_member.is_empty() {
                self.rights.stand_in = None;
            }
        }
    }
}
