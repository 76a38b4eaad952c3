//! Finds the end of a stored program's body by tracking the nesting of BEGIN, IF, CASE and loops.

use crate::cursor::Item;
use crate::keyword::Keyword;
use crate::token::TokenKind;
use crate::traits::Traits;

/// Tracks the nesting of blocks in a CREATE PROCEDURE, FUNCTION, TRIGGER or EVENT, token by token.
#[derive(Debug, Default)]
pub(super) struct Blocks {
    depth: u32,
    /// The previous token was END, so the next word may be the IF, CASE or LOOP that it closes.
    after_end: bool,
    /// A statement may begin here.
    at_start: bool,
    /// A routine's body may begin here: after `)`, ROW and the like.
    may_start: bool,
    /// The previous token was REPEAT, which is the function and not a loop if a parenthesis follows.
    after_repeat: bool,
    prepare: Prepare,
    defines: Defines,
    after_xa: bool,
    /// Whether the body has XA COMMIT or XA ROLLBACK.
    has_xa: bool,
}

impl Blocks {
    /// The traits of a program's body for which its definition is refused, or needs more rights. The body does not run now.
    pub fn traits(&self, of_body: Traits) -> Traits {
        let all = [
            (of_body.contains(Traits::OTHER_ENGINE), Traits::OTHER_ENGINE),
            (self.has_xa, Traits::XA_INSIDE),
            (self.has_prepared(), Traits::PREPARES_INSIDE),
        ];
        all.into_iter()
            .filter(|it| it.0)
            .fold(Traits::NONE, |sum, it| sum | it.1)
    }
}

/// What kind of object the current statement of the body creates or alters.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Defines {
    #[default]
    Nothing,
    Lasting,
    Temporary,
}

/// How much of `PREPARE name FROM` was read.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Prepare {
    #[default]
    Nothing,
    Word,
    Name,
    All,
}

impl Blocks {
    pub fn is_open(&self) -> bool {
        self.depth > 0
    }

    /// Whether the program's body contains `PREPARE ... FROM`.
    pub fn has_prepared(&self) -> bool {
        self.prepare == Prepare::All
    }

    /// Whether the current statement creates or alters an object that is not temporary.
    pub fn defines(&self) -> bool {
        self.defines == Defines::Lasting
    }

    fn look_for_definition(&mut self, item: Item) {
        use Keyword as K;
        let begins = self.at_start || self.may_start;
        self.defines = match item.keyword {
            K::Create | K::Alter if begins => Defines::Lasting,
            K::Temporary => Defines::Temporary,
            _ if item.kind == TokenKind::Semicolon => Defines::Nothing,
            _ => self.defines,
        };
    }

    fn look_for_prepare(&mut self, item: Item) {
        self.prepare = match self.prepare {
            Prepare::All => Prepare::All,
            Prepare::Name if item.keyword == Keyword::From => Prepare::All,
            Prepare::Word if item.kind.is_name() => Prepare::Name,
            _ if item.keyword == Keyword::Prepare => Prepare::Word,
            _ => Prepare::Nothing,
        };
    }

    pub fn step(&mut self, item: Item) {
        self.look_for_prepare(item);
        self.look_for_definition(item);
        use Keyword as K;
        self.has_xa |= self.after_xa && matches!(item.keyword, K::Commit | K::Rollback);
        self.after_xa = item.keyword == K::Xa;
        if self.after_repeat && item.symbol == b'(' {
            self.depth = self.depth.saturating_sub(1);
        }
        match item.keyword {
            K::If | K::Case | K::Loop | K::While | K::Repeat if self.after_end => {}
            K::End => self.depth = self.depth.saturating_sub(1),
            K::If if self.at_start || self.may_start => self.depth += 1,
            K::Begin | K::Case | K::Loop | K::While | K::Repeat => self.depth += 1,
            _ => {}
        }
        self.after_repeat = item.keyword == K::Repeat && !self.after_end;
        self.after_end = item.keyword == K::End;
        self.at_start = item.kind == TokenKind::Semicolon
            || item.symbol == b':'
            || matches!(
                item.keyword,
                K::Begin | K::Then | K::Else | K::Do | K::Loop | K::Repeat
            );
        self.may_start = item.symbol == b')'
            || item.kind == TokenKind::Text
            || matches!(item.keyword, K::Row | K::Definer);
    }
}
