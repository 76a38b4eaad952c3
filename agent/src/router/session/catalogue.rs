//! What a sharded keyspace is, and not what is in it: SHOW, `information_schema` and their kin are answered by one shard under the keyspace's
//! name; definitions of tables are carried out in each shard.

use std::rc::Rc;

use vt_planner::catalogue::{Definition, Place, rewrite};
use vt_planner::sharding::Refusal;
use vt_planner::vschema::TableKind;
use vt_planner::{Kind, Lexer, Show, Traits};
use vt_wire::error_code::ErrorCode;
use vt_wire::packet::HEADER_LENGTH;
use vt_wire::response::ErrPacket;
use vt_wire::result_set::TextResult;

use super::analysis::Analysis;
use super::gather::Text;
use super::{End, Session, sums};
use crate::router::error::RouterError;
use crate::router::executor::sink::Goal;
use crate::router::executor::{Failure, Request};
use crate::router::metrics::QueryKind;
use crate::router::renamed::renamed;
use crate::router::shards::{Home, Names, Seen};

const INFORMATION_SCHEMA: &str = "information_schema";

/// A question about a keyspace, for one shard.
#[derive(Debug)]
pub(super) struct Named {
    pub text: Text,
    pub names: Rc<Names>,
}

/// A definition, as each shard takes it.
#[derive(Debug)]
pub(super) struct Defined {
    keyspace: String,
    pub texts: Vec<Text>,
    /// Errors that say that a shard has it already.
    done: Vec<ErrorCode>,
    /// The answer is the sum of the shards' rows.
    pub has_rows: bool,
    commits: bool,
    /// The reference tables.
    copied: Vec<Vec<u8>>,
    names: Rc<Names>,
}

