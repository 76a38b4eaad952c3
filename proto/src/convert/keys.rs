//! Converts the record keys that have two parts to and from protobuf.

use super::{ConvertError, field::Field};
use crate::{
    ids::{KeyspaceName, ReplicaSetName},
    keyrange::KeyRange,
    wire,
};

macro_rules! pairs {
    ($($message:ident { $first:ident, $second:ident } for $key:ty;)+) => {$(
        impl Field<wire::$message> for $key {
            fn into_wire(self) -> wire::$message {
                wire::$message { $first: self.0.into_wire(), $second: self.1.into_wire() }
            }

            fn from_wire(name: &str, key: wire::$message) -> Result<Self, ConvertError> {
                let within = |error: ConvertError| error.within(name);
                Ok((
                    Field::from_wire(stringify!($first), key.$first).map_err(within)?,
                    Field::from_wire(stringify!($second), key.$second).map_err(within)?,
                ))
            }
        }
    )+};
}

pairs! {
    ShardKey { keyspace, range } for (KeyspaceName, KeyRange);
    TableKey { keyspace, table } for (KeyspaceName, String);
    SetKey { replica_set, id } for (ReplicaSetName, String);
}
