//! Parses directives for the router, as in `SELECT /*vt+ QUERY_TIMEOUT_MS=500 ALLOW_SCATTER */ ..`. Servers treat them
//! as comments.

use vt_sql::{LexOptions, Lexer, TokenKind};

const OPENING: &[u8] = b"/*vt+";

/// The directives in the comments after the first word of a statement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Directives {
    /// The statement is aborted after this many milliseconds.
    pub query_timeout_ms: Option<u64>,
    /// Lets the statement run on all shards even if scatter queries are forbidden.
    pub allow_scatter: bool,
    /// Lets the statement use the score of MATCH, although each shard ranks by its own rows.
    pub allow_shard_scores: bool,
    /// If a shard fails, a SELECT returns the rows of the other shards.
    pub scatter_errors_as_warnings: bool,
    /// Each shard commits independently.
    pub multi_shard_autocommit: bool,
    pub ignore_max_memory_rows: bool,
    pub ignore_max_payload_size: bool,
    /// VEXPLAIN may run a statement that writes.
    pub execute_dml_queries: bool,
    /// A label for statistics.
    pub workload_name: Option<String>,
    /// The priority, from 0 (highest) to 100.
    pub priority: Option<u8>,
    /// Directive names that are not recognized: misspelt, or new.
    pub unknown: Vec<String>,
    /// One message for each invalid value. Such a directive is ignored.
    pub wrong: Vec<String>,
}

/// Directives that are ignored, because they only choose among Vitess strategies with the same result.
const IGNORED: [&str; 4] = [
    "ALLOW_HASH_JOIN",
    "CONSOLIDATOR",
    "PLANNER",
    "SKIP_QUERY_PLAN_CACHE",
];

impl Directives {
    /// Parses the directives in the comments after the first word of `sql`. Reads no further.
    pub fn find(sql: &[u8], options: &LexOptions) -> Self {
        let mut directives = Directives::default();
        let mut tokens = Lexer::new(sql, options).skip_while(|token| token.kind.is_trivia());
        tokens.next();
        for token in tokens.take_while(|token| token.kind.is_trivia()) {
            let text = token.span.of(sql);
            if token.kind != TokenKind::Comment {
                continue;
            }
            let inner = text.strip_prefix(OPENING);
            if let Some(inner) = inner.and_then(|it| it.strip_suffix(b"*/")) {
                let inner = String::from_utf8_lossy(inner);
                inner
                    .split_ascii_whitespace()
                    .for_each(|it| directives.add(it));
            }
        }
        directives
    }

    fn add(&mut self, directive: &str) {
        let (name, value) = match directive.split_once('=') {
            Some((name, value)) => (name, Some(value.trim_matches(['\'', '"']))),
            None => (directive, None),
        };
        let name = name.to_ascii_uppercase();
        let flag = match name.as_str() {
            "ALLOW_SCATTER" => &mut self.allow_scatter,
            "ALLOW_SHARD_SCORES" => &mut self.allow_shard_scores,
            "SCATTER_ERRORS_AS_WARNINGS" => &mut self.scatter_errors_as_warnings,
            "MULTI_SHARD_AUTOCOMMIT" => &mut self.multi_shard_autocommit,
            "IGNORE_MAX_MEMORY_ROWS" => &mut self.ignore_max_memory_rows,
            "IGNORE_MAX_PAYLOAD_SIZE" => &mut self.ignore_max_payload_size,
            "EXECUTE_DML_QUERIES" => &mut self.execute_dml_queries,
            _ => return self.add_value(name, value.unwrap_or_default()),
        };
        match value.map(str::to_ascii_lowercase).as_deref() {
            None | Some("1" | "true") => *flag = true,
            Some("0" | "false") => *flag = false,
            Some(_) => self.refuse(&name, "true or false"),
        }
    }

    fn add_value(&mut self, name: String, value: &str) {
        match name.as_str() {
            "QUERY_TIMEOUT_MS" => match value.parse() {
                Ok(limit) => self.query_timeout_ms = Some(limit),
                Err(_) => self.refuse(&name, "a number of milliseconds"),
            },
            "PRIORITY" => match value.parse() {
                Ok(priority @ 0..=100) => self.priority = Some(priority),
                _ => self.refuse(&name, "a number from 0 to 100"),
            },
            "WORKLOAD_NAME" if value.is_empty() => self.refuse(&name, "a name"),
            "WORKLOAD_NAME" => self.workload_name = Some(value.to_owned()),
            _ if IGNORED.contains(&name.as_str()) => {}
            _ => self.unknown.push(name),
        }
    }

    fn refuse(&mut self, name: &str, expected: &str) {
        self.wrong.push(format!("{name} must be {expected}"));
    }
}
