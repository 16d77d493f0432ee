//! Why a group does or does not consume.

use std::sync::Arc;

use ottla_types::{Cause, GroupStatus, Reported};

/// A record, or the place where a partition's next record will be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordLocation {
    pub topic: Arc<str>,
    pub partition: i32,
    pub offset: i64,
}

/// What a group's coordinator concludes from the requests of the group's clients.
///
/// The text quotes names that clients chose, and may reveal topics. Call [`GroupLag::restrict`](crate::GroupLag::restrict)
/// before showing it to a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnosis {
    pub status: Reported<GroupStatus>,
    /// Set if the status is `warning` or `stuck`.
    pub cause: Option<Reported<Cause>>,
    /// One sentence, with the evidence.
    pub summary: String,
    /// What to change. Empty if there is nothing to do.
    pub advice: String,
    /// The records that the summary names.
    pub records: Vec<RecordLocation>,
    /// The topics that the summary names, although the group has no subscription or offset for them.
    pub other_topics: Vec<Arc<str>>,
    /// The principal to which access was denied, if that is the cause.
    pub denied_principal: Option<String>,
}

impl Diagnosis {
    /// Creates a diagnosis without a cause.
    pub fn new(status: GroupStatus, summary: impl Into<String>) -> Diagnosis {
        Diagnosis {
            status: Reported::Known(status),
            cause: None,
            summary: summary.into(),
            advice: String::new(),
            records: Vec::new(),
            other_topics: Vec::new(),
            denied_principal: None,
        }
    }

    /// Makes the diagnosis `unknown` unless the user may describe all of `group_topics` and every
    /// other topic that it names. Even the status would reveal whether a hidden topic exists or has
    /// records. The exception is a denial of the user's own `principal`, which reveals neither.
    pub(crate) fn restrict(
        &mut self,
        group_topics: &[Arc<str>],
        principal: &str,
        may_describe: impl Fn(&str) -> bool,
    ) {
        let mut topics = group_topics.iter().chain(&self.other_topics);
        let is_own_denial = self.denied_principal.as_deref() == Some(principal);
        if !is_own_denial && !topics.all(|topic| may_describe(topic)) {
            let summary = "The group uses a topic that you are not allowed to describe.";
            *self = Diagnosis::new(GroupStatus::Unknown, summary);
        }
    }
}

impl Default for Diagnosis {
    /// The diagnosis of a group whose coordinator has sent none.
    fn default() -> Diagnosis {
        let summary = "The group's coordinator has not responded with a diagnosis.";
        Diagnosis::new(GroupStatus::Unknown, summary)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hidden_topic_hides_every_diagnosis_but_the_users_own_denial() {
        let shown = |mut diagnosis: Diagnosis, group_topic: &str| {
            diagnosis.restrict(&[group_topic.into()], "User:a", |topic| topic != "secret");
            diagnosis.status != GroupStatus::Unknown
        };
        let ok = Diagnosis::new(GroupStatus::Ok, "");
        let denial_of = |principal: &str| Diagnosis {
            other_topics: vec!["secret".into()],
            denied_principal: Some(principal.to_owned()),
            ..Diagnosis::new(GroupStatus::Stuck, "")
        };
        assert!(shown(ok.clone(), "open") && !shown(ok, "secret"));
        assert!(shown(denial_of("User:a"), "open") && !shown(denial_of("User:b"), "open"));
    }
}
