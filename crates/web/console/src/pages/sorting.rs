//! Sorts a list by the column that the URL names, before it is paged.
//!
//! Rows are compared by value, unknown values come last in both directions, and equal rows keep
//! the page's default order.

use askama::Template;

use super::params::{Pager, Params};
use crate::error::PageError;

/// The names of the query parameters that page and sort one table.
#[derive(Clone, Copy)]
pub(super) struct Table {
    pub(super) page: &'static str,
    pub(super) sort: &'static str,
    pub(super) order: &'static str,
}

/// The query parameters of a page's main table.
pub(super) const MAIN: Table = Table {
    page: "page",
    sort: "sort",
    order: "order",
};

/// A sortable column: its name in the URL, and how to read a row's value. `None` is unknown.
pub(super) enum Column<T> {
    /// A text column. It is first sorted in ascending order, ignoring case.
    Text(&'static str, fn(&T) -> Option<String>),
    /// A column of ids, ranks or times. It is first sorted in ascending order.
    Ordinal(&'static str, fn(&T) -> Option<i128>),
    /// A column of counts, sizes or rates. It is first sorted in descending order.
    Amount(&'static str, fn(&T) -> Option<i128>),
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Text(String),
    Number(i128),
}

impl<T> Column<T> {
    /// Returns the name, and whether the column starts in descending order.
    fn spec(&self) -> (&'static str, bool) {
        match *self {
            Column::Text(name, _) | Column::Ordinal(name, _) => (name, false),
            Column::Amount(name, _) => (name, true),
        }
    }

    fn key(&self, row: &T) -> Option<Key> {
        match self {
            Column::Text(_, read) => read(row).map(|text| Key::Text(text.to_lowercase())),
            Column::Ordinal(_, read) | Column::Amount(_, read) => read(row).map(Key::Number),
        }
    }
}

/// The headings and the pager of a sorted table.
pub(super) struct Sorted {
    pub(super) pager: Pager,
    links: Vec<Link>,
}

struct Link {
    name: &'static str,
    /// The query that sorts by this column, or reverses its order.
    query: String,
    /// The value of `aria-sort`, if the table is sorted by this column.
    direction: Option<&'static str>,
}

#[derive(Template)]
#[template(path = "heading.html")]
pub(super) struct Heading<'a> {
    link: Option<&'a Link>,
    label: &'a str,
    class: &'a str,
}

impl Sorted {
    /// Returns the `<th>` of the column `name`.
    pub(super) fn th<'a>(&'a self, name: &str, label: &'a str, class: &'a str) -> Heading<'a> {
        let link = self.links.iter().find(|link| link.name == name);
        Heading { link, label, class }
    }
}

impl Table {
    /// Sorts `rows` and keeps the requested page. Fails on an unknown column or order.
    pub(super) fn show<T>(
        self,
        params: &Params,
        rows: &mut Vec<T>,
        columns: &[Column<T>],
    ) -> Result<Sorted, PageError> {
        let specs: Vec<_> = columns.iter().map(Column::spec).collect();
        let chosen = self.chosen(params, &specs)?;
        if let Some((at, descending)) = chosen {
            let keys = rows.iter().map(|row| columns[at].key(row)).collect();
            let mut unsorted: Vec<Option<T>> = rows.drain(..).map(Some).collect();
            let order = permutation(keys, descending).into_iter();
            rows.extend(order.filter_map(|index| unsorted[index].take()));
        }
        Ok(Sorted {
            pager: params.paginate(self.page, rows),
            links: self.links(params, &specs, chosen),
        })
    }

    /// Returns the indexes of the rows whose `remote` columns must be loaded from the brokers
    /// before [`Table::show`]. That is all rows if the table is sorted by such a column, and
    /// otherwise only the rows of the requested page.
    pub(super) fn rows_to_load<T>(
        self,
        params: &Params,
        rows: &[T],
        columns: &[Column<T>],
        remote: &[&str],
    ) -> Result<Vec<usize>, PageError> {
        let specs: Vec<_> = columns.iter().map(Column::spec).collect();
        let mut indexes = Vec::from_iter(0..rows.len());
        if let Some((at, descending)) = self.chosen(params, &specs)? {
            if remote.contains(&specs[at].0) {
                return Ok(indexes);
            }
            let keys = rows.iter().map(|row| columns[at].key(row)).collect();
            indexes = permutation(keys, descending);
        }
        params.paginate(self.page, &mut indexes);
        Ok(indexes)
    }

    /// Returns the index of the requested column, and whether its order is descending.
    fn chosen(
        self,
        params: &Params,
        specs: &[(&str, bool)],
    ) -> Result<Option<(usize, bool)>, PageError> {
        let names: Vec<&str> = specs.iter().map(|(name, _)| *name).collect();
        let name = params.choice(self.sort, &names)?;
        let order = params.choice(self.order, &["asc", "desc"])?;
        let at = names.iter().position(|known| *known == name);
        Ok(at.map(|at| (at, order == "desc" || (order.is_empty() && specs[at].1))))
    }

    fn links(
        self,
        params: &Params,
        specs: &[(&'static str, bool)],
        chosen: Option<(usize, bool)>,
    ) -> Vec<Link> {
        let links = specs.iter().enumerate().map(|(at, &(name, first))| {
            let current = chosen.and_then(|(column, order)| (column == at).then_some(order));
            let descending = current.map_or(first, |descending| !descending);
            let order = if descending { "desc" } else { "asc" };
            Link {
                name,
                query: params.query_with(&[
                    (self.sort, name),
                    (self.order, order),
                    (self.page, ""),
                ]),
                direction: current.map(|down| if down { "descending" } else { "ascending" }),
            }
        });
        links.collect()
    }
}

/// Returns the indexes of `keys` in sorted order.
fn permutation(keys: Vec<Option<Key>>, descending: bool) -> Vec<usize> {
    let mut indexes: Vec<usize> = (0..keys.len()).collect();
    indexes.sort_by(|&a, &b| match (&keys[a], &keys[b]) {
        (Some(a), Some(b)) if descending => b.cmp(a),
        (Some(a), Some(b)) => a.cmp(b),
        (a, b) => a.is_none().cmp(&b.is_none()),
    });
    indexes
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: [Column<Option<i128>>; 1] = [Column::Amount("size", |row| *row)];

    #[test]
    fn rows_are_sorted_by_value_before_paging_and_unknown_values_come_last() {
        let all = || Vec::from_iter([None].into_iter().chain((1..=26).map(Some)));
        for (query, expected, next) in [
            ("sort=size&page=2", [Some(1), None], "asc"),
            ("sort=size&order=asc&page=2", [Some(26), None], "desc"),
            ("page=2", [Some(25), Some(26)], "desc"),
        ] {
            let params = serde_urlencoded::from_str(query).unwrap();
            let mut rows = all();
            let loaded = MAIN.rows_to_load(&params, &rows, &COLUMNS, &[]).unwrap();
            assert!(loaded.into_iter().map(|at| rows[at]).eq(expected));
            let sorted = MAIN.show(&params, &mut rows, &COLUMNS).unwrap();
            assert_eq!(rows, expected);
            assert_eq!(sorted.links[0].query, format!("order={next}&sort=size"));
        }
    }
}
