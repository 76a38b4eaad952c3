//! Reads a table's [`Details`] from the servers: a view's query, its triggers, or rows left in the wrong shards.

use vt_planner::ddl::{Program, Uses, assigned_by_trigger_body};
use vt_planner::sharding::{Details, Refusal, Trigger, View};

use crate::servers::Servers;

/// MySQL's ER_NO_SUCH_TABLE.
const NO_SUCH_TABLE: u16 = 1146;

/// Reads a view's query, or else a table's triggers, and its stray rows if it is not in the vschema.
pub async fn read<S: Servers>(
    servers: &mut S,
    scope: &S::Scope,
    keyspace: &str,
    table: &[u8],
) -> Result<Details, S::Error> {
    let catalog = servers.catalog(scope);
    let found = catalog
        .keyspace(Some(keyspace.as_bytes()))
        .ok_or(Refusal::Confused)?;
    let columns = catalog.columns(keyspace, table).unwrap_or_default();
    let is_view = columns.iter().any(|it| it.is_of_view);
    let is_listed = found.vschema.is_some_and(|it| it.table(table).is_some());
    let others = Details::filled_shards(found.shards, 1, table);
    let first = Details::filled_shards(&found.shards[..1], 0, table);
    let (shard, is_informed) = (
        servers.any_shard(scope, keyspace)?,
        servers.hears_of_vschemas(),
    );
    let mut details = Details::default();
    if is_view {
        let rows = servers
            .query_as_keyspace(keyspace, &View::query(&shard, table))
            .await?;
        let mut fields = rows.into_iter().flatten().map(Option::unwrap_or_default);
        let [_, shown, _, collation] = [(); 4].map(|()| fields.next().unwrap_or_default());
        let unread = || {
            let name = String::from_utf8_lossy(table);
            Refusal::Construct(format!(
                "the view {name}, whose definition the router cannot parse; run the view's query directly"
            ))
        };
        details.view = Some(View {
            collation: String::from_utf8_lossy(&collation).into_owned(),
            ..View::read(&shown, &shard.schema, keyspace).ok_or_else(unread)?
        });
    } else {
        let triggers = servers
            .query_as_router(&Details::triggers(&shard, table))
            .await?;
        for row in triggers {
            let [body, event, name] = <[_; 3]>::try_from(row)
                .map_err(|_| Refusal::Confused)?
                .map(Option::unwrap_or_default);
            let mut program = Program::of_trigger(&name, body);
            if let Some(part) = program.exact_query(&shard) {
                program.read_exact(servers.query_as_router(&part).await?);
            }
            details.triggers.push(trigger(&program.body, &event));
        }
        for part in first
            .iter()
            .filter(|_| !is_listed && !others.is_empty() && !is_informed)
        {
            details.may_have_entry = servers.query_as_keyspace(keyspace, part).await?.is_empty();
        }
        for part in others.into_iter().filter(|_| !is_listed) {
            details.has_stray_rows |= match servers.query_as_keyspace(keyspace, &part).await {
                Ok(rows) => !rows.is_empty(),
                // CREATE TABLE has not reached the queried shards yet.
                Err(error) if S::error_code(&error) == Some(NO_SUCH_TABLE) => false,
                Err(error) => return Err(error),
            };
        }
    }
    Ok(details)
}

fn trigger(body: &[u8], event: &[u8]) -> Trigger {
    Trigger {
        event: String::from_utf8_lossy(event).into_owned(),
        sets: assigned_by_trigger_body(body),
        writes_rows: Uses::of(body).writes_rows(),
    }
}
