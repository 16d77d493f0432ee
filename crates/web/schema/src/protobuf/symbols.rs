//! The names that a file and its imports declare, and protoc's rules for looking them up.

use std::collections::{BTreeMap, BTreeSet};

use super::descriptor::{Element, File, Type, VISIBILITY_LOCAL, camel_case, qualify};
use crate::error::{SchemaError, ensure, invalid};

type Result<T = ()> = std::result::Result<T, SchemaError>;

/// The position of a file in the order of compilation.
pub(super) type FileId = usize;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Symbol {
    Package,
    Message,
    Enum,
    Service,
    Extension,
    Member,
}

#[derive(Default)]
pub(super) struct Symbols {
    declared: BTreeMap<String, Declaration>,
    packages: Vec<String>,
}

struct Declaration {
    symbol: Symbol,
    file: FileId,
    /// Whether only the declaring file may use the symbol (`local` in edition 2024).
    local: bool,
}

/// The symbols that are visible to the most recently declared file.
pub(super) struct Visible<'a> {
    symbols: &'a Symbols,
    files: &'a BTreeSet<FileId>,
    packages: BTreeSet<&'a str>,
}

impl Symbols {
    /// Adds the names of the next file.
    pub(super) fn declare(&mut self, file: &mut File) -> Result<FileId> {
        let id = self.packages.len();
        self.packages.push(file.package.clone());
        file.walk(&mut |scope, element| {
            let (symbol, visibility) = match &element {
                Element::Message(message) => (Symbol::Message, message.visibility),
                Element::Enum(definition) => (Symbol::Enum, definition.visibility),
                Element::Service(_) => (Symbol::Service, 0),
                Element::Field(field) if !field.extendee.is_empty() => (Symbol::Extension, 0),
                _ => (Symbol::Member, 0),
            };
            let Some(name) = element.name() else {
                return Ok(());
            };
            let local = visibility == VISIBILITY_LOCAL;
            let earlier = self.declared.insert(
                qualify(scope, name),
                Declaration {
                    symbol,
                    file: id,
                    local,
                },
            );
            ensure(earlier.is_none(), "the name is already defined")
        })?;
        Ok(id)
    }

    pub(super) fn file_of(&self, name: &str) -> Option<FileId> {
        Some(self.declared.get(name)?.file)
    }

    pub(super) fn visible<'a>(&'a self, files: &'a BTreeSet<FileId>) -> Visible<'a> {
        let packages = files.iter().flat_map(|&id| outwards(&self.packages[id]));
        Visible {
            symbols: self,
            files,
            packages: packages.collect(),
        }
    }
}

impl Visible<'_> {
    /// Replaces the type names in `file` with full names, and fills in field types and JSON names.
    pub(super) fn link(&self, file: &mut File) -> Result {
        file.walk(&mut |scope, element| {
            let link = |name: &mut String, accepted: &[Symbol]| -> Result<Symbol> {
                let (full_name, symbol) = self.resolve(scope, name, accepted)?;
                *name = format!(".{full_name}");
                Ok(symbol)
            };
            match element {
                Element::Field(field) => {
                    field
                        .json_name
                        .get_or_insert_with(|| camel_case(&field.name));
                    if !field.extendee.is_empty() {
                        link(&mut field.extendee, &[Symbol::Message])?;
                    }
                    if field.kind() == Type::Group {
                        link(&mut field.type_name, &[Symbol::Message])?;
                    } else if !field.type_name.is_empty() {
                        let symbol = link(&mut field.type_name, &[Symbol::Message, Symbol::Enum])?;
                        field.set_kind(if symbol == Symbol::Enum {
                            Type::Enum
                        } else {
                            Type::Message
                        });
                    }
                }
                Element::Method(method) => {
                    link(&mut method.input, &[Symbol::Message])?;
                    link(&mut method.output, &[Symbol::Message])?;
                }
                _ => {}
            }
            Ok(())
        })
    }

    /// Returns the full name that `name` stands for in `scope`. As in protoc, a dotted name is
    /// looked up only in the innermost scope that declares its first part.
    pub(super) fn resolve(
        &self,
        scope: &str,
        name: &str,
        accepted: &[Symbol],
    ) -> Result<(String, Symbol)> {
        let full_name = match (name.strip_prefix('.'), name.split_once('.')) {
            (Some(absolute), _) => Some(absolute.to_owned()),
            (None, Some((first, _))) => {
                let parents = [
                    Symbol::Package,
                    Symbol::Message,
                    Symbol::Enum,
                    Symbol::Service,
                ];
                self.innermost(scope, first, &parents)
                    .map(|found| qualify(found, name))
            }
            (None, None) => self
                .innermost(scope, name, accepted)
                .map(|found| qualify(found, name)),
        };
        let found = full_name.and_then(|name| self.get(&name).map(|symbol| (name, symbol)));
        let Some((full_name, symbol)) = found.filter(|(_, symbol)| accepted.contains(symbol))
        else {
            return Err(invalid(format!(
                "{name} is not defined in this file or its imports"
            )));
        };
        let own_file = self.symbols.packages.len() - 1;
        match self.symbols.declared.get(&full_name) {
            Some(found) if found.local && found.file != own_file => {
                Err(invalid(format!("{full_name} is local to another file")))
            }
            _ => Ok((full_name, symbol)),
        }
    }

    /// Whether the full name `name` needs a leading dot in `scope`.
    pub(super) fn is_shadowed(&self, scope: &str, name: &str) -> bool {
        let first = name.split('.').next().unwrap_or(name);
        let mut inner = outwards(scope).filter(|scope| !scope.is_empty());
        inner.any(|scope| match self.get(&qualify(scope, first)) {
            Some(Symbol::Extension | Symbol::Member) => first == name,
            found => found.is_some(),
        })
    }

    fn innermost<'s>(&self, scope: &'s str, name: &str, accepted: &[Symbol]) -> Option<&'s str> {
        outwards(scope).find(|scope| {
            self.get(&qualify(scope, name))
                .is_some_and(|symbol| accepted.contains(&symbol))
        })
    }

    fn get(&self, full_name: &str) -> Option<Symbol> {
        match self.symbols.declared.get(full_name) {
            Some(found) => self.files.contains(&found.file).then_some(found.symbol),
            None => self.packages.contains(full_name).then_some(Symbol::Package),
        }
    }
}

/// Returns `scope` and its enclosing scopes, from the innermost to the empty root scope.
fn outwards(scope: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(scope), |scope| {
        (!scope.is_empty()).then(|| scope.rsplit_once('.').map_or("", |(outer, _)| outer))
    })
}
