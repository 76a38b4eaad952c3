//! How a value of each type is stored in a protobuf field, and the macros that convert a message field by field.

use std::collections::BTreeSet;

use super::{ConvertError, parse};
use crate::{
    atomic_commit::TransactionMode,
    epoch::{Epoch, Generation, Incarnation},
    gtid::GtidSet,
    ids::{CellName, KeyspaceName, ReplicaSetName, StoreName, TabletAlias, UserName},
    keyrange::KeyRange,
    query_rule::{Action, StatementId},
    revocation::RevokedId,
    wire::{AtomicCommits, ServerLoad},
};

/// A value that is stored in a protobuf field of the type `W`. `name` is that field's name, for errors.
pub trait Field<W>: Sized {
    fn into_wire(self) -> W;
    fn from_wire(name: &str, value: W) -> Result<Self, ConvertError>;

    /// Converts a repeated field. Message types override this, so that an error names the index in the list.
    fn from_list(name: &str, values: Vec<W>) -> Result<Vec<Self>, ConvertError> {
        values
            .into_iter()
            .map(|it| Self::from_wire(name, it))
            .collect()
    }
}

/// Implements [`Field`]. Arguments: the domain type, the protobuf type, and the bodies of `into_wire` and `from_wire`.
macro_rules! field {
    ($domain:ty, $wire:ty, $into:expr, $from:expr) => {
        impl Field<$wire> for $domain {
            fn into_wire(self) -> $wire {
                $into(self)
            }

            fn from_wire(name: &str, value: $wire) -> Result<Self, ConvertError> {
                $from(name, value)
            }
        }
    };
}

/// Implements `Field` for types that are the same in protobuf and need no conversion.
macro_rules! unchanged {
    ($($type:ty),+) => { $(field!($type, $type, |it| it, |_, it| Ok(it));)+ };
}

/// Implements `Field` for an enum with the same variant names in protobuf. Other values fail with the given reason.
macro_rules! enumeration {
    ($name:ident { $($variant:ident),+ } else $reason:expr) => {
        field!(
            $name,
            i32,
            |it| match it { $(Self::$variant => wire::$name::$variant.into(),)+ },
            |name, it| match wire::$name::try_from(it) {
                $(Ok(wire::$name::$variant) => Ok(Self::$variant),)+
                _ => Err(ConvertError::new(name, $reason)),
            }
        );
    };
}

/// Lets a type that has `From` and `TryFrom` for its message be a field of another message.
macro_rules! nested {
    ($domain:ty, $wire:ty) => {
        impl Field<$wire> for $domain {
            fn into_wire(self) -> $wire {
                self.into()
            }

            fn from_wire(name: &str, value: $wire) -> Result<Self, ConvertError> {
                super::required(name, Some(value))
            }

            fn from_list(name: &str, values: Vec<$wire>) -> Result<Vec<Self>, ConvertError> {
                super::list(name, values)
            }
        }

        field!(
            $domain,
            Option<$wire>,
            |it: Self| Some(it.into()),
            super::required
        );
    };
}

/// Implements `From` and `TryFrom` between each struct and the message of the same name. The fields are validated in
/// the order of the list, and the compiler refuses a list that omits one.
///
/// `replica_set as set` is a field that has another name in the struct. `host with not_empty` is read by that function
/// instead of [`Field::from_wire`]. The flags after `+` are only in the message: see [`crate::FOR_PREVIOUS_RELEASE`].
macro_rules! messages {
    ($($name:ident { $($field:ident $(as $own:ident)? $(with $read:ident)?),+ $(,)? } $(+ [$($flag:ident),+])?)+) => {$(
        impl From<$name> for wire::$name {
            fn from($name { $($($own:)? $field),+ }: $name) -> Self {
                Self { $($field: $field.into_wire(),)+ $($($flag: $crate::FOR_PREVIOUS_RELEASE),+)? }
            }
        }

        impl TryFrom<wire::$name> for $name {
            type Error = ConvertError;

            fn try_from(it: wire::$name) -> Result<Self, ConvertError> {
                $(let $field = messages!(@reader $($read)?)(stringify!($field), it.$field)?;)+
                Ok(Self { $($($own:)? $field),+ })
            }
        }

        nested!($name, wire::$name);
    )+};
    (@reader) => { Field::from_wire };
    (@reader $read:ident) => { $read };
}

macro_rules! numbers {
    ($($type:ident),+) => { $(field!($type, u64, |it: Self| it.0, |_, it| Ok(Self(it)));)+ };
}

macro_rules! texts {
    ($($type:ty),+) => {
        $(field!($type, String, |it: Self| it.to_string(), |name, it: String| parse(name, &it));)+
    };
}

unchanged!(bool, u32, u64, String);
numbers!(Epoch, Generation, Incarnation);
texts!(
    CellName,
    KeyspaceName,
    ReplicaSetName,
    StoreName,
    TabletAlias,
    UserName
);
texts!(Action, GtidSet, KeyRange, RevokedId, StatementId);
field!(ServerLoad, i32, i32::from, |_, it| Ok(
    Self::try_from(it).unwrap_or_default()
));
field!(
    TransactionMode,
    String,
    |it: Self| it.name().to_owned(),
    |name, it: String| parse(name, &it)
);
// An unknown `AtomicCommits` value, sent by a later version, means that atomic commits are unsupported.
field!(AtomicCommits, i32, i32::from, |_, it| Ok(Self::try_from(
    it
)
.unwrap_or_default()));

impl<W, D: Field<W>> Field<Option<W>> for Option<D> {
    fn into_wire(self) -> Option<W> {
        self.map(D::into_wire)
    }

    fn from_wire(name: &str, value: Option<W>) -> Result<Self, ConvertError> {
        value.map(|it| D::from_wire(name, it)).transpose()
    }
}

/// An empty protobuf string stands for `None`.
impl<D: Field<String>> Field<String> for Option<D> {
    fn into_wire(self) -> String {
        self.map(D::into_wire).unwrap_or_default()
    }

    fn from_wire(name: &str, text: String) -> Result<Self, ConvertError> {
        (!text.is_empty())
            .then(|| D::from_wire(name, text))
            .transpose()
    }
}

impl<W, D: Field<W>> Field<Box<W>> for Box<D> {
    fn into_wire(self) -> Box<W> {
        Box::new(D::into_wire(*self))
    }

    fn from_wire(name: &str, value: Box<W>) -> Result<Self, ConvertError> {
        D::from_wire(name, *value).map(Box::new)
    }
}

impl<W, D: Field<W>> Field<Vec<W>> for Vec<D> {
    fn into_wire(self) -> Vec<W> {
        self.into_iter().map(D::into_wire).collect()
    }

    fn from_wire(name: &str, values: Vec<W>) -> Result<Self, ConvertError> {
        D::from_list(name, values)
    }
}

impl<W, D: Field<W> + Ord> Field<Vec<W>> for BTreeSet<D> {
    fn into_wire(self) -> Vec<W> {
        self.into_iter().map(D::into_wire).collect()
    }

    fn from_wire(name: &str, values: Vec<W>) -> Result<Self, ConvertError> {
        D::from_list(name, values).map(Self::from_iter)
    }
}

pub(super) fn not_empty(name: &str, text: String) -> Result<String, ConvertError> {
    if text.is_empty() {
        return Err(ConvertError::missing(name));
    }
    Ok(text)
}
