//! Limits on the clusters and standalone servers that `make test` starts. Each takes seconds, and `make test` grew from
//! minutes to an hour by adding them one at a time. Do not raise these numbers: put a new scenario on a shared cluster,
//! or into a long suite.

/// The most clusters that `make test` may start. `.ci/run` starts one more, on the oldest MySQL.
const CLUSTERS_MAX: usize = 3;
const SERVERS_MAX: usize = 212;

/// Checks the lines that `vt_kit::starts` has written. Both `Ok` and `Err` hold a message for the user.
pub fn check(recorded: &str) -> Result<String, String> {
    let count = |what| recorded.lines().filter(|line| *line == what).count();
    let (clusters, servers) = (count("Cluster"), count("Server"));
    let started = format!(
        "the tests started {clusters} clusters (limit {CLUSTERS_MAX}) and {servers} standalone servers (limit {SERVERS_MAX})"
    );
    if clusters > CLUSTERS_MAX || servers > SERVERS_MAX {
        return Err(format!(
            "{started}; add the new checks to an existing test, or move the test to a long suite"
        ));
    }
    Ok(started)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_run_that_starts_too_many_clusters_or_mysql_servers_is_rejected() {
        let full = "Cluster\n".repeat(CLUSTERS_MAX) + &"Server\n".repeat(SERVERS_MAX);
        assert!(check(&full).is_ok());
        assert!(check(&format!("{full}Cluster\n")).is_err());
        assert!(check(&format!("{full}Server\n")).is_err());
    }
}
