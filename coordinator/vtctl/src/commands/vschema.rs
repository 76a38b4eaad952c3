//! `vtctl vschema`: suggests, checks, applies and shows the vschema of a keyspace.

use std::collections::BTreeMap;

use anyhow::Context as _;
use clap::Subcommand;
use vt_proto::{
    topology::VschemaTable,
    wire::{ApplyVschemaRequest, GetVschemaRequest},
};
use vt_vschema::{Keyspace, limits};

use super::schema::read_up_to;
use crate::{
    client::{AdminClient, Client, request_id},
    failure::{Failure, Kind},
    global::Global,
    keyspace_argument::KeyspaceArgument,
    output,
    views::keyspace::Vschema,
};

pub mod advice;
mod layout;
mod lookups;
mod references;
mod rules;
pub mod tables;

const EXAMPLE: &str = r#"The file is a vschema of Vitess, as `vtctl vschema show -o json` prints it:
  {"sharded": true,
   "vindexes": {"hash": {"type": "hash"}},
   "tables": {"customer": {"column_vindexes": [{"column": "id", "name": "hash"}]}}}"#;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Find sharding keys for a keyspace from its tables and a recording of its workload
    ///
    /// Prints the best vschema to standard output, and a report to standard error. With -o json, it prints the best
    /// three with their reports.
    Suggest(advice::Suggest),
    /// Name the recorded statements that would be refused or would go to all shards under a vschema
    ///
    /// Exits with code 4 if a statement would be refused, or if the vschema does not fit the tables.
    Check(advice::Check),
    /// Compare lookup vindexes with the tables that own them, and repair them
    ///
    /// Applications can go on writing meanwhile. Exits with code 1 if a row is hidden afterwards, or could not be checked.
    CheckLookups(lookups::Arguments),
    /// Compare the copies of reference tables, and repair them
    ///
    /// Applications can go on writing meanwhile. Exits with code 1 if copies differ afterwards.
    CheckReferences(references::Arguments),
    /// Define how the tables of a keyspace are sharded
    ///
    /// Definitions that the file does not mention are kept.
    #[command(after_help = EXAMPLE)]
    Apply {
        /// The keyspace
        #[arg(long)]
        keyspace: String,
        /// A JSON file, or - for standard input
        file: String,
        /// Remove the definitions that the file does not mention
        #[arg(long)]
        replace: bool,
    },
    /// Show how the tables of a keyspace are sharded
    Show {
        #[command(flatten)]
        keyspace: KeyspaceArgument,
    },
    /// Replace all routing rules, which send the queries for one table to another
    #[command(after_help = rules::EXAMPLE)]
    ApplyRules {
        /// A JSON file, or - for standard input
        file: String,
    },
    /// Show the routing rules
    ShowRules,
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    match command {
        Command::Suggest(arguments) => advice::suggest(arguments, global).await,
        Command::Check(arguments) => advice::check(arguments, global).await,
        Command::CheckLookups(arguments) => lookups::run(arguments, global).await,
        Command::CheckReferences(arguments) => references::run(arguments, global).await,
        Command::Apply {
            keyspace,
            file,
            replace,
        } => {
            let tables = read(&file)?;
            let request = ApplyVschemaRequest {
                keyspace,
                tables,
                replace,
                request_id: request_id(),
            };
            let answer = global
                .client()?
                .patient(super::workflow::CHECK_PATIENCE)
                .call(request, AdminClient::apply_vschema)
                .await?;
            for warning in &answer.warnings {
                output::note(&format!("warning: {warning}"));
            }
            let outcome = super::Written {
                revision: answer.revision,
            };
            output::print(global.output, &outcome, |it| {
                format!("the vschema is applied, at revision {}", it.revision)
            })
        }
        Command::ApplyRules { file } => rules::apply(&file, &mut global.client()?, global).await,
        Command::ShowRules => rules::show(&mut global.client()?, global).await,
        Command::Show { keyspace } => output::print(
            global.output,
            &fetch(&mut global.client()?, keyspace.name()?).await?,
            Vschema::text,
        ),
    }
}

/// The vschema of a keyspace.
pub async fn fetch(client: &mut Client, keyspace: String) -> Result<Vschema, Failure> {
    let request = GetVschemaRequest { keyspace };
    let answer = client.call(request, AdminClient::get_vschema);
    answer.await.map(Vschema::from)
}

/// The top-level keys that a vschema may have besides `tables`. Vitess accepts both snake_case and camelCase.
const BESIDES: &[&str] = &[
    "sharded",
    "vindexes",
    "require_explicit_routing",
    "requireExplicitRouting",
    "foreign_key_mode",
    "foreignKeyMode",
    "multi_tenant_spec",
    "routines",
    "multiTenantSpec",
];

/// The file size limit, which leaves room for the largest vschema with indentation.
const FILE_MIB_MAX: u64 = 16;
/// At most this many errors of a vschema file are printed, and as many warnings.
const NAMED_MAX: usize = 100;

/// The text of a vschema in a file.
pub(super) fn read_text(file: &str) -> anyhow::Result<String> {
    read_up_to(
        file,
        FILE_MIB_MAX,
        "remove its white space, or divide its tables among several keyspaces",
    )
}

/// Reads a vschema file, and splits it into one JSON text for each table and one for the keyspace-wide settings.
pub(super) fn read(file: &str) -> anyhow::Result<BTreeMap<String, String>> {
    Ok(parse(&read_text(file)?).map_err(|failure| Failure {
        message: format!("{file}: {}", failure.message),
        ..failure
    })?)
}

