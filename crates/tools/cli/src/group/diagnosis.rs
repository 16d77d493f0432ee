//! A group's diagnosis, as `group describe` prints it.

use std::{collections::BTreeMap, fmt};

use serde::Serialize;

use ottla_client::{Admin, DiagnosedGroup, GroupStatus};

use crate::{session::Session, text::one_line};

#[derive(Serialize)]
pub(super) struct Diagnosis {
    status: String,
    cause: Option<String>,
    summary: String,
    advice: String,
    records: Vec<Record>,
    #[serde(skip)]
    pub(super) group_exists: bool,
}

#[derive(Serialize)]
struct Record {
    topic: String,
    partition: i32,
    offset: i64,
}

impl Diagnosis {
    /// Omits a group if it does not exist and nobody is trying to join it, or if the cluster cannot
    /// diagnose groups.
    pub(super) async fn of(session: &Session, groups: &[&str]) -> BTreeMap<String, Diagnosis> {
        let mut all = BTreeMap::new();
        for groups in groups.chunks(Admin::DIAGNOSED_GROUPS_MAX) {
            let Ok(response) = session.admin.diagnose_groups(Some(groups)).await else {
                break;
            };
            if let Some(broker) = response.unreachable_brokers.first() {
                let unknown = |group: &&str| ((*group).to_owned(), Diagnosis::unknown(broker));
                all.extend(groups.iter().map(unknown));
            }
            let rows = response.groups.into_iter();
            all.extend(rows.map(|row| (row.group_id.to_string(), row.into())));
        }
        all
    }

    fn unknown(broker: impl fmt::Display) -> Diagnosis {
        Diagnosis {
            status: GroupStatus::Unknown.to_string(),
            cause: None,
            summary: format!("Broker {broker}, which may coordinate the group, has not responded."),
            advice: String::new(),
            records: Vec::new(),
            group_exists: true,
        }
    }
}

impl From<DiagnosedGroup> for Diagnosis {
    fn from(row: DiagnosedGroup) -> Diagnosis {
        let records = row.records.iter().map(|record| Record {
            topic: record.topic.to_string(),
            partition: record.partition,
            offset: record.offset,
        });
        Diagnosis {
            status: row.status.to_string(),
            cause: row.cause.map(|cause| cause.to_string()),
            summary: row.summary.to_string(),
            advice: row.advice.to_string(),
            records: records.collect(),
            group_exists: !row.state.is_empty(),
        }
    }
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = self.cause.as_ref().map(|cause| format!(" ({cause})"));
        let summary = one_line(&self.summary);
        writeln!(f, "{}{}: {summary}", self.status, cause.unwrap_or_default())?;
        if !self.advice.is_empty() {
            writeln!(f, "  {}", one_line(&self.advice))?;
        }
        for record in &self.records {
            let Record {
                topic,
                partition,
                offset,
            } = record;
            let topic = one_line(topic);
            writeln!(
                f,
                "  ottla consume {topic} --partition {partition} --offset {offset} --max-messages 1"
            )?;
        }
        Ok(())
    }
}
