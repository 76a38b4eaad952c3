//! Checks that a plan which a router would keep for other values is the plan that those values get by themselves.

use vt_planner::sharding::{Answers, Plan, ScatterTemplate, Skeleton, route};
use vt_sql::{LexOptions, Lexer, TokenKind, syntax::Modes};

use crate::world::World;

const NUMBERS: [&str; 2] = ["0", "4294967296"];
const TEXTS: [&str; 3] = ["''", "'é`\\'%'", "'0000-00-00'"];

/// Changes one literal at a time. Returns whether the plan was used for any other value.
pub fn check(world: &World, sql: &[u8], plan: &Plan) -> Result<bool, String> {
    let (options, modes, mut skeleton) =
        (LexOptions::default(), Modes::default(), Skeleton::default());
    let is_read = skeleton.read(sql, &options);
    let template =
        is_read.then(|| ScatterTemplate::of((sql, &skeleton), (&options, modes), world, plan));
    let (Some(template), mut is_reused) = (template.flatten(), false) else {
        return Ok(false);
    };
    for token in Lexer::new(sql, &options) {
        let values: &[&str] = match token.kind {
            TokenKind::Number => &NUMBERS,
            TokenKind::Text => &TEXTS,
            _ => &[],
        };
        for value in values {
            let other = [
                &sql[..token.span.start],
                value.as_bytes(),
                &sql[token.span.end..],
            ]
            .concat();
            let mut own = Skeleton::default();
            let is_alike = other != sql && own.read(&other, &options) && own.key == skeleton.key;
            let Some(filled) = is_alike.then(|| template.fill(&other, &own)).flatten() else {
                continue;
            };
            is_reused = true;
            // A plan for all shards is also right for a value that needs only some of them.
            match route(&other, &options, modes, world, &Answers::default()) {
                Ok(planned) if planned == filled || planned.scatter.is_narrowed => {}
                _ => {
                    return Err(format!(
                        "the kept plan differs from that of {}",
                        String::from_utf8_lossy(&other)
                    ));
                }
            }
        }
    }
    Ok(is_reused)
}
