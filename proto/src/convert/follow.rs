//! Converts the settings and progress of following an external MySQL server to and from protobuf.

use std::fmt;

use super::{ConvertError, field::Field, parse};
use crate::{
    follow::{Follow, Followed, Password, Position, WayBack},
    gtid::GtidSource,
    wire,
};

impl fmt::Debug for wire::Follow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Follow({}, ..)", self.replica_set)
    }
}

messages! {
    Follow {
        id with uuid, replica_set as set, source, user, password, tls, databases, dump, loaded,
        base, ca,
    }
    WayBack {
        replica_set as set, old_server, user, tls, databases, stream_user, opened_at, is_closed,
    }
}

nested!(Position, wire::DumpPosition);
field!(Password, String, |it: Self| it.0, |_, it| Ok(Self(it)));

fn uuid(field: &str, text: String) -> Result<String, ConvertError> {
    let source = GtidSource::new(&text, "").map_err(|it| ConvertError::new(field, it))?;
    Ok(source.uuid().to_owned())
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
        Ok(if position.file.is_empty() {
            Self::Gtids(parse("gtids", &position.gtids)?)
        } else {
            Self::File {
                name: position.file,
                offset: position.offset,
            }
        })
    }
}

impl Field<wire::Followed> for Followed {
    fn into_wire(self) -> wire::Followed {
        let is_level = !matches!(self, Self::Waits(_));
        let admits_privileged = matches!(self, Self::LevelForNow(_));
        let (Self::Level(text) | Self::LevelForNow(text) | Self::Waits(text)) = self;
        wire::Followed {
            is_level,
            text,
            admits_privileged,
        }
    }

    fn from_wire(_: &str, followed: wire::Followed) -> Result<Self, ConvertError> {
        let progress = match (followed.is_level, followed.admits_privileged) {
            (false, _) => Self::Waits,
            (true, false) => Self::Level,
            (true, true) => Self::LevelForNow,
        };
        Ok(progress(followed.text))
    }
}
