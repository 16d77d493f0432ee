//! Tests of the time slices and deadlines of schema validation, with a fake record check.

use futures::{FutureExt as _, future::BoxFuture};

use ottla_broker::AppendCondition;
use ottla_config::{SchemaValidation, SubjectStrategy};
use ottla_ledger::Tenant;
use ottla_records::{BatchBuilder, BatchHeader};
use ottla_types::{PartitionId, PartitionIndex, TopicId};

use super::*;
use crate::schema_source::{RecordCheck, SchemaViolation};

/// A fake schema source that rejects the record value `bad`. For the value `long` it runs the
/// test's hook, then asks whether validation may proceed.
struct Source(Arc<dyn Fn() + Send + Sync>);

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Source")
    }
}

impl SchemaSource for Source {
    fn refresh(&self, _: bool) -> BoxFuture<'_, Result<(), RegistryUnavailable>> {
        Box::pin(async { Ok(()) })
    }

    fn check<'a>(
        &self,
        scope: BatchScope<'a>,
        part: RecordPart,
        _: SchemaValidation,
    ) -> RecordCheck<'a> {
        let hook = Arc::clone(&self.0);
        let violation = move |reason: &str| SchemaViolation {
            part,
            reason: reason.into(),
        };
        Box::new(move |record| match record.value {
            Some(b"bad") => Err(violation("bad")),
            Some(b"long") => {
                hook();
                (scope.proceed)().then_some(()).ok_or(violation("stopped"))
            }
            _ => Ok(()),
        })
    }
}

fn batch(values: &[&str]) -> (SchemaCheck, ProduceEntry) {
    let mut settings = Arc::unwrap_or_clone(super::super::entry::settings_with(&[]));
    settings.config.value_validation = Some(SchemaValidation {
        strategy: SubjectStrategy::Topic,
        payload: true,
    });
    let mut builder = BatchBuilder::new(1);
    for value in values {
        builder.push(1, None, Some(value.as_bytes()), &[]);
    }
    let batch = builder.build();
    let entry = ProduceEntry {
        id: PartitionId {
            topic_id: TopicId::new(uuid::Uuid::from_u128(1)).unwrap(),
            partition: PartitionIndex(0),
        },
        header: BatchHeader::parse(&batch).unwrap(),
        batch,
        condition: AppendCondition::None,
    };
    (SchemaCheck::new(Arc::new(settings)), entry)
}

/// Runs one validation turn whose time slice has already ended. Returns whether the batch passed.
fn take_turn(
    (pending, entry): &mut (SchemaCheck, ProduceEntry),
    (slots, abandoned): (&Budget, &CancellationToken),
    hook: impl Fn() + Send + Sync + 'static,
) -> bool {
    let turn = Turn {
        source: &Source(Arc::new(hook)),
        may_describe: &|_| true,
        slots,
        abandoned,
        slice_end: Instant::now(),
        deadline: Instant::now() + 10 * BATCH_TIME_MAX,
        errors_max: 10,
    };
    pending.check("topic", entry, &turn)
}

#[test]
fn validation_yields_to_another_tenant_and_resumes_with_the_same_record() {
    for (waiter, yields) in [("modest", true), ("greedy", false)] {
        let slots = Budget::new("slots", 1);
        let abandoned = CancellationToken::new();
        let _slot = slots.try_acquire(&Tenant::named("greedy"), 1).unwrap();
        let tenant = Tenant::named(waiter);
        let budget = slots.clone();
        let waiting = async move { drop(budget.acquire(&tenant, 1).await) }.shared();
        let mut batch = batch(&["bad", "good", "long", "bad"]);
        let arrive = move || assert!(waiting.clone().now_or_never().is_none());
        assert!(!take_turn(&mut batch, (&slots, &abandoned), arrive));
        assert_eq!(batch.0.rejection.is_none(), yields);
        if yields {
            assert_eq!(batch.0.checked, 2);
            assert!(!take_turn(&mut batch, (&slots, &abandoned), || {}));
        }
        let errors = batch.0.rejection.unwrap().records;
        assert!(errors.iter().map(|error| error.batch_index).eq([0, 3]));
    }
}

#[test]
fn validation_stops_when_its_client_leaves() {
    let slots = Budget::new("slots", 1);
    let abandoned = CancellationToken::new();
    let mut batch = batch(&["good", "long", "good"]);
    let token = abandoned.clone();
    assert!(!take_turn(&mut batch, (&slots, &abandoned), move || token.cancel()));
    assert_eq!(batch.0.checked, 1);
}

#[test]
fn a_batch_that_validates_too_slowly_gets_a_non_retriable_error() {
    let slots = Budget::new("slots", 1);
    let abandoned = CancellationToken::new();
    let mut batch = batch(&["long"]);
    assert!(take_turn(&mut batch, (&slots, &abandoned), || {}));
    batch.0.checked = 0;
    batch.0.spent = BATCH_TIME_MAX;
    assert!(!take_turn(&mut batch, (&slots, &abandoned), || {}));
    let Rejection { code, message, .. } = batch.0.rejection.unwrap();
    assert_eq!(code, ErrorCode::InvalidRecord);
    assert!(message.unwrap().contains("more than 5 s"));
}
