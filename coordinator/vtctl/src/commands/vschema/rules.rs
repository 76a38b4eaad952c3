//! `vtctl vschema apply-rules` and `show-rules`: replace and show the routing rules.

use vt_proto::wire::{self, RoutingRule, RoutingRules};

use crate::{
    client::{AdminClient, Client, request_id},
    commands::{Written, schema::read_input},
    failure::{Failure, Kind},
    global::Global,
    output,
};

pub const EXAMPLE: &str = r#"The file has the routing rules of Vitess for tables, as `vtctl vschema show-rules -o json` prints them:
  {"rules": [{"from_table": "commerce.customer", "to_tables": ["shop.customer"]}]}"#;

pub async fn apply(file: &str, client: &mut Client, global: &Global) -> anyhow::Result<()> {
    let RoutingRules { rules } = serde_json::from_str(&read_input(file)?)
        .map_err(|error| Failure::new(Kind::Usage, format!("{file}: {error}")).next(EXAMPLE))?;
    let count = rules.len();
    let request = wire::ApplyRoutingRulesRequest {
        rules,
        request_id: request_id(),
    };
    let answer = client
        .call(request, AdminClient::apply_routing_rules)
        .await?;
    let revision = answer.revision;
    output::print(global.output, &Written { revision }, |_| {
        format!("{count} routing rules are applied, at revision {revision}")
    })
}

pub async fn show(client: &mut Client, global: &Global) -> anyhow::Result<()> {
    let request = wire::GetRoutingRulesRequest {};
    let answer = client.call(request, AdminClient::get_routing_rules).await?;
    output::print(global.output, &answer, |it| {
        let row = |rule: &RoutingRule| {
            let target = rule.to_tables.first().map_or("(disabled)", String::as_str);
            [rule.from_table.clone(), target.to_owned()]
        };
        output::table(["FROM TABLE", "TO TABLE"], it.rules.iter().map(row))
    })
}