/// Splits a vschema into one JSON text for each table and one for the keyspace-wide settings.
fn parse(text: &str) -> Result<BTreeMap<String, String>, Failure> {
    let refuse = |what: &str| Failure::new(Kind::Usage, what).next(EXAMPLE);
    let exceeded = |limit: limits::Exceeded| Failure::new(Kind::Usage, limit);
    limits::check_depth(text, 0).map_err(exceeded)?;
    // Check the size roughly before parsing, because a tree of JSON values takes many times the memory of its text.
    let bytes = text.bytes().filter(|it| !it.is_ascii_whitespace()).count();
    if bytes > limits::BYTES_MAX + limits::BYTES_MAX / 8 {
        return Err(exceeded(limits::Exceeded::Bytes(bytes)));
    }
    let document: serde_json::Value = serde_json::from_str(text)
        .context("cannot parse the file")
        .map_err(|error| refuse(&format!("not JSON: {error:#}")))?;
    let serde_json::Value::Object(mut besides) = document else {
        return Err(refuse("the vschema is not a JSON object"));
    };
    let tables = match besides.remove("tables") {
        Some(serde_json::Value::Object(tables)) => tables,
        None if !besides.is_empty() => serde_json::Map::new(),
        _ => return Err(refuse("the vschema has no 'tables' object")),
    };
    if let Some(key) = besides.keys().find(|key| !BESIDES.contains(&key.as_str())) {
        return Err(refuse(&format!("unknown key '{key}'")));
    }
    if let Some(name) = tables
        .keys()
        .find(|name| name.is_empty() || name.ends_with(' '))
    {
        return Err(refuse(&format!("'{name}' is not a valid table name")));
    }
    let mut parts: BTreeMap<String, String> = tables
        .into_iter()
        .map(|(name, spec)| (name, spec.to_string()))
        .collect();
    let (tables, has_besides) = (parts.len(), !besides.is_empty());
    if has_besides {
        let besides = serde_json::Value::Object(besides);
        parts.insert(VschemaTable::BESIDES.to_owned(), besides.to_string());
    }
    let bytes = parts.iter().map(|(name, spec)| name.len() + spec.len());
    limits::check_size(tables, bytes.sum()).map_err(exceeded)?;
    if has_besides {
        judge(text)?;
    }
    Ok(parts)
}

/// Validates a vschema: prints warnings, and fails with each error and its line. The coordinators validate it again,
/// together with the definitions that they already have.
fn judge(text: &str) -> Result<(), Failure> {
    let findings = match Keyspace::parse(text) {
        Ok(parsed) => parsed.check(),
        Err(findings) => findings,
    };
    let (errors, warnings): (Vec<_>, Vec<_>) = findings.iter().partition(|it| it.is_error());
    for warning in warnings.iter().take(NAMED_MAX) {
        output::note(&warning.to_string());
    }
    if errors.is_empty() {
        return Ok(());
    }
    let lines: Vec<String> = errors
        .iter()
        .take(NAMED_MAX)
        .map(ToString::to_string)
        .collect();
    Err(Failure::new(Kind::Usage, lines.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_vschema_documents_are_refused() {
        let tables = parse(r#"{"tables": {"a": {"b": 1}, "c": {}}}"#).unwrap();
        assert_eq!(tables["a"], r#"{"b":1}"#);
        assert_eq!(tables.len(), 2);
        for bad in [
            "",
            "[]",
            "{}",
            r#"{"tables": []}"#,
            r#"{"tables": {}, "x": 1}"#,
            r#"{"tables": {"": {}}}"#,
            // A table without a primary vindex.
            r#"{"sharded": true, "tables": {"a": {}}}"#,
        ] {
            assert_eq!(parse(bad).unwrap_err().kind, Kind::Usage, "{bad}");
        }
    }

    #[test]
    fn an_oversized_vschema_is_refused_with_the_exceeded_limit() {
        let tables = |count: usize, spec: &str| {
            let tables = Vec::from_iter((0..count).map(|it| format!("\"t{it}\": {spec}")));
            parse(&format!("{{\"tables\": {{{}}}}}", tables.join(", ")))
        };
        assert!(tables(limits::TABLES_MAX, "{}").is_ok());
        for (refused, limit) in [
            (tables(limits::TABLES_MAX + 1, "{}"), "10000"),
            (tables(1, &format!("\"{}\"", "x".repeat(5 << 20))), "4 MiB"),
            (tables(1, &"[".repeat(100_000)), "32 levels"),
        ] {
            assert!(refused.unwrap_err().message.contains(limit), "{limit}");
        }
    }

    #[test]
    fn top_level_vschema_fields_other_than_tables_are_stored_separately() {
        let text = r#"{"sharded": true, "vindexes": {"hash": {"type": "hash"}},
            "tables": {"a": {"column_vindexes": [{"column": "id", "name": "hash"}]}}}"#;
        let parts = parse(text).unwrap();
        assert_eq!(
            parts[VschemaTable::BESIDES],
            r#"{"sharded":true,"vindexes":{"hash":{"type":"hash"}}}"#
        );
        assert_eq!(parts.len(), 2);
        assert_eq!(parse(r#"{"sharded": true}"#).unwrap().len(), 1);
    }
}
