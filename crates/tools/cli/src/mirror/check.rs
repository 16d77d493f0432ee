//! `ottla mirror check`: reports what a mirror would copy from a source cluster.
//!
//! The binary supplies the function that inspects the source ([`SurveySource`]), because inspecting
//! needs the server's crates and this crate does not depend on them.

use clap::Args;
use futures::future::LocalBoxFuture;
use serde::Serialize;

use super::{MirrorSource, Selection, SourceArguments, lines};
use crate::{
    arguments::Format,
    failure::{Failure, Outcome},
    items::or_dash,
    output::{Columns, print, print_json},
    text::{one_line, show_bytes},
};

const EXAMPLES: &str = "\
This needs no Ottla cluster, and changes nothing on the source. The exit code is 1 if a mirror of this
source would not work. Settings are compared with the defaults of an unconfigured cluster.

Examples:
  ottla mirror check --source kafka-1:9092
  ottla mirror check --source kafka-1:9093 --source-config old.properties --topics 'orders.*' -o json";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("source", |argument| argument.required(true)))]
pub(super) struct CheckArguments {
    #[command(flatten)]
    source: SourceArguments,
    #[command(flatten)]
    selection: Selection,
}

/// A function that inspects a source cluster without changing it. Its error is printed, so the
/// error must not contain credentials.
pub type SurveySource =
    fn(MirrorSource) -> LocalBoxFuture<'static, Result<SourceReport, Box<dyn std::error::Error>>>;

/// The JSON output of `ottla mirror check`.
#[derive(Debug, Serialize)]
pub struct SourceReport {
    pub cluster_id: Option<String>,
    pub topics: Vec<SourceTopic>,
    pub groups: usize,
    pub transactional_ids: usize,
    pub acls: usize,
    pub quotas: usize,
    pub users: usize,
    pub problems: Vec<String>,
    pub notices: Vec<String>,
}

/// The name and size of a topic of the source cluster, as `ottla mirror check` reports it.
#[derive(Debug, Serialize)]
pub struct SourceTopic {
    pub name: String,
    pub partitions: usize,
    pub records: u64,
    pub bytes: Option<u64>,
}

pub(super) async fn run(
    arguments: CheckArguments,
    format: Format,
    survey: SurveySource,
) -> Outcome {
    let source = MirrorSource {
        topics: arguments.selection.topics,
        copies_all_access: arguments.selection.all_access,
        skips_access: arguments.selection.skip_access,
        ..arguments.source.load()?
    };
    let report = survey(source)
        .await
        .map_err(|error| Failure::failed(error.to_string()))?;
    let shown = match format {
        Format::Json => print_json(&report),
        Format::Table => show(&report),
    };
    // If stdout is a closed pipe, `shown` has exit code 0. Return it only if there is no problem.
    if report.problems.is_empty() {
        shown
    } else {
        Err(Failure::failed("a mirror of this source would not work"))
    }
}

fn show(report: &SourceReport) -> Outcome {
    let mut columns = Columns::new(&["TOPIC", "PARTITIONS#", "RECORDS#", "SIZE#"]);
    for topic in &report.topics {
        columns.row([
            topic.name.clone(),
            topic.partitions.to_string(),
            topic.records.to_string(),
            or_dash(topic.bytes.map(show_bytes)),
        ]);
    }
    print(&format!(
        "{}\ncluster id: {}\ngroups: {}, transactional ids: {}, ACLs: {}, quotas: {}, users: {}\n{}{}",
        columns.text(),
        one_line(report.cluster_id.as_deref().unwrap_or("-")),
        report.groups,
        report.transactional_ids,
        report.acls,
        report.quotas,
        report.users,
        lines("notice", &report.notices),
        lines("problem", &report.problems),
    ))
}
