//! Apache Avro (specification 1.12). Every operation works on one table of [`Types`].

mod compare;
mod decimal;
mod defaults;
mod encode;
mod meaning;
mod parse;
mod print;
mod read;
mod temporal;
mod types;
mod union;

pub(crate) use compare::compare;
pub(crate) use defaults::check_defaults;
pub(crate) use encode::encode;
pub(crate) use parse::parse;
pub(crate) use print::{Style, print};
pub(crate) use read::{decode, validate};
pub(crate) use types::Types;
