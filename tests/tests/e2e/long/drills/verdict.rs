//! What the status page and `kuorum ctl top` tell an operator.

use std::time::Duration;

use anyhow::{Result, ensure};
use kuorum_tests::cluster::Cluster;
use serde::Deserialize;

/// Front-ends report every five seconds, and each reading starts two processes.
pub const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Drills that share the machine tolerate these, because they may be true.
pub const OF_A_BUSY_MACHINE: &[&str] = &["short of CPU", "its disk is slow", "it applies entries slowly"];

#[derive(Debug, Deserialize)]
pub struct Verdict {
    /// Their whole texts. The verdict is healthy without any.
    pub problems: Vec<String>,
    #[serde(default)]
    pub findings: Vec<Finding>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    pub is_problem: bool,
    /// Names what is broken.
    pub summary: String,
}

impl Verdict {
    pub fn of_command(cluster: &Cluster) -> Result<Self> {
        match cluster.ctl(&["top", "--command-timeout=3s"]) {
            Ok(top) => Ok(serde_json::from_value(top)?),
            // Then the command prints only this error, which is a verdict too.
            Err(error) if error.to_string().contains("no member responded") => {
                let finding = Finding {
                    is_problem: true,
                    summary: "no member of the store responded".to_owned(),
                };
                Ok(Verdict { problems: vec![error.to_string()], findings: vec![finding] })
            }
            Err(error) => Err(error),
        }
    }

    /// Reads the page of a front-end, numbered from 1.
    pub fn of_page(cluster: &Cluster, front_end: usize) -> Result<Self> {
        let response = cluster.admin(front_end).get("/ui/state")?;
        ensure!(response.code == 200, "the status page: {response:?}");

        // A front-end that reaches no member calls them by their URLs.
        let members = cluster.endpoints().into_iter().zip(cluster.store_names());
        let page = members.fold(response.body, |page, (url, name)| page.replace(&url, &name));
        Ok(serde_json::from_str(&page)?)
    }

    /// Returns the summaries of the problems, without the notes.
    pub fn summaries(&self) -> impl Iterator<Item = &str> {
        let problems = self.findings.iter().filter(|finding| finding.is_problem);
        problems.map(|finding| finding.summary.as_str())
    }
}

pub fn contains_any(text: &str, words: &[&str]) -> bool {
    words.iter().any(|word| text.contains(word))
}

/// Returns what a summary calls a server.
pub fn shown_name(cluster: &Cluster, server: &str) -> String {
    match cluster.front_end_names().iter().position(|name| name == server) {
        Some(index) => cluster.admin(index + 1).url.replace("https://", ""),
        None => server.to_owned(),
    }
}
