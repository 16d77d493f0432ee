//! What a start reads of a log, and how it recovers the segments.

pub(crate) mod evidence;
pub(crate) mod segments;
