//! Decides when a check of rows starts and ends, and how long its result is valid. It does no I/O.

use std::mem::take;

use vt_proto::{
    backups::DAY_MS,
    wire::{RowCheck, RowCheckOrder},
};

const WEEK_MS: u64 = 7 * DAY_MS;
const RETRY_MS: u64 = DAY_MS / 24;

pub struct Facts<'a> {
    /// mysqld's `server_uuid`, or `None` while it does not answer.
    pub server_uuid: Option<&'a str>,
    pub is_primary: bool,
    pub now_ms: u64,
    pub random: u64,
}

/// Updates the check and returns whether it changed, in which case a running comparison must stop.
pub fn step(check: &mut RowCheck, order: Option<RowCheckOrder>, facts: &Facts<'_>) -> bool {
    let new_uuid = facts.server_uuid.filter(|it| *it != check.server_uuid);
    if let Some(uuid) = new_uuid {
        *check = RowCheck {
            server_uuid: uuid.to_owned(),
            // A former primary gets a new uuid but keeps its data, so known differences are rechecked soon. Otherwise
            // the checks of a cluster's tablets are spread over the week.
            next_unix_ms: if check.differences.is_empty() {
                facts.now_ms + DAY_MS + facts.random % (WEEK_MS - DAY_MS)
            } else {
                facts.now_ms + 60_000
            },
            ..RowCheck::default()
        };
    }
    let is_due =
        !check.is_running && facts.server_uuid.is_some() && facts.now_ms >= check.next_unix_ms;
    match order {
        Some(order) if order.cancel => {
            end(check, None, facts.now_ms);
            check.error = "the check was cancelled".to_owned();
        }
        // A primary has nothing to compare with. Clear its differences; its replicas report any that remain.
        Some(_) if facts.is_primary => {
            begin(check, String::new());
            check.differences.clear();
            check.is_running = false;
        }
        Some(order) => begin(check, order.start),
        None if !is_due || facts.is_primary => return new_uuid.is_some(),
        None if check.last_table.is_empty() => begin(check, String::new()),
        None => {
            (check.is_running, check.ended_unix_ms) = (true, 0);
            check.id.clear();
            check.error.clear();
        }
    }
    true
}

fn begin(check: &mut RowCheck, id: String) {
    *check = RowCheck {
        id,
        is_running: true,
        next_unix_ms: check.next_unix_ms,
        server_uuid: take(&mut check.server_uuid),
        differences: take(&mut check.differences),
        ..RowCheck::default()
    };
}

/// Records the end of a check. After an error, it is soon resumed where it stopped.
pub fn end(check: &mut RowCheck, error: Option<String>, now_ms: u64) {
    (check.is_running, check.ended_unix_ms) = (false, now_ms);
    check.next_unix_ms = now_ms + if error.is_some() { RETRY_MS } else { WEEK_MS };
    if error.is_none() {
        check.last_table.clear();
    }
    check.error = error.unwrap_or_default();
}

#[cfg(test)]
mod tests {
    use vt_proto::wire::TableDifference;

    use super::*;

    fn at(now_ms: u64) -> Facts<'static> {
        Facts {
            server_uuid: Some("a"),
            is_primary: false,
            now_ms,
            random: u64::MAX,
        }
    }

    #[test]
    fn a_replicas_rows_are_checked_weekly_and_the_check_resumes_after_an_error() {
        let check = &mut RowCheck::default();
        assert!(step(check, None, &at(0)) && !check.is_running);
        assert!(!step(
            check,
            None,
            &Facts {
                is_primary: true,
                ..at(WEEK_MS)
            }
        ));
        assert!(step(check, None, &at(WEEK_MS)) && check.is_running);
        assert!(!step(check, None, &at(WEEK_MS)));
        check.last_table = "t".to_owned();
        end(check, Some("no primary".to_owned()), WEEK_MS);
        assert!(step(check, None, &at(WEEK_MS + RETRY_MS)) && check.last_table == "t");
        end(check, None, 2 * WEEK_MS);
        assert!(!step(check, None, &at(3 * WEEK_MS - 1)));
        assert!(step(check, None, &at(3 * WEEK_MS)) && check.last_table.is_empty());
    }

    #[test]
    fn recorded_row_differences_survive_a_cancelled_check_and_a_promotion_but_not_a_clone() {
        let check = &mut RowCheck::default();
        step(check, None, &at(0));
        check.differences.push(TableDifference::default());
        for cancel in [false, true] {
            step(
                check,
                Some(RowCheckOrder {
                    start: "x".to_owned(),
                    cancel,
                }),
                &at(1),
            );
        }
        step(
            check,
            None,
            &Facts {
                server_uuid: None,
                ..at(2)
            },
        );
        step(
            check,
            None,
            &Facts {
                is_primary: true,
                ..at(3)
            },
        );
        assert_eq!(check.differences.len(), 1);
        step(
            check,
            None,
            &Facts {
                server_uuid: Some("b"),
                ..at(4)
            },
        );
        assert_eq!(check.differences, []);
    }
}
