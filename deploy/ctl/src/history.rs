//! Shows the members' history IDs, and checks that all endpoints belong to one cluster and history.

use anyhow::{Result, bail};
use kuorum_proto::v1::{HistoryIdentity, StatusResponse};

/// Returns the member's history ID in hexadecimal, or nothing while it has none.
pub(super) fn format_id(status: &StatusResponse) -> String {
    status
        .history
        .filter(|history| history.id != 0)
        .map_or_else(String::new, |history| format!("{:016x}", history.id))
}

/// Fails if two endpoints have different histories. Each of them may be healthy by itself.
pub(super) fn check_same(responses: &[(String, StatusResponse)]) -> Result<()> {
    let histories: Vec<_> = responses
        .iter()
        .filter_map(|(endpoint, status)| Some((endpoint.as_str(), status.known_history()?)))
        .collect();
    match HistoryIdentity::find_conflict(&histories) {
        Some(conflict) => bail!("the endpoints are not of one cluster: {conflict}"),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_differences_fail() {
        let check = |histories: &[(u64, u64, u64)]| {
            let status = |&(cluster_id, id, first_revision)| {
                let history = Some(HistoryIdentity { cluster_id, id, first_revision });
                (format!("member-{id}"), StatusResponse { history, applied_index: 1, ..Default::default() })
            };
            check_same(&histories.iter().map(status).collect::<Vec<_>>())
        };
        check(&[(0, 0, 0), (1, 0, 0), (1, 7, 0)]).expect("an upgrade is in progress");
        check(&[(1, 0, 0), (2, 0, 0)]).expect_err("the tokens differ");
        check(&[(0, 0, 0), (1, 7, 100)]).expect_err("the previous release cannot be part of a restored cluster");
        let error = check(&[(1, 0, 0), (1, 7, 0), (1, 8, 0)]).unwrap_err().to_string();
        assert!(error.contains("member-7 has history 0000000000000007") && error.contains("member-8"), "{error}");
    }

    #[test]
    fn new_member_of_a_restored_cluster_is_no_conflict() {
        let status = |id, first_revision, applied_index| {
            let history = Some(HistoryIdentity { cluster_id: 1, id, first_revision });
            (String::new(), StatusResponse { history, applied_index, ..Default::default() })
        };
        check_same(&[status(7, 100, 5), status(0, 0, 0)]).unwrap();
    }
}
