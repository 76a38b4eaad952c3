//! Prepared statements in a sharded keyspace, where routing depends on the parameter values. A statement is prepared on
//! the first shard to get its columns and parameters. At each execution the values are substituted into the SQL, which
//! is planned as usual. If a cached plan finds a single shard, the client's own packet is forwarded to a statement that
//! stays prepared there.

use std::collections::BTreeMap;
use std::rc::Rc;

use vt_sql::{Kind, Lexer, TokenKind, Traits};
use vt_wire::Malformed;
use vt_wire::command::Command;
use vt_wire::packet::{HEADER_LENGTH, Header, put_packet};
use vt_wire::prepared::{PARAMETER_COUNT_AVAILABLE, Parameters};
use vt_wire::values::Value;

use crate::analysis::{Analysis, analyse};
use crate::backend::{Failure, Savepoint, Target};
use crate::error::RouterError;
use crate::execute::Describer;
use crate::execute::{COM_STMT_PREPARE, ServerStatement};
use crate::net::socket::{give_back, lend_buffer};
use crate::observe::metrics::QueryKind;
use crate::session::literal::Writer;
use crate::session::sharded::Asked;
use crate::session::{End, Incoming, Session};

/// Where a statement is prepared, and its text as the client has it.
#[derive(Debug, Default)]
pub(in crate::session) struct Shaped {
    pub target: Option<Target>,
    pub whole: Option<Rc<[u8]>>,
}

/// A statement's text with the values of one execution.
pub(in crate::session) struct Bound {
    pub sql: Vec<u8>,
    /// Up to here it is the client's text.
    first: usize,
    wants_cursor: bool,
}

impl Session {
    /// Puts the text by which the first shard knows the statement in the place of the client's, if it means tables of shards.
    pub(in crate::session) async fn prepare_in_shard(
        &mut self,
        incoming: &mut Incoming,
        analysis: &mut Analysis,
    ) -> Result<Shaped, Failure> {
        self.check_shard(&analysis.first.kind)?;
        let sql = &incoming.payload()[1..];
        if let Some(text) = self.fill_facts(sql, analysis, false)? {
            incoming.replace_text(sql.len(), &text);
        }
        let sql = &incoming.payload()[1..];
        if self.catalog_for(analysis).is_none() && self.suspect(sql, &analysis.schemas).is_none() {
            return Ok(Shaped::default());
        }
        // The statement keeps the client's names: the rules may be others when it runs.
        let mut analysis = analyse(sql, &self.state.lex)?;
        let routed = self.redirect(sql, &mut analysis)?;
        let Some(mut catalog) = self.catalog_for(&analysis) else {
            return Ok(Shaped::default());
        };
        self.context.names = catalog.names();
        let Some(text) = Box::pin(
            Describer {
                executor: &mut self.executor(),
            }
            .shape(&mut catalog, &analysis, routed.as_deref().unwrap_or(sql)),
        )
        .await?
        else {
            return Ok(Shaped {
                target: self.state.lease_target(),
                whole: None,
            });
        };
        let whole: Rc<[u8]> = Rc::from(sql);
        incoming.replace_text(whole.len(), &text.sql);
        Ok(Shaped {
            target: text.target,
            whole: Some(whole),
        })
    }

    /// Executes a statement by its text, with the values that came. Returns a shard instead if the statement, as it is now prepared, is to
    /// be executed there.
    pub(in crate::session) async fn execute_over_shards(
        &mut self,
        incoming: &Incoming,
        id: u32,
        whole: &[u8],
    ) -> Result<Option<Target>, End> {
        let sequence = incoming.reply_sequence;
        let bound = self.bind(incoming.payload(), id, whole);
        if let Ok(bound) = &bound
            && let Some(target) = self.aim(id, whole, bound)
        {
            return Ok(Some(target));
        }
        let digest = self.state.statements.get(&id).and_then(|it| it.digest);
        match bound.and_then(|bound| {
            let mut analysis = analyse(&bound.sql, &self.state.lex)?;
            Ok((
                self.restate(&bound.sql, &mut analysis)?
                    .unwrap_or(bound.sql),
                analysis,
            ))
        }) {
            Ok((sql, analysis)) => {
                let asked = Asked {
                    sequence,
                    digest,
                    is_binary: true,
                };
                Box::pin(self.execute_text(sql, &analysis, asked)).await?;
            }
            Err(error) => self.reply_error(&error, sequence).await?,
        }
        Ok(None)
    }

    /// Turns the statement into that of the shard which a cached plan finds for these values.
    fn aim(&mut self, id: u32, whole: &[u8], bound: &Bound) -> Option<Target> {
        let statement = self.state.statements.get(&id)?;
        let is_plain = !bound.wants_cursor
            && statement.over_shards.is_some()
            && statement.lex == self.state.lex
            && !statement.traits.intersects(Traits::ASKS_BACK)
            && self.suspect(whole, &statement.schemas).is_none();
        let catalog = self
            .worker
            .catalog_for(&self.state, &statement.schemas, false)
            .filter(|_| is_plain)?;
        let (target, mut text) = self.cached_text(&catalog, &bound.sql)?;
        // Such a plan changes only the table's name, which nearly always stands before the first value.
        text.truncate(text.strip_suffix(&bound.sql[bound.first..])?.len());
        text.extend_from_slice(&whole[bound.first..]);
        text.insert(0, COM_STMT_PREPARE);
        let statement = self.state.statements.get_mut(&id)?;
        if statement.prepare_wire[HEADER_LENGTH..] != text {
            let mut wire = lend_buffer();
            put_packet(&mut wire, 0, &text);
            (statement.prepare_wire, statement.content) = (Rc::from(&wire[..]), None);
            give_back(wire);
        }
        give_back(text);
        self.context.names = catalog.names();
        Some(target)
    }

