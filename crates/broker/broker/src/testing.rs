//! Fixtures shared by the broker's unit tests.

use ottla_records::{BatchBuilder, BatchHeader};

/// Returns the header of a valid batch with one record.
pub(crate) fn any_header() -> BatchHeader {
    let mut builder = BatchBuilder::new(0);
    builder.push(0, None, Some(b"value"), &[]);
    BatchHeader::parse(&builder.build()).expect("the built batch is valid")
}
