//! The requests and responses of Kafka's client APIs, generated from `schemas.in`.
//!
//! Each message has a module with its nested structs. Names and defaults are those of
//! [Kafka's protocol](https://kafka.apache.org/protocol), and every field has a `with_` method.

#![allow(clippy::all, reason = "generated code")]

use std::{fmt, ops::Deref};

use bytes::Bytes;
use uuid::Uuid;

use crate::{
    message::{ErrorSite, Message, MessageSpec, Versions},
    schema::{Field, Kind, Schema},
    string::StrBytes,
    value::{Decoder, Encoder, Nullable, TaggedFields, Value},
};

macro_rules! newtypes {
    ($inner:ty: $($(#[$attribute:meta])* $name:ident),*) => {$(
        #[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        $(#[$attribute])*
        pub struct $name(pub $inner);

        impl From<$inner> for $name {
            fn from(value: $inner) -> $name {
                $name(value)
            }
        }

        impl From<$name> for $inner {
            fn from(value: $name) -> $inner {
                value.0
            }
        }

        impl Deref for $name {
            type Target = $inner;

            fn deref(&self) -> &$inner {
                &self.0
            }
        }

        impl PartialEq<$inner> for $name {
            fn eq(&self, other: &$inner) -> bool {
                self.0 == *other
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }

        impl Value for $name {
            fn write(&self, out: &mut Encoder) {
                self.0.write(out);
            }

            fn read(&mut self, input: &mut Decoder) {
                self.0.read(input);
            }
        }
    )*};
}

macro_rules! string_newtypes {
    ($($name:ident),*) => {
        newtypes!(StrBytes: $($name),*);

        $(impl Nullable for $name {
            fn write_nullable(value: Option<&Self>, out: &mut Encoder) {
                StrBytes::write_nullable(value.map(|name| &name.0), out);
            }

            fn read_nullable(input: &mut Decoder) -> Option<Self> {
                StrBytes::read_nullable(input).map($name)
            }
        })*
    };
}

newtypes!(i32: #[derive(Copy)] BrokerId);
newtypes!(i64: #[derive(Copy)] ProducerId);
string_newtypes!(GroupId, TopicName, TransactionalId);

include!(concat!(env!("OUT_DIR"), "/messages.rs"));
