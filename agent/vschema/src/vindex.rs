//! Maps the values of a row to a keyspace id exactly as Vitess does, so that rows sharded by Vitess stay in their
//! shards. Only functional vindexes are computed here. Lookup vindexes are described but never read, and shards are not
//! known.
//!
//! ```
//! use vt_vschema::vindex::{Destination, Mapping, Params, Value, Vindex};
//!
//! let hash = Vindex::new("hash", &Params::new())?;
//! let Mapping::Function(function) = hash.mapping() else { unreachable!() };
//! let Destination::One(id) = function.map(&[Value::Signed(1)]) else { unreachable!() };
//! assert_eq!(id.to_string(), "166b40b44aba4bd6");
//! # Ok::<(), vt_vschema::vindex::VindexError>(())
//! ```

mod column;
mod des;
mod function;
mod id;
mod lookup;
mod params;
#[cfg(test)]
mod tests;
mod unicode;
mod value;

pub use function::{Function, Reads};
pub use id::{Destination, KeyspaceId};
pub use lookup::{Lookup, ReadLock};
pub use params::Params;
pub use unicode::collated::fold as fold_text;
pub use value::Value;

/// The only vindex type that Vitess lacks.
pub const TEXT_XXHASH: &str = "text_xxhash";

/// Why a vindex definition is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VindexError {
    #[error("there is no vindex type `{0}`")]
    UnknownType(String),
    #[error("a vindex of type `{type_name}` needs the param `{name}`: {what}")]
    MissingParam {
        type_name: String,
        name: &'static str,
        what: &'static str,
    },
    #[error("the param `{name}` of type `{type_name}` must be {expected}; it is `{value}`")]
    WrongParam {
        type_name: String,
        name: &'static str,
        value: String,
        expected: &'static str,
    },
}

/// A vindex built from a valid definition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vindex {
    mapping: Mapping,
    unknown_params: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mapping {
    Function(Function),
    Lookup(Lookup),
}

impl Vindex {
    pub fn new(type_name: &str, params: &Params) -> Result<Self, VindexError> {
        let mut reader = params::ParamReader::new(type_name, params);
        let mapping = match Function::new(type_name, &mut reader)? {
            Some(function) => Mapping::Function(function),
            None => match Lookup::new(type_name, &mut reader)? {
                Some(lookup) => Mapping::Lookup(lookup),
                None => return Err(VindexError::UnknownType(type_name.to_owned())),
            },
        };
        Ok(Vindex {
            mapping,
            unknown_params: reader.unknown(),
        })
    }

    pub fn mapping(&self) -> &Mapping {
        &self.mapping
    }

    pub fn function(&self) -> Option<&Function> {
        match &self.mapping {
            Mapping::Function(function) => Some(function),
            Mapping::Lookup(_) => None,
        }
    }

    pub fn lookup(&self) -> Option<&Lookup> {
        match &self.mapping {
            Mapping::Function(_) => None,
            Mapping::Lookup(lookup) => Some(lookup),
        }
    }

    /// Whether all rows with the same values have the same keyspace id.
    pub fn is_unique(&self) -> bool {
        self.lookup().is_none_or(|lookup| lookup.is_unique)
    }

    /// The cost of using the vindex, from 0 to 100. The cheapest applicable vindex is chosen.
    pub fn cost(&self) -> u32 {
        match &self.mapping {
            Mapping::Function(function) => function.cost(),
            Mapping::Lookup(lookup) => lookup.cost(),
        }
    }

    pub fn column_count(&self) -> usize {
        match &self.mapping {
            Mapping::Function(function) => function.column_count(),
            Mapping::Lookup(lookup) => lookup.from.len(),
        }
    }

    /// The params that this type does not know, because they are misspelt or belong to another type.
    pub fn unknown_params(&self) -> &[String] {
        &self.unknown_params
    }
}
