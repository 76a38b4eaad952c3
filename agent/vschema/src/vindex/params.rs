//! The params of a vindex definition, which are all strings. Each is read by name, so that unknown params can be
//! reported.

use std::collections::{BTreeMap, BTreeSet};

use super::VindexError;

/// The `params` of a vindex definition, by name.
pub type Params = BTreeMap<String, String>;

pub(super) struct ParamReader<'a> {
    type_name: &'a str,
    params: &'a Params,
    asked: BTreeSet<&'static str>,
}

impl<'a> ParamReader<'a> {
    pub fn new(type_name: &'a str, params: &'a Params) -> Self {
        ParamReader {
            type_name,
            params,
            asked: BTreeSet::new(),
        }
    }

    pub fn get(&mut self, name: &'static str) -> Option<&'a str> {
        self.asked.insert(name);
        self.params.get(name).map(String::as_str)
    }

    pub fn need(&mut self, name: &'static str, what: &'static str) -> Result<&'a str, VindexError> {
        let value = self.get(name).filter(|value| !value.is_empty());
        value.ok_or_else(|| VindexError::MissingParam {
            type_name: self.type_name.to_owned(),
            name,
            what,
        })
    }

    /// Reads a boolean param, which defaults to false.
    pub fn flag(&mut self, name: &'static str) -> Result<bool, VindexError> {
        match self.get(name) {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(_) => Err(self.wrong(name, "`true` or `false`")),
        }
    }

    /// Builds the error for a param with an invalid value.
    pub fn wrong(&self, name: &'static str, expected: &'static str) -> VindexError {
        VindexError::WrongParam {
            type_name: self.type_name.to_owned(),
            name,
            value: self.params.get(name).cloned().unwrap_or_default(),
            expected,
        }
    }

    pub fn unknown(&self) -> Vec<String> {
        let names = self.params.keys();
        names
            .filter(|name| !self.asked.contains(name.as_str()))
            .cloned()
            .collect()
    }
}
