//! The output of `vtctl lost list`: unacknowledged transactions of former primaries, as saved on their hosts.

use serde::Serialize;
use vt_proto::wire::LostTransactions;

use super::tablet::{Tablet, short_gtid};
use crate::output::{or_dash, table};

/// Saved transactions, with the tablet whose host has them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SavedTransactions {
    pub replica_set: String,
    pub tablet: String,
    /// The address of the tablet's mysqld, as host:port.
    pub mysql: Option<String>,
    #[serde(flatten)]
    pub lost: LostTransactions,
}

/// All saved lost transactions that the leader knows of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Lost {
    pub kept: Vec<SavedTransactions>,
    /// Tablets whose reports omit some of their saved lost transactions, with the number of omitted entries.
    pub more: Vec<(String, u32)>,
    /// Tablets from which the leader has no report, so their lost transactions are unknown.
    pub unheard: Vec<String>,
}

impl Lost {
    /// Collects the lost transactions that these tablets report, optionally for one replica set only.
    pub fn of(tablets: &[Tablet], replica_set: Option<&str>) -> Self {
        let mut all = Self {
            kept: Vec::new(),
            more: Vec::new(),
            unheard: Vec::new(),
        };
        for tablet in tablets {
            if replica_set.is_some_and(|name| name != tablet.replica_set) {
                continue;
            }
            let Some(report) = &tablet.report else {
                all.unheard.push(tablet.alias.clone());
                continue;
            };
            let kept = report.lost.iter().map(|lost| SavedTransactions {
                replica_set: tablet.replica_set.clone(),
                tablet: tablet.alias.clone(),
                mysql: tablet.mysql.clone(),
                lost: lost.clone(),
            });
            all.kept.extend(kept);
            if report.lost_left_out > 0 {
                all.more.push((tablet.alias.clone(), report.lost_left_out));
            }
        }
        all
    }
}

/// Formats a table. The directories are listed below it, because paths are long.
pub fn text(lost: &Lost) -> String {
    let headers = [
        "REPLICA SET",
        "EPOCH",
        "TABLET",
        "TRANSACTIONS",
        "BYTES",
        "SAVED AT",
        "GTIDS",
    ];
    let row = |kept: &SavedTransactions| {
        [
            kept.replica_set.clone(),
            kept.lost.epoch.to_string(),
            kept.tablet.clone(),
            kept.lost.transactions.to_string(),
            kept.lost.bytes.to_string(),
            or_dash(Some(&kept.lost.cut_at)),
            short_gtid(&kept.lost.gtids),
        ]
    };
    let mut text = if lost.kept.is_empty() {
        "no lost transactions are saved".to_owned()
    } else {
        table(headers, lost.kept.iter().map(row))
    };
    for kept in &lost.kept {
        let what = if kept.lost.readable {
            "tail.txt has the rows"
        } else {
            "only the binary copy: use mysqlbinlog --verbose on tail.binlog"
        };
        let (tablet, directory) = (&kept.tablet, &kept.lost.directory);
        text.push_str(&format!(
            "\n  on the host of {tablet}: {directory} ({what})"
        ));
    }
    for (tablet, more) in &lost.more {
        text.push_str(&format!(
            "\n{tablet} has {more} older entries that are not listed"
        ));
    }
    for tablet in &lost.unheard {
        text.push_str(&format!(
            "\n{tablet} could not be checked: its agent has not reported"
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::tablet::tests::replica;

    #[test]
    fn transactions_discarded_by_a_failover_are_listed_with_their_tablet_and_directory() {
        let mut keeps = replica("zone1-100");
        let report = keeps.report.as_mut().unwrap();
        report.lost = vec![LostTransactions {
            epoch: 3,
            gtids: "aaaaaaaa-1111-2222-3333-444444444444:8-9".to_owned(),
            transactions: 2,
            bytes: 612,
            cut_at: "2026-01-01T00:00:00Z".to_owned(),
            directory: "/var/lib/vitrail/lost/3-aaaaaaaa".to_owned(),
            readable: true,
        }];
        report.lost_left_out = 4;
        let mut unheard = replica("zone1-102");
        unheard.report = None;
        let tablets = [keeps, replica("zone1-101"), unheard].map(Tablet::from);
        let lost = Lost::of(&tablets, Some("main"));
        let shown = text(&lost);
        for words in [
            "main         3      zone1-100  2             612",
            "on the host of zone1-100: /var/lib/vitrail/lost/3-aaaaaaaa (tail.txt has the rows)",
            "zone1-100 has 4 older entries",
            "zone1-102 could not be checked",
        ] {
            assert!(shown.contains(words), "{words} in\n{shown}");
        }
        let json = serde_json::to_value(&lost).unwrap();
        assert_eq!(json["kept"][0]["tablet"], "zone1-100");
        assert_eq!(json["kept"][0]["transactions"], 2);
        let others = Lost::of(&tablets, Some("other"));
        assert_eq!(text(&others), "no lost transactions are saved");
    }
}
