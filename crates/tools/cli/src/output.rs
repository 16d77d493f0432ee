//! Prints command results as tables or JSON.

use std::io::{self, Write as _};

use comfy_table::{CellAlignment, ContentArrangement, Table, presets};
use serde::Serialize;
use serde_json::Value;

use crate::{
    arguments::Format,
    failure::{Exit, Failure, Outcome},
    terminal::{escape_for, escape_json},
    text::one_line,
};

/// Writes text to standard output, escaped if that is a terminal. Unlike `print!`, returns an error
/// on a broken pipe.
pub(crate) fn print(text: &str) -> Outcome {
    let mut out = io::stdout().lock();
    out.write_all(&escape_for(&out, text.as_bytes()))?;
    out.flush()?;
    Ok(())
}

pub(crate) fn print_json(value: &impl Serialize) -> Outcome {
    let text = serde_json::to_string_pretty(value)
        .map_err(|error| Failure::failed(format!("write JSON: {error}")))?;
    print(&json_line(&text))
}

/// Appends a newline to `json`, and escapes the control characters that JSON allows unescaped.
pub(crate) fn json_line(json: &str) -> String {
    String::from_utf8_lossy(&escape_json(json.as_bytes())).into_owned() + "\n"
}

/// A table with a header and aligned columns.
pub(crate) struct Columns {
    table: Table,
    count: usize,
}

impl Columns {
    /// Creates a table. A column name ending in `#` marks a right-aligned numeric column.
    pub(crate) fn new(names: &[&str]) -> Columns {
        let mut table = Table::new();
        table
            .load_style(presets::NOTHING)
            .set_content_arrangement(ContentArrangement::Disabled)
            .set_header(names.iter().map(|name| name.trim_end_matches('#')));
        for (index, name) in names.iter().enumerate() {
            if let Some(column) = table.column_mut(index) {
                column.set_padding((0, 2));
                if name.ends_with('#') {
                    column.set_cell_alignment(CellAlignment::Right);
                }
            }
        }
        Columns { table, count: 0 }
    }

    pub(crate) fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        // Escape control characters, so that text from the cluster cannot manipulate the terminal.
        let cells = cells.into_iter().map(|cell| one_line(&cell));
        self.table.add_row(cells);
        self.count += 1;
    }

    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        for line in self.table.lines() {
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }

    pub(crate) fn print(&self) -> Outcome {
        print(&self.text())
    }
}

/// Per-item results of a command that changes several resources.
pub(crate) struct Report {
    format: Format,
    rows: Vec<ReportRow>,
}

#[derive(Serialize)]
struct ReportRow {
    item: String,
    ok: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    done: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(flatten)]
    details: Option<Details>,
    #[serde(skip)]
    failure: Option<Failure>,
}

/// What a change did to an item, such as the records that each partition lost.
#[derive(Debug, Serialize)]
pub(crate) struct Details {
    /// Continues the item's line.
    #[serde(skip)]
    pub(crate) summary: String,
    /// Indented lines below the item's line.
    #[serde(skip)]
    pub(crate) lines: Vec<String>,
    /// A JSON object with the same facts, whose fields are added to the item's.
    #[serde(flatten)]
    pub(crate) fields: Value,
}

impl ReportRow {
    /// Returns the lines that report a success.
    fn text(&self) -> Option<String> {
        let mut text = format!("{} {}", one_line(&self.item), self.done.as_ref()?);
        if let Some(details) = &self.details {
            text += &format!(": {}", details.summary);
            for line in &details.lines {
                text += &format!("\n  {}", one_line(line));
            }
        }
        Some(text + "\n")
    }
}

impl Report {
    pub(crate) fn new(format: Format) -> Report {
        Report {
            format,
            rows: Vec::new(),
        }
    }

    /// Adds one item's result. `done` describes success, such as "created".
    pub(crate) fn add(
        &mut self,
        item: impl Into<String>,
        done: impl Into<String>,
        result: Result<(), impl Into<Failure>>,
    ) {
        let failure = result.err().map(Into::into);
        self.rows.push(ReportRow {
            item: item.into(),
            ok: failure.is_none(),
            done: failure.is_none().then(|| done.into()),
            error: failure.as_ref().map(ToString::to_string),
            details: None,
            failure,
        });
    }

    /// Like [`Report::add`], for a success that has details.
    pub(crate) fn add_detailed(
        &mut self,
        item: impl Into<String>,
        done: impl Into<String>,
        result: Result<Details, impl Into<Failure>>,
    ) {
        match result {
            Ok(details) => self.rows.push(ReportRow {
                item: item.into(),
                ok: true,
                done: Some(done.into()),
                error: None,
                details: Some(details),
                failure: None,
            }),
            Err(error) => self.add(item, done, Err(error)),
        }
    }

    /// Prints successes to standard output and failures to standard error, and returns the overall
    /// result.
    pub(crate) fn end(self) -> Outcome {
        match self.format {
            Format::Json => print_json(&self.rows)?,
            Format::Table => {
                let done = self.rows.iter().filter_map(ReportRow::text);
                print(&done.collect::<String>())?;
            }
        }
        let failures = self.rows.iter().filter_map(|row| {
            let failure = row.failure.clone()?;
            Some(failure.context(&row.item))
        });
        let mut failures: Vec<Failure> = failures.collect();
        let is_partial = failures.len() < self.rows.len();
        let Some(last) = failures.pop() else {
            return Ok(());
        };
        let is_missing = |failure: &Failure| failure.exit == Exit::NotFound;
        let exit = if is_partial {
            Exit::Partial
        } else if is_missing(&last) && failures.iter().all(is_missing) {
            Exit::NotFound
        } else {
            Exit::Failed
        };
        for failure in &failures {
            failure.print();
        }
        Err(Failure { exit, ..last })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_and_lines_end_without_blanks() {
        let mut columns = Columns::new(&["TOPIC", "COUNT#", "NOTE"]);
        columns.row(["a".to_owned(), "7".to_owned(), String::new()]);
        columns.row(["longer".to_owned(), "1234".to_owned(), "x".to_owned()]);
        assert_eq!(
            columns.text(),
            "TOPIC   COUNT  NOTE\na           7\nlonger   1234  x\n"
        );
    }

    #[test]
    fn control_characters_do_not_reach_the_terminal() {
        let mut columns = Columns::new(&["A"]);
        columns.row(["x\x1b[2J\ny".to_owned()]);
        assert_eq!(columns.text(), "A\nx\\u{1b}[2J\\ny\n");
    }

    fn report(results: &[Result<(), Exit>]) -> Outcome {
        let mut report = Report::new(Format::Table);
        for result in results {
            let result = result.map_err(|exit| Failure::new(exit, "no"));
            report.add("item", "done", result);
        }
        report.end()
    }

    #[test]
    fn the_exit_code_distinguishes_full_partial_and_no_success() {
        let exit = |results: &[_]| report(results).err().map(|failure| failure.exit);
        assert_eq!(exit(&[Ok(()), Ok(())]), None);
        assert_eq!(exit(&[Ok(()), Err(Exit::NotFound)]), Some(Exit::Partial));
        assert_eq!(exit(&[Err(Exit::NotFound); 2]), Some(Exit::NotFound));
        let mixed = [Err(Exit::Failed), Err(Exit::NotFound)];
        assert_eq!(exit(&mixed), Some(Exit::Failed));
    }
}