impl Session {
    /// Puts a question about the keyspace as the first shard takes it. None: the text asks for nothing of the kind.
    pub(super) fn ask_about(
        &self,
        seen: &Seen,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<Option<Named>, RouterError> {
        self.ask_shard_about(seen, analysis, sql, 0)
    }

    /// SHOW TABLE STATUS, as each shard takes it. None: it is another statement.
    pub(super) fn table_status(
        &self,
        seen: &Seen,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<Option<Defined>, RouterError> {
        let (Kind::Show(Show::TableLike), Some(home)) = (&analysis.first.kind, seen.home()) else {
            return Ok(None);
        };
        let names = Lexer::new(sql, &self.state.lex).filter(|it| it.kind.is_name());
        let names: Vec<_> = names.map(|it| it.span.name_of(sql)).collect();
        let is_status = names
            .get(1)
            .is_some_and(|it| it.eq_ignore_ascii_case(b"table"));
        if !is_status || analysis.schemas.iter().any(|it| it != home.keyspace) {
            return Ok(None);
        }
        let varying = sums::SUMMED.into_iter().chain([
            &b"Avg_row_length"[..],
            b"Auto_increment",
            b"Update_time",
            b"Create_time",
            b"Check_time",
        ]);
        if names
            .iter()
            .any(|name| varying.clone().any(|it| name.eq_ignore_ascii_case(it)))
        {
            let what = "SHOW TABLE STATUS with a condition on sizes or times; filter its rows in the client";
            return Err(RouterError::OverShards(Refusal::Construct(what.to_owned())));
        }
        let mut texts = Vec::new();
        for shard in 0..home.shards.len() {
            texts.extend(
                self.ask_shard_about(seen, analysis, sql, shard)?
                    .map(|it| it.text),
            );
        }
        Ok(Some(Defined {
            keyspace: home.keyspace.to_owned(),
            texts,
            done: Vec::new(),
            has_rows: true,
            commits: false,
            copied: copied(&home),
            names: Rc::clone(home.names),
        }))
    }

    fn ask_shard_about(
        &self,
        seen: &Seen,
        analysis: &Analysis,
        sql: &[u8],
        shard: usize,
    ) -> Result<Option<Named>, RouterError> {
        let Some(Home {
            keyspace,
            shards,
            names,
            ..
        }) = seen.home()
        else {
            return Ok(None);
        };
        let shard = shards.get(shard).ok_or(RouterError::NoKeyspace)?;
        let all: Vec<&str> = names.all.iter().map(String::as_str).collect();
        let place = Place {
            keyspace,
            schema: &shard.schema,
            shards: &all,
        };
        let text = rewrite(sql, &self.state.lex, self.state.modes(), &place);
        let text = text.map_err(RouterError::OverShards)?;
        let kind = &analysis.first.kind;
        let is_it = |name: &String| name.eq_ignore_ascii_case(INFORMATION_SCHEMA);
        let is_about = matches!(kind, Kind::Show(_) | Kind::Explain { .. })
            && !analysis.traits.contains(Traits::STATUS)
            || analysis.schemas.iter().any(is_it);
        if *text == *sql && !is_about {
            return Ok(None);
        }
        Ok(Some(Named {
            text: Text {
                target: match analysis.traits.intersects(Traits::ASKS_BACK) {
                    true => self.legs.aimed.clone(),
                    false => Some(self.worker.shards.target(shard)?),
                },
                sql: text.into_owned(),
            },
            names: Rc::clone(names),
        }))
    }

    pub(super) async fn answer_named(
        &mut self,
        mut request: Request,
        names: &Names,
        sequence: u8,
    ) -> Result<(), End> {
        let mut answer = Vec::new();
        if let Err(failure) = self
            .run(&mut request, QueryKind::read, Goal::Kept(&mut answer))
            .await
        {
            return self.answer_failure(failure, sequence).await;
        }
        match renamed(&answer, &names.renames, request.prepared.is_some()) {
            Ok(answer) => Ok(self.write(&answer).await?),
            Err(error) => self.reply_error(&error.into(), sequence).await,
        }
    }

    /// Reads a definition that was sent to a sharded keyspace.
    pub(super) fn define(
        &self,
        seen: &Seen,
        traits: Traits,
        sql: &[u8],
    ) -> Result<Defined, RouterError> {
        let several = || {
            let what = "a definition that names tables of several keyspaces; to move a table, create it in its new keyspace and copy \
                        its rows with INSERT ... SELECT";
            RouterError::OverShards(Refusal::Construct(what.to_owned()))
        };
        let home = seen.home().ok_or_else(several)?;
        let read = Definition::read(sql, &self.state.lex, home.keyspace, home.vschema);
        let definition = read.map_err(RouterError::OverShards)?;
        // Each shard would look such a table up in its own schema.
        if definition.has_unqualified_table && home.keyspace != self.state.database_name() {
            return Err(match self.state.database {
                Some(_) => several(),
                None => RouterError::NoDatabase,
            });
        }
        let texts = home.shards.iter().map(|shard| {
            Ok(Text {
                target: Some(self.worker.shards.target(shard)?),
                sql: definition.text(&shard.schema),
            })
        });
        Ok(Defined {
            keyspace: home.keyspace.to_owned(),
            texts: texts.collect::<Result<_, RouterError>>()?,
            done: definition.done().to_vec(),
            has_rows: definition.has_rows,
            copied: copied(&home),
            commits: traits.intersects(Traits::IMPLICIT_COMMIT),
            names: Rc::clone(home.names),
        })
    }

    /// Plans over shards know the columns of unsharded keyspaces, too. The session that changes a table must find it changed.
    pub(super) fn forget_columns(&self, analysis: &Analysis) {
        let named = analysis.schemas.iter().map(String::as_str);
        for keyspace in named.chain([self.state.database_name()]) {
            self.worker.shards.forget(keyspace);
        }
    }

    /// Carries a definition out in each shard. What some have already is no error, so that sending it again finishes what was cut.
    pub(super) async fn carry_out_definition(
        &mut self,
        defined: &Defined,
        sequence: u8,
    ) -> Result<(), End> {
        let result = self.define_in_turn(defined).await;
        if !defined.has_rows {
            self.worker.shards.forget(&defined.keyspace);
        }
        let answer = match result {
            Ok(answer) => answer,
            Err(failure) => return self.answer_failure(failure, sequence).await,
        };
        match renamed(&answer, &defined.names.renames, false) {
            Ok(answer) => Ok(self.write(&answer).await?),
            Err(error) => self.reply_error(&error.into(), sequence).await,
        }
    }

    /// The answer for the client: that of the first shard that had something to do.
    async fn define_in_turn(&mut self, defined: &Defined) -> Result<Vec<u8>, Failure> {
        if defined.commits && self.state.is_in_transaction() {
            // As on a server, a definition commits what is open.
            self.commit_all().await?;
        }
        if defined.has_rows {
            return self.sum_in_turn(defined).await;
        }
        let (mut answered, mut known) = (None, None);
        let mut count = 0;
        for text in &defined.texts {
            let (summary, answer) = self.ask(text).await?;
            match summary.error {
                Some(code) if defined.done.contains(&code) => known = known.or(Some(answer)),
                Some(_) if count == 0 => return Ok(answer),
                Some(code) => return Err(partly(&answer, code, count, defined).into()),
                None => {
                    count += 1;
                    answered = answered.or(Some(answer));
                }
            }
        }
        Ok(answered.or(known).unwrap_or_default())
    }

    async fn sum_in_turn(&mut self, defined: &Defined) -> Result<Vec<u8>, Failure> {
        let mut sum = TextResult::default();
        for text in &defined.texts {
            let mut result = self.result_of(text).await?;
            for field in result.rows.iter_mut().flatten().flatten() {
                if let Some(renamed) = defined.names.renames.apply(field) {
                    *field = renamed;
                }
            }
            // Every shard has all rows of a reference table.
            let is_copy = |row: &Vec<Option<Vec<u8>>>| {
                let name = row.first().and_then(|it| it.as_deref()).unwrap_or_default();
                let table = name.rsplit(|it| *it == b'.').next().unwrap_or_default();
                defined.copied.iter().any(|it| it == table)
            };
            sums::add(&mut sum, result, is_copy);
        }
        let mut answer = Vec::new();
        sum.put(&mut answer, 1, self.state.status, self.state.capabilities);
        Ok(answer)
    }
}

fn copied(home: &Home<'_>) -> Vec<Vec<u8>> {
    let references = home
        .vschema
        .tables()
        .filter(|(_, it)| matches!(it.kind, TableKind::Reference { .. }));
    references.map(|(name, _)| name.to_vec()).collect()
}

/// Says where it stands, with the server's own error.
fn partly(answer: &[u8], code: ErrorCode, count: usize, defined: &Defined) -> RouterError {
    let payload = answer.get(HEADER_LENGTH..).unwrap_or_default();
    let error = ErrPacket::parse(payload);
    let message = error.as_ref().map_or_else(
        |_| format!("error {code}"),
        |error| String::from_utf8_lossy(error.message).into_owned(),
    );
    let renamed = defined.names.renames.apply(message.as_bytes());
    let message = renamed.map_or(message, |it| String::from_utf8_lossy(&it).into_owned());
    let all = defined.texts.len();
    RouterError::OfServer {
        code,
        sql_state: error.map_or(*b"HY000", |error| error.sql_state),
        message: format!(
            "{message} (done in {count} of {all} shards; send it again to finish the others)"
        ),
    }
}
