//! The rules that block or limit statements, with what they have done.

use serde::Serialize;
use vt_proto::{
    convert::ConvertError,
    query_rule::{Action, QueryRule},
    wire::{self, ListQueryRulesResponse},
};

use crate::output::{duration_text, or_dash, table};

#[derive(Debug, Serialize)]
pub struct Rules {
    rules: Vec<Rule>,
    /// The number of routers that apply the rules.
    routers: u32,
    /// The agents that did not answer.
    missing: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Rule {
    #[serde(flatten)]
    fields: wire::QueryRule,
    /// How many statements or transactions it has refused, delayed or stopped. For a dry run: would have.
    affected: u64,
    #[serde(skip)]
    rule: QueryRule,
}

impl TryFrom<ListQueryRulesResponse> for Rules {
    type Error = ConvertError;

    fn try_from(listed: ListQueryRulesResponse) -> Result<Self, ConvertError> {
        let rule = |fields: wire::QueryRule| {
            // A viewer is not told a rule's user.
            let user = fields
                .user
                .parse::<vt_proto::ids::UserName>()
                .map(|it| it.to_string());
            let readable = wire::QueryRule {
                user: user.unwrap_or_default(),
                ..fields.clone()
            };
            Ok(Rule {
                affected: listed.affected.get(&fields.id).copied().unwrap_or(0),
                rule: readable.try_into()?,
                fields,
            })
        };
        Ok(Self {
            rules: listed
                .rules
                .iter()
                .cloned()
                .map(rule)
                .collect::<Result<_, _>>()?,
            routers: listed.routers,
            missing: listed.silent,
        })
    }
}

impl Rules {
    pub fn summary(&self, now_unix_ms: u64) -> String {
        if self.rules.is_empty() {
            return "no query rule is in force".to_owned();
        }
        let row = |Rule { rule, affected, .. }: &Rule| {
            let mut effect = rule.effect();
            if rule.action == Action::Concurrency {
                effect += &format!(
                    ", {} in all",
                    rule.value.saturating_mul(self.routers.into())
                );
            }
            let ends = match rule.until_unix_ms {
                0 => "never".to_owned(),
                until => format!("in {}", duration_text(until.saturating_sub(now_unix_ms))),
            };
            let (conditions, reason) = (rule.conditions(), or_dash(Some(&rule.reason)));
            [
                rule.id.to_string(),
                conditions,
                effect,
                affected.to_string(),
                ends,
                reason,
            ]
        };
        let header = ["RULE", "APPLIES TO", "ACTION", "AFFECTED", "ENDS", "REASON"];
        let mut text = table(header, self.rules.iter().map(row));
        if self.rules.iter().any(|it| it.rule.is_dry_run) {
            text += "\nA dry run refuses and stops nothing. AFFECTED counts the statements that it would.";
        }
        text
    }
}
