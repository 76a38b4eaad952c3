//! The output of `vtctl cluster show`: the cluster's identity, its Raft state and its coordinators.

use vt_proto::wire;

use crate::output::{duration_text, list, or_dash, table};

/// Formats the cluster and its coordinators as text.
pub fn text(cluster: &wire::ClusterView) -> String {
    let items = [
        ("cluster", cluster.cluster_id.clone()),
        ("version", cluster.version.clone()),
        ("revision", cluster.revision.to_string()),
        ("raft term", cluster.term.to_string()),
        ("cells", or_dash(Some(cluster.cells.join(", ")))),
    ];
    let rows = cluster.coordinators.iter().map(|it| {
        [
            it.id.to_string(),
            it.address.clone(),
            if it.leader { "leader" } else { "follower" }.to_owned(),
            or_dash(
                it.last_seen_ms
                    .map(|age| format!("{} ago", duration_text(age))),
            ),
            it.matched_index.to_string(),
        ]
    });
    let headers = ["COORDINATOR", "ADDRESS", "STATE", "LAST SEEN", "LOG INDEX"];
    format!("{}\n\n{}", list(&items), table(headers, rows))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_view_lists_its_coordinators() {
        let view = wire::ClusterView {
            cluster_id: "c".to_owned(),
            coordinators: vec![wire::CoordinatorView {
                id: 1,
                address: "a:1".to_owned(),
                leader: true,
                last_seen_ms: Some(30),
                matched_index: 7,
            }],
            ..wire::ClusterView::default()
        };
        let text = text(&view);
        assert!(
            text.ends_with("1            a:1      leader  30 ms ago  7"),
            "{text}"
        );
    }
}
