//! `vtctl vschema apply-rules` and `show-rules`: replace and show the routing rules.

use serde::{Deserialize, Serialize};
use vt_proto::wire;

use crate::{
    client::{Client, request_id},
    commands::{Written, schema::read_input},
    failure::{Failure, Kind},
    global::Global,
    output,
};

pub const EXAMPLE: &str = r#"The file has the routing rules of Vitess for tables, as `vtctl vschema show-rules -o json` prints them:
  {"rules": [{"from_table": "commerce.customer", "to_tables": ["shop.customer"]}]}"#;

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Rules {
    #[serde(default)]
    rules: Vec<Rule>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    #[serde(alias = "fromTable")]
    from_table: String,
    #[serde(default, alias = "toTables")]
    to_tables: Vec<String>,
}

pub async fn apply(file: &str, client: &mut Client, global: &Global) -> anyhow::Result<()> {
    let Rules { rules } = serde_json::from_str(&read_input(file)?)
        .map_err(|error| Failure::new(Kind::Usage, format!("{file}: {error}")).next(EXAMPLE))?;
    let count = rules.len();
    let rule = |it: Rule| wire::RoutingRule {
        from_table: it.from_table,
        to_tables: it.to_tables,
    };
    let request = wire::ApplyRoutingRulesRequest {
        rules: rules.into_iter().map(rule).collect(),
        request_id: request_id(),
    };
    let answer = client
        .call(request, |mut admin, request| async move {
            admin.apply_routing_rules(request).await
        })
        .await?;
    let revision = answer.revision;
    output::print(global.output, &Written { revision }, |_| {
        format!("{count} routing rules are applied, at revision {revision}")
    })
}

pub async fn show(client: &mut Client, global: &Global) -> anyhow::Result<()> {
    let request = wire::GetRoutingRulesRequest {};
    let answer = client
        .call(request, |mut admin, request| async move {
            admin.get_routing_rules(request).await
        })
        .await?;
    let rule = |it: wire::RoutingRule| Rule {
        from_table: it.from_table,
        to_tables: it.to_tables,
    };
    let rules = answer.rules.into_iter().map(rule).collect();
    output::print(global.output, &Rules { rules }, |it| {
        let row = |rule: &Rule| {
            let target = rule.to_tables.first().map_or("(disabled)", String::as_str);
            [rule.from_table.clone(), target.to_owned()]
        };
        output::table(["FROM TABLE", "TO TABLE"], it.rules.iter().map(row))
    })
}