    async fn execute_text(
        &mut self,
        sql: Vec<u8>,
        analysis: &Analysis,
        asked: Asked,
    ) -> Result<(), End> {
        if self.context.diagnostics.is_some() && analysis.traits.intersects(Traits::ASKS_BACK) {
            return self
                .reply_error(&RouterError::DiagnosticsLost, asked.sequence)
                .await;
        }
        let text = match self.catalog_for(analysis) {
            Some(catalog) => self.run_sharded(catalog, &sql, analysis, asked).await?,
            None => Some(ServerStatement { target: None, sql }),
        };
        let Some(text) = text else {
            return Ok(());
        };
        // An answer without rows is the same in both protocols.
        let has_no_rows = matches!(
            analysis.first.kind,
            Kind::Insert | Kind::Replace | Kind::Update | Kind::Delete
        ) || Savepoint::of(&analysis.first.kind).is_some();
        let mut request = match self.executor().request_in(&text, !has_no_rows) {
            Ok(request) => request,
            Err(error) => return self.reply_error(&error, asked.sequence).await,
        };
        request.digest = asked.digest;
        let id = request.execution();
        let result = self
            .carry_out(request, asked.sequence, QueryKind::execute)
            .await;
        id.into_iter().for_each(|id| self.close_statement(id));
        result
    }

    pub(in crate::session) fn bind(
        &self,
        payload: &[u8],
        id: u32,
        sql: &[u8],
    ) -> Result<Bound, RouterError> {
        let Some(statement) = self.state.statements.get(&id) else {
            return Err(RouterError::UnknownStatement(id));
        };
        let capabilities = self.state.capabilities;
        let Command::StmtExecute {
            flags, parameters, ..
        } = Command::parse(payload, capabilities)?
        else {
            return Err(RouterError::UnknownStatement(id));
        };
        let count = statement.parameters;
        let parsed = Parameters::parse(parameters, count, flags, capabilities);
        let values = match parsed? {
            None => Vec::new(),
            Some(parsed) => {
                let long = long_data(&statement.long_data);
                let types = parsed.types.unwrap_or(&statement.types);
                let values = long.and_then(|long| parsed.values(count, types, &long, capabilities));
                values?
            }
        };
        let (sql, first) = self.with_values(sql, &values);
        Ok(Bound {
            sql,
            first,
            wants_cursor: flags & !PARAMETER_COUNT_AVAILABLE != 0,
        })
    }

    /// The text with each `?` replaced, and where the first stood.
    fn with_values(&self, sql: &[u8], values: &[Value]) -> (Vec<u8>, usize) {
        let mut first = sql.len();
        let charset = self.state.charset();
        let writer = Writer {
            options: self.state.lex,
            charset: &charset,
        };
        let mut out = Vec::with_capacity(sql.len() + 16 * values.len());
        let (mut at, mut values) = (0, values.iter());
        for token in Lexer::new(sql, &self.state.lex) {
            if token.kind != TokenKind::Placeholder {
                continue;
            }
            out.extend_from_slice(&sql[at..token.span.start]);
            first = first.min(token.span.start);
            // `-?` must not become the beginning of a comment.
            out.push(b' ');
            out.extend(
                values
                    .next()
                    .map_or_else(Vec::new, |value| writer.value(value)),
            );
            at = token.span.end;
        }
        out.extend_from_slice(&sql[at..]);
        (out, first)
    }
}

/// What was sent before the execution, by the number of its parameter.
fn long_data(wire: &[u8]) -> Result<BTreeMap<u16, Vec<u8>>, Malformed> {
    let mut found: BTreeMap<u16, Vec<u8>> = BTreeMap::new();
    let (mut rest, mut last) = (wire, None);
    while let Some(header) = Header::peek(rest) {
        let end = (HEADER_LENGTH + header.length).min(rest.len());
        let payload = &rest[HEADER_LENGTH..end];
        match last {
            // A command of several packets.
            Some(parameter) => found
                .entry(parameter)
                .or_default()
                .extend_from_slice(payload),
            None => {
                let mut reader = vt_wire::Reader::new(payload);
                reader.u8()?;
                reader.u32()?;
                let parameter = reader.u16()?;
                found
                    .entry(parameter)
                    .or_default()
                    .extend_from_slice(reader.rest());
                last = Some(parameter);
            }
        }
        if header.length < vt_wire::packet::PAYLOAD_LENGTH_MAX {
            last = None;
        }
        rest = &rest[end..];
    }
    Ok(found)
}
