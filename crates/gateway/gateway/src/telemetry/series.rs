//! The current values of one client's metrics, named for Prometheus.
//!
//! # Invariant
//! Whatever a client sends, names are valid, start with `kafka_client_` and have no label twice.

use std::{collections::BTreeMap, sync::Arc};

use ottla_budget::{Budget, Lease};

use crate::telemetry::{
    identity::Identity,
    otlp::{self, Point},
    subscriptions::Offer,
};

const SERIES_MAX: usize = 2_000;
/// Maximum number of data points processed per push.
const POINTS_MAX: u64 = 10_000;
const LABELS_MAX: usize = 8;
const TEXT_BYTES_MAX: usize = 255;
/// Estimated memory of a series or a label, without its strings.
const ENTRY_BYTES: usize = 128;
/// The labels that the broker or Prometheus adds.
const RESERVED: [&str; 5] = ["client_id", "client_instance_id", "user", "instance", "job"];

/// The Prometheus name and labels of one time series that a client pushes.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeriesName {
    /// Ends in `_total` if the metric is a counter.
    pub name: String,
    /// Sorted by name.
    pub labels: Vec<(String, String)>,
}

/// A client's time series and its current value.
pub type Sample = (Arc<SeriesName>, f64);

#[derive(Debug, Default)]
pub(crate) struct Series {
    values: BTreeMap<Arc<SeriesName>, f64>,
    _lease: Option<Lease>,
}

impl Series {
    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    pub(crate) fn samples(&self) -> Vec<Sample> {
        self.values
            .iter()
            .map(|(name, value)| (Arc::clone(name), *value))
            .collect()
    }

    /// Replaces all series with those of a push. A delta is added to the series' previous value.
    /// Returns how many points were dropped because of a limit, or `None` if the payload is
    /// malformed.
    pub(crate) fn update(
        &mut self,
        payload: &[u8],
        offer: &Offer,
        identity: &Identity,
        budget: &Budget,
    ) -> Option<u64> {
        let mut values = BTreeMap::new();
        let mut points = 0;
        let mut dropped = 0;
        otlp::points(payload, |point| {
            points += 1;
            if points > POINTS_MAX || values.len() == SERIES_MAX {
                dropped += 1;
            } else if offer.wants(point.name) {
                match SeriesName::of(&point) {
                    Some(name) => {
                        let before = self.values.get(&name).filter(|_| point.is_delta);
                        values.insert(Arc::new(name), before.unwrap_or(&0.0) + point.value);
                    }
                    None => dropped += 1,
                }
            }
            Some(())
        })?;
        // Charge the client id and principal per series, because `/metrics` repeats them in every
        // line.
        let repeated = identity.client_id.len() + identity.principal.len();
        let bytes = values.keys().map(|name| name.bytes() + repeated).sum();
        *self = Series::default();
        match budget.try_acquire(&identity.tenant, bytes) {
            Ok(lease) => {
                *self = Series {
                    values,
                    _lease: Some(lease),
                }
            }
            Err(_) => dropped += values.len() as u64,
        }
        Some(dropped)
    }
}

impl SeriesName {
    /// Returns `None` if the point exceeds a limit or has a malformed attribute.
    fn of(point: &Point<'_>) -> Option<SeriesName> {
        let short = point.name.strip_prefix("org.apache.kafka.");
        let mut name = format!("kafka_client_{}", identifier(short.unwrap_or(point.name))?);
        if point.is_monotonic && !name.ends_with("_total") {
            name.push_str("_total");
        }
        let mut labels = BTreeMap::new();
        let mut count = 0;
        point.attributes(|key, value| {
            count += 1;
            let fits = count <= LABELS_MAX + RESERVED.len() && value.len() <= TEXT_BYTES_MAX;
            let key = identifier(fits.then_some(key)?)?;
            if !value.is_empty() && !RESERVED.contains(&&*key) {
                labels.insert(key, value.to_owned());
            }
            (labels.len() <= LABELS_MAX).then_some(())
        })?;
        let labels = labels.into_iter().collect();
        Some(SeriesName { name, labels })
    }

    /// Returns the length of the name and the labels together.
    pub fn text_bytes(&self) -> usize {
        let labels = self
            .labels
            .iter()
            .map(|label| label.0.len() + label.1.len());
        self.name.len() + labels.sum::<usize>()
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES * (1 + self.labels.len()) + self.text_bytes()
    }
}

/// Converts text to a Prometheus name: every character but letters and digits becomes an
/// underscore. Returns `None` if the text is too long or does not start with a letter.
fn identifier(text: &str) -> Option<String> {
    let is_valid = text.len() <= TEXT_BYTES_MAX
        && text.starts_with(|character: char| character.is_ascii_alphabetic());
    is_valid.then(|| text.replace(|character: char| !character.is_ascii_alphanumeric(), "_"))
}
