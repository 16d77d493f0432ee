//! The consumer protocol that classic members embed in JoinGroup and SyncGroup.
//!
//! Clients write these bytes, so a parse failure means "unknown" and is not an error.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes};

use crate::codec::{DecodeError, ReadOwned, Reader, put_string};

pub(crate) const CONSUMER: &str = "consumer";
/// The assignor of KIP-429. In librdkafka 2.16, the group's leader copies the user data of each
/// subscription into the member's assignment, where this assignor never reads it.
const COOPERATIVE_STICKY: &str = "cooperative-sticky";

pub(crate) type Partitions = Vec<(String, Vec<i32>)>;

/// A classic consumer's subscription, versions 0 to 3.
#[derive(Default)]
pub(crate) struct ClassicSubscription {
    pub(crate) topics: BTreeSet<String>,
    /// The partitions that a cooperative member keeps during the rebalance (KIP-429).
    pub(crate) owned: Partitions,
    pub(crate) rack_id: Option<String>,
}

impl ClassicSubscription {
    pub(crate) fn decode(metadata: &[u8]) -> Option<ClassicSubscription> {
        let mut reader = Reader::new(metadata, false);
        let version = version(&mut reader)?;
        let topics = array(&mut reader, Reader::string).ok()?;
        let mut subscription = ClassicSubscription {
            topics,
            ..ClassicSubscription::default()
        };
        if version >= 1 {
            let _user_data: Vec<i8> =
                array(&mut reader, |reader| Ok(reader.buf.try_get_i8()?)).ok()?;
            subscription.owned = partitions(&mut reader)?;
        }
        if version >= 3 {
            let _generation = reader.buf.try_get_i32().ok()?;
            subscription.rack_id = reader
                .nullable_string()
                .ok()?
                .filter(|rack| !rack.is_empty());
        }
        Some(subscription)
    }
}

/// Returns the topics of a consumer protocol subscription (an i16 version, then an array of topic
/// names), or `None` if it cannot be parsed.
pub fn subscribed_topics(metadata: &[u8]) -> Option<BTreeSet<String>> {
    let mut reader = Reader::new(metadata, false);
    version(&mut reader)?;
    array(&mut reader, Reader::string).ok()
}

/// Decodes an assignment that `assignor` made. Returns `None` if it has user data that the member
/// may need, which only its assignor can write.
pub(crate) fn decode_assignment(assignor: &str, assignment: &[u8]) -> Option<Partitions> {
    if assignment.is_empty() {
        return Some(Partitions::new());
    }
    let mut reader = Reader::new(assignment, false);
    version(&mut reader)?;
    let partitions = partitions(&mut reader)?;
    let has_user_data = reader.buf.try_get_i32().ok()? > 0;
    let needs_user_data = has_user_data && assignor != COOPERATIVE_STICKY;
    (!needs_user_data).then_some(partitions)
}

/// Returns the partitions of an assignment, whatever its user data, or `None` if it cannot be parsed.
pub(crate) fn assigned_partitions(assignment: &[u8]) -> Option<Partitions> {
    if assignment.is_empty() {
        return Some(Partitions::new());
    }
    let mut reader = Reader::new(assignment, false);
    version(&mut reader)?;
    partitions(&mut reader)
}

/// Encodes an assignment in the version of the member's subscription. Versions 0 to 3 have the same
/// layout.
pub(crate) fn encode_assignment(subscription: &[u8], partitions: &Partitions) -> Option<Bytes> {
    let version = version(&mut Reader::new(subscription, false)).unwrap_or(0);
    let mut out = Vec::from(version.min(3).to_be_bytes());
    out.put_i32(partitions.len().try_into().ok()?);
    for (topic, indexes) in partitions {
        put_string(&mut out, topic).ok()?;
        out.put_i32(indexes.len().try_into().ok()?);
        indexes.iter().for_each(|index| out.put_i32(*index));
    }
    out.put_i32(-1); // No user data.
    Some(out.into())
}

fn version(reader: &mut Reader<'_>) -> Option<i16> {
    reader
        .buf
        .try_get_i16()
        .ok()
        .filter(|version| *version >= 0)
}

fn partitions(reader: &mut Reader<'_>) -> Option<Partitions> {
    array(reader, |reader| {
        Ok((
            reader.string()?,
            array(reader, |reader| Ok(reader.buf.try_get_i32()?))?,
        ))
    })
    .ok()
}

/// Reads an array. A null array is empty, as in Kafka's own parser of old versions.
fn array<'a, T, C: FromIterator<T>>(
    reader: &mut Reader<'a>,
    item: impl Fn(&mut Reader<'a>) -> Result<T, DecodeError>,
) -> Result<C, DecodeError> {
    (0..reader.buf.try_get_i32()?)
        .map(|_| item(reader))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_data_in_an_assignment_is_ignored_only_for_the_cooperative_sticky_assignor() {
        let version_and_no_topics = [0; 6];
        let user_data = [0, 0, 0, 1, 7];
        let assignment = [&version_and_no_topics[..], &user_data].concat();
        let sticky = decode_assignment("cooperative-sticky", &assignment);
        assert_eq!(sticky, Some(Partitions::new()));
        assert_eq!(decode_assignment("stream", &assignment), None);
    }

    #[test]
    fn subscribed_topics_are_parsed_and_malformed_metadata_yields_none() {
        let metadata = [
            &[0, 1, 0, 0, 0, 2, 0, 1][..],
            b"a",
            &[0, 2],
            b"bc",
            &[255; 4],
        ]
        .concat();
        let topics = BTreeSet::from(["a".to_owned(), "bc".to_owned()]);
        assert_eq!(subscribed_topics(&metadata), Some(topics));
        assert_eq!(subscribed_topics(b""), None);
        assert_eq!(
            subscribed_topics(&[0, 0, 127, 255, 255, 255, 0, 1, 65]),
            None
        );
        assert_eq!(
            subscribed_topics(&[0, 0, 255, 255, 255, 255]),
            Some(BTreeSet::new())
        );
    }
}
