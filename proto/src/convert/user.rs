//! Converts users to and from protobuf. Password hashes are bytes there, and are never printed.

use std::{collections::BTreeMap, fmt};

use super::{ConvertError, parse, parse_unless_empty};
use crate::{
    user::{GrantScope, PasswordHashes, Rights, User},
    wire,
};

impl From<(&GrantScope, Rights)> for wire::Grant {
    fn from((place, rights): (&GrantScope, Rights)) -> Self {
        Self {
            keyspace: place.to_string(),
            read: rights.read,
            write: rights.write,
            ddl: rights.ddl,
            stream: rights.stream,
            admin: rights.admin,
        }
    }
}

impl TryFrom<wire::Grant> for (GrantScope, Rights) {
    type Error = ConvertError;

    fn try_from(grant: wire::Grant) -> Result<Self, ConvertError> {
        let rights = Rights {
            read: grant.read,
            write: grant.write,
            ddl: grant.ddl,
            stream: grant.stream,
            admin: grant.admin,
        };
        Ok((parse("keyspace", &grant.keyspace)?, rights))
    }
}

/// Converts grants to rights by scope (all, keyspace or table). Each scope must appear once, with at least one right.
pub fn grants(messages: Vec<wire::Grant>) -> Result<BTreeMap<GrantScope, Rights>, ConvertError> {
    let mut grants = BTreeMap::new();
    for (index, grant) in messages.into_iter().enumerate() {
        let field = format!("grants[{index}]");
        let (place, rights) = <(GrantScope, Rights)>::try_from(grant)
            .map_err(|error: ConvertError| error.within(&field))?;
        if rights == Rights::NONE {
            return Err(ConvertError::new(&field, "it contains no rights"));
        }
        if grants.insert(place, rights).is_some() {
            return Err(ConvertError::new(&field, "its keyspace is listed twice"));
        }
    }
    Ok(grants)
}

/// Converts the two hashes of a password. An error never includes their contents.
pub fn password_hashes(native: &[u8], sha2: &[u8]) -> Result<PasswordHashes, ConvertError> {
    let native = native.try_into();
    let native = native.map_err(|_| ConvertError::new("native_hash", "it must have 20 bytes"))?;
    let sha2 = sha2.try_into();
    let sha2 = sha2.map_err(|_| ConvertError::new("sha2_hash", "it must have 32 bytes"))?;
    Ok(PasswordHashes { native, sha2 })
}

impl From<User> for wire::User {
    fn from(user: User) -> Self {
        let grants = |of_tables: bool| {
            let chosen = user.grants.iter().filter(|it| it.0.is_table() == of_tables);
            Vec::from_iter(chosen.map(|(place, rights)| wire::Grant::from((place, *rights))))
        };
        Self {
            name: user.name.to_string(),
            native_hash: user.password.native.to_vec(),
            sha2_hash: user.password.sha2.to_vec(),
            grants: grants(false),
            table_grants: grants(true),
            connections_max: user.connections_max,
            statements_per_second_max: user.statements_per_second_max,
            certificate: user
                .certificate
                .as_ref()
                .map(ToString::to_string)
                .unwrap_or_default(),
        }
    }
}

impl TryFrom<wire::User> for User {
    type Error = ConvertError;

    fn try_from(user: wire::User) -> Result<Self, ConvertError> {
        Ok(Self {
            name: parse("name", &user.name)?,
            password: password_hashes(&user.native_hash, &user.sha2_hash)?,
            grants: grants([user.grants, user.table_grants].concat())?,
            connections_max: user.connections_max,
            statements_per_second_max: user.statements_per_second_max,
            certificate: parse_unless_empty("certificate", &user.certificate)?,
        })
    }
}

/// Implements `Debug` to print only the name, because the other fields of these messages are secret.
macro_rules! shown_by_name {
    ($($message:ident)*) => {
        $(impl fmt::Debug for wire::$message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($message), "({:?})"), self.name)
            }
        })*
    };
}
shown_by_name!(User CreateUserRequest ChangeUserRequest);

#[cfg(test)]
mod tests {
    use super::*;

    fn user() -> User {
        User {
            name: "app".parse().unwrap(),
            password: PasswordHashes {
                native: [0xAB; 20],
                sha2: [0xCD; 32],
            },
            grants: BTreeMap::from([
                ("*".parse().unwrap(), "read".parse().unwrap()),
                ("shop".parse().unwrap(), "write,ddl".parse().unwrap()),
                ("crm.notes".parse().unwrap(), "write".parse().unwrap()),
            ]),
            connections_max: Some(7),
            statements_per_second_max: Some(900),
            certificate: Some("CN=app,O=Shop".parse().unwrap()),
        }
    }

    #[test]
    fn users_round_trip_through_protobuf() {
        let wire = wire::User::from(user());
        assert_eq!((wire.grants.len(), wire.table_grants.len()), (2, 1));
        assert_eq!(User::try_from(wire).unwrap(), user());
    }

    #[test]
    fn an_invalid_user_gives_an_error_that_names_the_field() {
        type Break = fn(&mut wire::User);
        let cases: [(&str, Break); 7] = [
            ("name", |user| user.name.clear()),
            ("native_hash", |user| user.native_hash.truncate(19)),
            ("sha2_hash", |user| user.sha2_hash.push(0)),
            ("grants[1].keyspace", |user| {
                user.grants[1].keyspace.push('!')
            }),
            ("certificate", |user| user.certificate.push(',')),
            ("grants[0]", |user| user.grants[0].read = false),
            ("grants[1]", |user| user.grants[1].keyspace = "*".to_owned()),
        ];
        for (field, spoil) in cases {
            let mut wire = wire::User::from(user());
            spoil(&mut wire);
            assert_eq!(User::try_from(wire).unwrap_err().field, field);
        }
    }

    #[test]
    fn debug_output_of_a_user_message_has_no_password_hash() {
        let shown = format!("{:?}", wire::User::from(user()));
        assert_eq!(shown, "User(\"app\")");
    }
}
