//! Apache Avro (specification 1.12). Every operation works on one table of [`Types`].

mod compare;
mod decimal;
mod encode;
mod parse;
mod print;
mod read;
mod types;

pub(crate) use compare::compare;
pub(crate) use encode::{check_defaults, encode};
pub(crate) use parse::parse;
pub(crate) use print::{Style, print};
pub(crate) use read::{decode, validate};
pub(crate) use types::Types;
