//! `topic alter`: increases a topic's partition count, or changes its replication factor.

use std::collections::BTreeMap;

use clap::{ArgGroup, Args};
use ottla_client::{BalancerScope, ConfigResource};

use super::select;
use crate::{
    balancer::follow, confirm::Confirm, failure::Outcome, output::Report, session::Session,
    text::counted,
};

const EXAMPLES: &str = "\
Examples:
  ottla topic alter orders --partitions 12
  ottla topic alter orders --partitions 12 --dry-run
  ottla topic alter orders -r 3 --wait

Adding partitions changes which partition a key maps to. To change configs, use \
`ottla config set`; to choose the brokers yourself, use `ottla topic reassign`.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, group(ArgGroup::new("change").required(true)))]
pub(crate) struct AlterArguments {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    names: Vec<String>,
    /// New total number of partitions; must exceed the current number
    #[arg(long, short = 'p', group = "change", value_name = "N")]
    #[arg(value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// New replication factor; the balancer then adds or removes replicas (Ottla only)
    #[arg(long, short = 'r', group = "change", value_name = "N")]
    #[arg(value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Wait until every partition has the new replication factor
    #[arg(long, conflicts_with_all = ["partitions", "dry_run"])]
    wait: bool,
    /// Validate the change without applying it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: Confirm,
}

pub(crate) async fn run(session: &Session, arguments: &AlterArguments) -> Outcome {
    let Some(count) = arguments.partitions else {
        return replicate(
            session,
            arguments,
            arguments.replication_factor.unwrap_or(1),
        )
        .await;
    };
    let counts: BTreeMap<String, i32> = arguments
        .names
        .iter()
        .map(|name| (name.clone(), count))
        .collect();
    let results = session
        .admin
        .create_partitions(&counts, arguments.dry_run)
        .await?;
    let mut report = Report::new(session.format);
    let done = if arguments.dry_run {
        format!("would have {}", counted(count, "partition"))
    } else {
        format!("has {}", counted(count, "partition"))
    };
    for (name, result) in results {
        report.add(name, done.clone(), result);
    }
    report.end()
}

async fn replicate(session: &Session, arguments: &AlterArguments, factor: i16) -> Outcome {
    let names = Vec::from_iter(arguments.names.iter().map(String::as_str));
    let topics = select::named(session, &names).await?;
    let partitions = select::from_metadata(&topics).into_values();
    let shrinking =
        partitions.filter(|partition| partition.replicas.len() > factor.unsigned_abs().into());
    if let count @ 1.. = shrinking.count() {
        let action = format!(
            "lower the replication factor to {factor} in {}",
            counted(count, "partition")
        );
        let mut weakened = Vec::new();
        for name in &names {
            weakened.extend(min_isr_warning(session, name, factor).await);
        }
        for warning in &weakened {
            eprintln!("ottla: warning: {warning}");
        }
        match (arguments.dry_run, weakened.is_empty()) {
            (true, _) => {}
            (false, true) => arguments.confirm.ask(&action)?,
            (false, false) => arguments
                .confirm
                .require(&format!("{action}, below min.insync.replicas"))?,
        }
    }
    let mut results = Vec::new();
    for name in &names {
        let altering = session
            .admin
            .alter_replication_factor(name, factor, arguments.dry_run);
        results.push(altering.await.map_err(Into::into));
    }
    let verb = match (arguments.dry_run, arguments.wait) {
        (true, _) => "would get",
        (false, true) => "has",
        (false, false) => "is getting",
    };
    let mut report = Report::new(session.format);
    for (name, mut result) in names.into_iter().zip(results) {
        if result.is_ok() && !arguments.dry_run {
            let followed = follow(session, BalancerScope::Topic(name), arguments.wait).await;
            result = followed.map(drop);
        }
        if result.is_ok() && arguments.wait {
            result = confirm_factor(session, name, factor).await;
        }
        report.add(name, format!("{verb} replication factor {factor}"), result);
    }
    report.end()
}

/// Returns a warning if the replication `factor` is below a configured `min.insync.replicas`, or if
/// that config cannot be read. Brokers cap `min.insync.replicas` at the replication factor, so
/// `acks=all` would then wait for fewer replicas than the user asked for.
async fn min_isr_warning(session: &Session, name: &str, factor: i16) -> Option<String> {
    let topic = ConfigResource::Topic(name.to_owned());
    let configs = match session.admin.describe_configs(&topic).await {
        Ok(configs) => configs,
        Err(error) => return Some(format!("min.insync.replicas of {name} is unknown: {error}")),
    };
    let entry = configs.get("min.insync.replicas")?;
    let min_isr: i32 = entry.value.as_ref()?.trim().parse().ok()?;
    (entry.source != crate::config::SOURCE_DEFAULT && min_isr > i32::from(factor)).then(|| {
        format!(
            "{name} has min.insync.replicas={min_isr}, but acks=all will need only {factor} in sync"
        )
    })
}

/// Fails unless every partition of the topic has `factor` replicas. A concurrent reassignment or
/// alter request may have changed the replication factor again.
async fn confirm_factor(session: &Session, name: &str, factor: i16) -> Outcome {
    // Retry for 10 s, because brokers learn of the last replica move later than the controller.
    for _ in 0..20 {
        let topics = select::named(session, &[name]).await?;
        let mut partitions = select::from_metadata(&topics).into_values();
        if partitions
            .all(|partition| partition.replicas.len() == usize::from(factor.unsigned_abs()))
        {
            return Ok(());
        }
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    }
    let reason = "another request has changed the replicas meanwhile";
    Err(crate::failure::Failure::failed(reason))
}
