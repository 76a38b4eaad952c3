//! Classifies CREATE, ALTER, DROP, TRUNCATE and RENAME by their object: a schema object, a database, an account or a
//! part of the server.

use super::Head;
use crate::cursor::{Cursor, Item};
use crate::keyword::Keyword;
use crate::statement::Kind;
use crate::traits::Traits;

/// The most words between CREATE and the object type: the definer, algorithms, OR REPLACE.
const WORDS_BEFORE_THING_MAX: usize = 24;

pub(super) fn head(first: Keyword, cursor: &mut Cursor<'_>) -> Head {
    if first == Keyword::Truncate {
        return ddl();
    }
    // TEMPORARY is a keyword only right after the verb. Later in the statement it may be a definer's name.
    if cursor.accept(Keyword::Temporary) {
        return Head::with(Kind::Ddl, Traits::TEMPORARY_TABLE);
    }
    let Some(thing) = thing(cursor) else {
        return ddl();
    };
    match thing.keyword {
        Keyword::Database | Keyword::Schema => database(first, cursor),
        Keyword::User | Keyword::Role => Head::with(Kind::Account, Traits::IMPLICIT_COMMIT),
        Keyword::Prepare => Head::with(
            Kind::Deallocate {
                name: cursor.name(),
            },
            Traits::TEXT_PREPARE,
        ),
        Keyword::Server
        | Keyword::Tablespace
        | Keyword::Logfile
        | Keyword::Resource
        | Keyword::Instance
        | Keyword::Undo => Head::of(Kind::Administration),
        Keyword::Spatial if cursor.peek_keyword() != Keyword::Index => {
            Head::of(Kind::Administration)
        }
        Keyword::Event | Keyword::Procedure | Keyword::Function | Keyword::Trigger => Head {
            is_program: first != Keyword::Drop,
            ..ddl()
        },
        _ => ddl(),
    }
}

fn ddl() -> Head {
    Head::with(Kind::Ddl, Traits::IMPLICIT_COMMIT)
}

/// The keyword for the object type, after `OR REPLACE`, `DEFINER = a@b`, `AGGREGATE`, `UNIQUE`, `ALGORITHM = x`, etc.
fn thing(cursor: &mut Cursor<'_>) -> Option<Item> {
    // Skip the word after `=`: a definer may be named like any of these keywords.
    let mut is_value = false;
    let is_word = |item: &Item| !std::mem::replace(&mut is_value, item.symbol == b'=');
    let words = cursor.by_ref().take(WORDS_BEFORE_THING_MAX);
    words.filter(is_word).find(|item| {
        use Keyword as K;
        matches!(
            item.keyword,
            K::Database
                | K::Schema
                | K::User
                | K::Role
                | K::Prepare
                | K::Server
                | K::Tablespace
                | K::Logfile
                | K::Resource
                | K::Instance
                | K::Undo
                | K::Spatial
                | K::Procedure
                | K::Function
                | K::Trigger
                | K::Event
                | K::Table
                | K::Tables
                | K::View
                | K::Index
                | K::Library
        )
    })
}

fn database(first: Keyword, cursor: &mut Cursor<'_>) -> Head {
    let existence = cursor.take_existence();
    let kind = match first {
        Keyword::Create => Kind::CreateDatabase {
            name: cursor.name(),
            if_not_exists: existence,
        },
        Keyword::Drop => Kind::DropDatabase {
            name: cursor.name(),
            if_exists: existence,
        },
        _ => {
            // The name may be left out: ALTER DATABASE CHARACTER SET utf8mb4.
            let next = cursor.peek();
            let names_option = next.is_none_or(|item| {
                use Keyword as K;
                matches!(
                    item.keyword,
                    K::Character | K::Charset | K::Collate | K::Default | K::Read
                )
            });
            Kind::AlterDatabase {
                name: next.filter(|_| !names_option).map(|item| item.span),
            }
        }
    };
    Head::with(kind, Traits::IMPLICIT_COMMIT)
}
