//! Enums that the APIs carry as strings, and the handling of strings that this version does not
//! know.
//!
//! Each enum has one table of names, which serves both directions. Apache Kafka or a newer node may
//! send a name that is not in it, so parsing is fallible, and [`Reported`] keeps such a name.

use std::{fmt, str::FromStr};

/// The error for a name that this version does not know.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is unknown to this version of Ottla")]
pub struct UnknownName(pub(crate) String);

/// An enum with a table of names.
pub trait Named: Copy + PartialEq + FromStr<Err = UnknownName> {
    /// Returns the name that the APIs carry and that operators see.
    fn name(self) -> &'static str;
}

/// Gives an enum its table of names. The compiler checks that the table has every variant.
macro_rules! names {
    ($name:ident { $($variant:ident = $text:literal,)+ }) => {
        impl $name {
            /// Every value.
            pub const ALL: [$name; $name::NAMES.len()] = [$($name::$variant),+];
            /// The name of every value, in the same order.
            pub const NAMES: [&'static str; [$($text),+].len()] = [$($text),+];

            /// Returns the name that the APIs carry and that operators see.
            pub const fn name(self) -> &'static str {
                match self {
                    $($name::$variant => $text,)+
                }
            }
        }

        impl $crate::name::Named for $name {
            fn name(self) -> &'static str {
                $name::name(self)
            }
        }

        impl std::str::FromStr for $name {
            type Err = $crate::name::UnknownName;

            fn from_str(name: &str) -> Result<$name, Self::Err> {
                match name {
                    $($text => Ok($name::$variant),)+
                    _ => Err($crate::name::UnknownName(name.to_owned())),
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.name())
            }
        }
    };
}
pub(crate) use names;

/// A value that another node has reported by name. It displays as the name that arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reported<T> {
    /// The name exactly matches that of a variant of `T`.
    Known(T),
    /// Any other name, which equals no value of `T`. It is empty if the node sent none.
    Unknown(String),
}

impl<T: Named> Reported<T> {
    /// Looks up a name that another node has sent.
    pub fn from_name(name: &str) -> Reported<T> {
        match name.parse() {
            Ok(value) => Reported::Known(value),
            Err(UnknownName(name)) => Reported::Unknown(name),
        }
    }

    /// Returns the value, or `None` if this version does not know the name.
    pub fn known(&self) -> Option<T> {
        match self {
            Reported::Known(value) => Some(*value),
            Reported::Unknown(_) => None,
        }
    }

    /// Returns the name as it arrived.
    pub fn name(&self) -> &str {
        match self {
            Reported::Known(value) => value.name(),
            Reported::Unknown(name) => name,
        }
    }
}

impl<T> Default for Reported<T> {
    fn default() -> Reported<T> {
        Reported::Unknown(String::new())
    }
}

impl<T: Named> PartialEq<T> for Reported<T> {
    fn eq(&self, other: &T) -> bool {
        self.known() == Some(*other)
    }
}

impl<T: Named> fmt::Display for Reported<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}
