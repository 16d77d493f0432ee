//! Captures what the production code logs on this thread.
//!
//! Its recovery branches log what they do, so the messages show which of them a run has reached.

use std::{
    cell::RefCell,
    fmt::{Debug, Write as _},
    sync::Once,
};

use tracing::{Event, Level, Metadata, Subscriber, field::Field, span};

/// One logged event.
#[derive(Default)]
pub(crate) struct Line {
    pub(crate) message: String,
    pub(crate) fields: String,
}

thread_local! {
    static LINES: RefCell<Vec<Line>> = const { RefCell::new(Vec::new()) };
}

/// Starts to capture, and discards the lines of an earlier run.
pub(crate) fn begin() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| drop(tracing::subscriber::set_global_default(Capture)));
    take();
}

/// Returns the lines that were logged since the last call.
pub(crate) fn take() -> Vec<Line> {
    LINES.take()
}

struct Capture;

impl Subscriber for Capture {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::INFO
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = Line::default();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(line.message, "{value:?}"),
                name => write!(line.fields, " {name}={value:?}"),
            };
        });
        LINES.with_borrow_mut(|lines| lines.push(line));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
