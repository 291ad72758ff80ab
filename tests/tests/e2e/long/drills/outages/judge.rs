//! Decides whether the summary of a problem names an outage, follows from it, or blames something else.

use super::case::{Case, Scope};
use super::dependencies::Extent;
use crate::long::drills::verdict::{OF_A_BUSY_MACHINE, Verdict, contains_any};

/// What is really broken. Servers appear as summaries call them: members by name, and front-ends by address.
pub struct Truth {
    pub case: Case,
    pub affected: Vec<String>,
    /// The other servers of the same kind.
    pub unaffected: Vec<String>,
}

impl Truth {
    /// Whether the verdict is not healthy, and names the dependency for each affected server.
    pub fn is_named_by(&self, verdict: &Verdict) -> bool {
        let is_named = |server: &String| verdict.summaries().any(|summary| self.names_for(summary, server));
        !verdict.problems.is_empty() && self.affected.iter().all(is_named)
    }

    /// Whether a problem is about this outage, and blames no unaffected server.
    pub fn explains(&self, summary: &str) -> bool {
        let follows = contains_any(summary, self.case.dependency.consequences);
        (self.names_dependency(summary) || follows) && !self.is_noise(summary) && !self.blames_unaffected(summary)
    }

    pub fn names_dependency(&self, summary: &str) -> bool {
        contains_any(summary, self.case.dependency.named_as) && !self.is_noise(summary)
    }

    /// "storage-2: it is short of CPU" has the name of a member, but says nothing about its outage.
    fn is_noise(&self, summary: &str) -> bool {
        let is_unrelated = |text: &str| !contains_any(text, self.case.dependency.named_as);
        OF_A_BUSY_MACHINE
            .iter()
            .any(|text| summary.contains(text) && is_unrelated(text))
    }

    /// A summary without any server is about all of them.
    fn names_for(&self, summary: &str, server: &str) -> bool {
        let is_about_all = self.case.scope == Scope::All && !mentions(summary, &self.affected);
        self.names_dependency(summary) && (summary.contains(server) || is_about_all)
    }

    fn blames_unaffected(&self, summary: &str) -> bool {
        // A member may report on another, as in "storage-1: replication to storage-2 is stalled".
        let is_witness = self.case.dependency.extent == Extent::Member && mentions(summary, &self.affected);
        mentions(summary, &self.unaffected) && !is_witness
    }
}

fn mentions(summary: &str, servers: &[String]) -> bool {
    servers.iter().any(|server| summary.contains(server))
}
