//! Checks whether one Avro schema can read the data of another ("Schema Resolution" in the
//! specification).
//!
//! Unlike Avro's Java library, the check also refuses types that resolve but alter values. Each
//! pair of types is visited once, from a queue, so recursive and deeply chained schemas need no
//! stack.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use indexmap::IndexMap;

use super::meaning::value_change;
use super::types::{Field, Kind, Type, TypeId, Types, split_name};
use crate::compatibility::{Incompatibility, REPORTED_MAX};
use crate::error::join_path;
use crate::json::Json;
use crate::limits::{ELEMENTS_MAX, StepLimit};

pub(crate) fn compare(reader: &Types, writer: &Types) -> Vec<Incompatibility> {
    let mut check = Check {
        reader,
        writer,
        queue: VecDeque::from([(reader.root, writer.root, Rc::from(""))]),
        seen: BTreeSet::new(),
        found: Vec::new(),
        budget: StepLimit::SEARCH,
    };
    while check.found.len() < REPORTED_MAX
        && let Some((reader, writer, path)) = check.queue.pop_front()
    {
        check.pair(reader, writer, &path);
        if !check.budget.spend(1) || check.queue.len() > 4 * ELEMENTS_MAX {
            return vec![Incompatibility::too_complex()];
        }
    }
    check.found
}

struct Check<'a> {
    reader: &'a Types,
    writer: &'a Types,
    queue: VecDeque<(TypeId, TypeId, Rc<str>)>,
    seen: BTreeSet<(TypeId, TypeId)>,
    found: Vec<Incompatibility>,
    budget: StepLimit,
}

impl Check<'_> {
    fn pair(&mut self, reader_id: TypeId, writer_id: TypeId, path: &Rc<str>) {
        let reader = &self.reader[reader_id];
        let writer = &self.writer[writer_id];
        if reader.name.is_some() && !self.seen.insert((reader_id, writer_id)) {
            return;
        }
        self.budget.spend(reader.aliases.len());
        match (&reader.kind, &writer.kind) {
            (_, Kind::Union(branches)) => {
                self.queue
                    .extend(branches.iter().map(|&id| (reader_id, id, path.clone())));
            }
            (Kind::Union(branches), _) => match self.branch(branches, writer) {
                Some(branch) => self.pair(branch, writer_id, path),
                None => {
                    let reason = format!("the reader's union cannot read {}", writer.label());
                    self.report("MISSING_UNION_BRANCH", path, reason);
                }
            },
            _ if !resolves(reader, writer) => {
                let same_kind = reader.kind.keyword() == writer.kind.keyword();
                let rule = if same_kind {
                    "NAME_MISMATCH"
                } else {
                    "TYPE_MISMATCH"
                };
                let reader = reader.label();
                let writer = writer.label();
                self.report(
                    rule,
                    path,
                    format!("reader type {reader} cannot read {writer}"),
                );
            }
            (Kind::Array(reader), Kind::Array(writer)) | (Kind::Map(reader), Kind::Map(writer)) => {
                let path = self.path(path, "[]");
                self.queue.push_back((*reader, *writer, path));
            }
            (Kind::Fixed(reader), Kind::Fixed(writer)) if reader != writer => {
                let reason = format!("the reader's size is {reader} and the writer's is {writer}");
                self.report("FIXED_SIZE_MISMATCH", path, reason);
            }
            (Kind::Enum(known), Kind::Enum(written))
                if reader
                    .attributes
                    .get("default")
                    .and_then(Json::as_str)
                    .is_none() =>
            {
                self.budget.spend(written.len());
                let missing: Vec<_> = written.difference(known).map(String::as_str).collect();
                if !missing.is_empty() {
                    let missing = missing.join(", ");
                    let reason = format!("the reader's enum has no default and lacks {missing}");
                    self.report("MISSING_ENUM_SYMBOLS", path, reason);
                }
            }
            (Kind::Record(reader), Kind::Record(writer)) => self.fields(reader, writer, path),
            _ => {
                if let Some(change) = value_change(reader, writer) {
                    self.report(change.rule, path, change.reason);
                }
            }
        }
    }

    /// Returns the union branch that a reader selects for the writer's type: a branch of the same
    /// type if there is one, and otherwise the first branch that can read it.
    fn branch(&mut self, branches: &[TypeId], writer: &Type) -> Option<TypeId> {
        let types = self.reader;
        self.budget
            .spend(branches.iter().map(|&id| 1 + types[id].aliases.len()).sum());
        let matching = branches
            .iter()
            .copied()
            .filter(|&id| resolves(&types[id], writer));
        matching.min_by_key(|&id| types[id].label() != writer.label())
    }

    fn fields(
        &mut self,
        reader: &IndexMap<String, Field>,
        writer: &IndexMap<String, Field>,
        path: &str,
    ) {
        for (name, field) in reader {
            self.budget.spend(1 + field.aliases.len());
            let path = self.path(path, name);
            match std::iter::once(name)
                .chain(&field.aliases)
                .find_map(|name| writer.get(name))
            {
                Some(written) => self.queue.push_back((field.type_id, written.type_id, path)),
                None if field.attributes.contains_key("default") => {}
                None => {
                    let reason = "the reader's field has no default and the writer lacks it";
                    self.report(
                        "READER_FIELD_MISSING_DEFAULT_VALUE",
                        &path,
                        reason.to_owned(),
                    );
                }
            }
        }
    }

    /// Joins a field path. Long paths count against the work budget, which bounds the memory of the
    /// queue.
    fn path(&mut self, parent: &str, child: &str) -> Rc<str> {
        self.budget.spend((parent.len() + child.len()) / 32);
        join_path(parent, child).into()
    }

    fn report(&mut self, rule: &'static str, path: &str, reason: String) {
        if self.found.len() < REPORTED_MAX {
            self.found
                .push(Incompatibility::new(rule, reason).within(path));
        }
    }
}

/// Returns whether the reader's type can read the writer's type, judging only by kind and name, and
/// not by fields or items.
fn resolves(reader: &Type, writer: &Type) -> bool {
    match (&writer.kind, &reader.kind) {
        (Kind::Int, Kind::Long | Kind::Float | Kind::Double)
        | (Kind::Long, Kind::Float | Kind::Double)
        | (Kind::Float, Kind::Double)
        | (Kind::String, Kind::Bytes)
        | (Kind::Bytes, Kind::String) => true,
        (written, read) => {
            written.keyword() == read.keyword()
                && (split_name(reader.label()).1 == split_name(writer.label()).1
                    || reader.aliases.iter().any(|alias| alias == writer.label()))
        }
    }
}
