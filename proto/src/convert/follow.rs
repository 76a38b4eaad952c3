//! Converts the settings and progress of following an external MySQL server to and from protobuf.

use std::fmt;

use super::{ConvertError, optional, parse, required};
use crate::{
    follow::{Follow, Followed, Password, Position},
    gtid::GtidSource,
    ids::KeyspaceName,
    wire,
};

impl fmt::Debug for wire::Follow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Follow({}, ..)", self.replica_set)
    }
}

impl From<Position> for wire::DumpPosition {
    fn from(position: Position) -> Self {
        match position {
            Position::Gtids(gtids) => Self {
                gtids: gtids.to_string(),
                ..Self::default()
            },
            Position::File { name, offset } => Self {
                file: name,
                offset,
                ..Self::default()
            },
        }
    }
}

impl TryFrom<wire::DumpPosition> for Position {
    type Error = ConvertError;

    fn try_from(position: wire::DumpPosition) -> Result<Self, ConvertError> {
        Ok(match position.file.is_empty() {
            true => Self::Gtids(parse("gtids", &position.gtids)?),
            false => Self::File {
                name: position.file,
                offset: position.offset,
            },
        })
    }
}

impl From<Follow> for wire::Follow {
    fn from(follow: Follow) -> Self {
        let names = |names: &[KeyspaceName]| names.iter().map(ToString::to_string).collect();
        Self {
            replica_set: follow.set.to_string(),
            id: follow.id,
            source: Some(follow.source.into()),
            user: follow.user,
            password: follow.password.0,
            tls: follow.tls,
            databases: names(&follow.databases),
            dump: follow.dump.map(Into::into),
            loaded: names(&follow.loaded),
            base: follow.base.to_string(),
        }
    }
}

impl TryFrom<wire::Follow> for Follow {
    type Error = ConvertError;

    fn try_from(follow: wire::Follow) -> Result<Self, ConvertError> {
        let names = |field, names: &[String]| -> Result<Vec<_>, _> {
            names.iter().map(|name| parse(field, name)).collect()
        };
        let id = GtidSource::new(&follow.id, "").map_err(|it| ConvertError::new("id", it))?;
        Ok(Self {
            set: parse("replica_set", &follow.replica_set)?,
            id: id.uuid().to_owned(),
            source: required("source", follow.source)?,
            user: follow.user,
            password: Password(follow.password),
            tls: follow.tls,
            databases: names("databases", &follow.databases)?,
            dump: optional("dump", follow.dump)?,
            loaded: names("loaded", &follow.loaded)?,
            base: parse("base", &follow.base)?,
        })
    }
}

impl From<Followed> for wire::Followed {
    fn from(followed: Followed) -> Self {
        let is_level = matches!(followed, Followed::Level(_));
        let (Followed::Level(text) | Followed::Waits(text)) = followed;
        Self { is_level, text }
    }
}

impl From<wire::Followed> for Followed {
    fn from(followed: wire::Followed) -> Self {
        match followed.is_level {
            true => Self::Level(followed.text),
            false => Self::Waits(followed.text),
        }
    }
}
