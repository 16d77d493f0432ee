//! The CSV that `--export` prints and `--from-file` reads: `[GROUP,]TOPIC,PARTITION,OFFSET`.
//!
//! # Invariants
//! * No cell starts a formula in a spreadsheet, and every name reads back as it was.

use std::collections::BTreeMap;

use csv::{ReaderBuilder, StringRecord};
use ottla_client::TopicPartition;

use crate::items::parse_partition;

pub(super) type Offsets = BTreeMap<TopicPartition, Option<i64>>;

/// Formats a row, with its line end.
pub(super) fn line(cells: &[String]) -> String {
    let cells = cells.iter().map(|cell| {
        let apostrophe = if needs_apostrophe(cell) { "'" } else { "" };
        quoted(format!("{apostrophe}{cell}"))
    });
    Vec::from_iter(cells).join(",") + "\n"
}

/// Returns the offsets of each group. If `groups` has a single name, the rows may omit it.
pub(super) fn parse(text: &str, groups: &[&str]) -> Result<BTreeMap<String, Offsets>, String> {
    let mut reader = ReaderBuilder::new();
    reader.has_headers(false).flexible(true);
    let mut plans = BTreeMap::<String, Offsets>::new();
    let mut first_width = None;
    for record in reader.from_reader(text.as_bytes()).into_records() {
        let record = record.map_err(|error| error.to_string())?;
        let at_line = |reason| format!("line {}: {reason}", line_number(text, &record));
        let mut cells = Vec::from_iter(&record);
        while cells.pop_if(|cell| cell.trim().is_empty()).is_some() {}
        if cells.is_empty() {
            continue;
        }
        let (group, key, offset) = row(&cells, groups).map_err(at_line)?;
        // Otherwise `orders,0,1,500` would pass as a row of another group, and be ignored.
        let width = *first_width.get_or_insert(cells.len());
        if cells.len() != width {
            let reason = format!("{} cells, but the first row has {width}", cells.len());
            return Err(at_line(reason));
        }
        let offsets = plans.entry(group.to_owned()).or_default();
        if *offsets.entry(key.clone()).or_insert(Some(offset)) != Some(offset) {
            return Err(at_line(format!("{key} already has another offset")));
        }
    }
    Ok(plans)
}

fn row<'a>(
    cells: &[&'a str],
    groups: &[&'a str],
) -> Result<(&'a str, TopicPartition, i64), String> {
    let invalid = |reason: &str| {
        let row = cells.join(",");
        format!("{row:?} is not [GROUP,]TOPIC,PARTITION,OFFSET: {reason}")
    };
    let (group, topic, partition, offset) = match (cells, groups) {
        // Only a group's name can have spaces.
        (&[group, topic, partition, offset], _) => (name(group), topic, partition, offset),
        (&[topic, partition, offset], &[group]) => (group, topic, partition, offset),
        ([_, _, _], _) => return Err(invalid("name the group, or pass a single --group")),
        _ => return Err(invalid("expected 3 or 4 cells, separated by commas")),
    };
    let topic = name(topic.trim());
    if topic.is_empty() {
        return Err(invalid("the topic name is empty"));
    }
    let partition = parse_partition(partition.trim()).map_err(|reason| invalid(&reason))?;
    match offset.trim().parse() {
        Ok(offset @ 0..) => Ok((group, TopicPartition::new(topic, partition), offset)),
        Ok(_) | Err(_) => Err(invalid(&format!("{offset:?} is not an offset"))),
    }
}

/// Returns the line on which a record starts. Its own position is before any empty lines.
fn line_number(text: &str, record: &StringRecord) -> usize {
    let start = record.position().map_or(0, csv::Position::byte);
    let rest = usize::try_from(start)
        .ok()
        .and_then(|start| text.get(start..));
    let rest = rest.unwrap_or_default().trim_start_matches(['\r', '\n']);
    text[..text.len() - rest.len()].split('\n').count()
}

/// Returns whether a spreadsheet would take `name` for a formula. A name that already starts with
/// apostrophes gets one more, so that [`name`] can always remove one.
fn needs_apostrophe(name: &str) -> bool {
    let start = name.trim_start_matches('\'').trim_start();
    start.starts_with(['=', '+', '-', '@'])
}

fn name(cell: &str) -> &str {
    let bare = cell.strip_prefix('\'');
    bare.filter(|bare| needs_apostrophe(bare)).unwrap_or(cell)
}

/// Quotes a cell in the same cases as Kafka's tool, which no quoting style of `csv` does.
fn quoted(cell: String) -> String {
    if cell.len() > 24 || cell.contains(|character| character <= ',') {
        return format!("\"{}\"", cell.replace('"', "\"\""));
    }
    cell
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(group: &str, topic: &str) -> BTreeMap<String, Offsets> {
        let offsets = Offsets::from([(TopicPartition::new(topic, 0), Some(3))]);
        BTreeMap::from([(group.to_owned(), offsets)])
    }

    #[test]
    fn quotes_spaces_and_empty_rows_do_not_change_the_plan() {
        for text in [
            "t,0,3",
            "g,t,0,3\n",
            "\"t\",\"0\",\"3\"\r\n",
            "g, t, 0, 3 \n",
            "\r\n,,\r\n  \r\nt,0,3,,\r\n\"\",\"\",\"\"\r\n",
            "t,0,3\rt,0,3\r",
        ] {
            assert_eq!(parse(text, &["g"]), Ok(plan("g", "t")), "{text:?}");
        }
    }

    #[test]
    fn a_bad_row_is_refused_with_its_line() {
        for (row, reason) in [
            ("t;1;3", "separated by commas"),
            ("t,1,", "3 or 4 cells"),
            ("\"t,1,3\r\nt,2,3", "3 or 4 cells"),
            (",1,3", "the topic name is empty"),
            ("t,-1,3", "\"-1\" is not a partition number"),
            ("t,1,1.2E+11", "\"1.2E+11\" is not an offset"),
            ("t,1,1,500", "4 cells, but the first row has 3"),
            ("t,0,4", "already has another offset"),
        ] {
            let error = parse(&format!("t,0,3\r\n\r\n{row}\r\n"), &["g"]).unwrap_err();
            assert!(error.starts_with("line 3: "), "{error}");
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn an_exported_name_is_no_formula_and_reads_back() {
        let export = |group: &str| line(&[group, "-t", "0", "3"].map(str::to_owned));
        assert_eq!(export("=1+1"), "\"'=1+1\",\"'-t\",0,3\n");
        for group in [
            "=1+1",
            "@a",
            "\t=a",
            "'=a",
            "''+a",
            "'a",
            " a, \"b\" ",
            "other,t,0,0\r\nfirst,t,0,3\nother",
        ] {
            assert_eq!(parse(&export(group), &[]), Ok(plan(group, "-t")));
        }
    }
}
