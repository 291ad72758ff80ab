//! The Kubernetes version that a cluster serves: its spelling, its stored form, and the conditions for raising it.
//! Front-ends and `kuorum ctl` both raise it, and must agree on these.

use bytes::Bytes;
use kuorum_schema::Value;
use kuorum_schema::features::{Release, UnsupportedRelease};

use crate::backend::MemberState;
use crate::value;

const FIELD: &str = "emulatedVersion";
const INFERRED_FIELD: &str = "inferred";
/// What precedes the place of the resourceVersion in a value.
const HEAD: &str = r#"{"metadata":{"#;

/// What the store says about a cluster's release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterVersion {
    pub release: Release,
    /// An import has inferred the release from etcd's data, so the operator may know better.
    pub is_inferred: bool,
}

impl ClusterVersion {
    /// Parses the key's object. A cluster without the key serves the baseline.
    pub fn parse(object: Option<&Value>) -> Result<Self, UnsupportedRelease> {
        let Some(object) = object else {
            return Ok(Self { release: Release::BASELINE, is_inferred: false });
        };

        let release = object[FIELD].as_str().unwrap_or_default().parse()?;
        Ok(Self {
            release,
            is_inferred: object[INFERRED_FIELD].as_bool() == Some(true),
        })
    }

    /// Checks that a raise to `requested` skips no release. From an inferred one it may, and gets a warning.
    pub fn check_step(self, requested: Release) -> Result<Option<String>, String> {
        let release = self.release;
        let next = self.release.next();
        if requested <= next {
            Ok(None)
        } else if self.is_inferred {
            Ok(Some(format!("the imported cluster seems to be of Kubernetes {release}, so {requested} skips {next}")))
        } else {
            Err(format!("a cluster is raised one release at a time, so raise it to {next} first"))
        }
    }
}

/// Parses a release, which may follow the name of the component as in `kube=1.36`. Upstream's flag is a list with an
/// item per component, and there is only one.
pub fn parse_flag(text: &str) -> Result<Release, UnsupportedRelease> {
    let parse = |item: &str| {
        item.trim()
            .trim_start_matches("kube=")
            .trim_start_matches('v')
            .parse::<Release>()
    };
    let mut items = text.split(',').filter(|item| !item.trim().is_empty()).map(parse);
    let first = items.next().unwrap_or_else(|| text.parse())?;
    if items.all(|item| item == Ok(first)) {
        Ok(first)
    } else {
        text.parse()
    }
}

/// Returns the value of one of the keys that name a release.
pub fn stored_value(key: &str, release: Release) -> Bytes {
    pack(key, release, "")
}

/// Like [`stored_value`], for a release that an import has inferred.
pub fn inferred_value(key: &str, release: Release) -> Bytes {
    pack(key, release, &format!(r#","{INFERRED_FIELD}":true"#))
}

fn pack(key: &str, release: Release, more_members: &str) -> Bytes {
    let name = key.rsplit('/').next().unwrap_or(key);
    let json = format!(r#"{HEAD}"name":"{name}"}},"{FIELD}":"{release}"{more_members}}}"#);
    value::pack(json.as_bytes(), HEAD.len() as u32)
}

/// Returns the value of the admission epoch's key, which a raise writes too. It never changes.
pub fn admission_epoch_value() -> Bytes {
    value::pack(format!(r#"{HEAD}"name":"epoch"}}}}"#).as_bytes(), HEAD.len() as u32)
}

/// Returns what stands in the way of a raise: front-ends of the cluster with this `prefix` that cannot serve
/// `requested` or do not serve `current` yet, and members that would not keep an old front-end away.
pub fn obstacles(members: &[MemberState], prefix: &str, current: Release, requested: Release) -> Vec<String> {
    let mut obstacles = Vec::new();
    for MemberState { name, status, .. } in members {
        match status {
            Err(error) => obstacles.push(format!("member {name} does not respond ({error})")),
            Ok(status) if !status.guards_kubernetes_version => {
                obstacles
                    .push(format!("member {name} runs an earlier build ({}) and must be upgraded", status.version));
            }
            Ok(status) => {
                for front_end in status.front_ends.iter().filter(|front_end| front_end.prefix == prefix) {
                    let name = &front_end.name;
                    let version = &front_end.version;
                    let served = front_end.served_kubernetes_minor;
                    if front_end.kubernetes_minor < u32::from(requested.minor()) {
                        obstacles
                            .push(format!("front-end {name:?} runs an earlier build ({version}) and must be upgraded"));
                    } else if (1..u32::from(current.minor())).contains(&served) {
                        obstacles.push(format!("front-end {name:?} still serves 1.{served} and must be restarted"));
                    }
                }
            }
        }
    }
    obstacles
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A member with one front-end, which serves `/registry/` and announces `kubernetes_minor`.
    fn member(guards: bool, kubernetes_minor: u32) -> MemberState {
        let mut member = MemberState {
            name: "a".to_owned(),
            is_voter: true,
            status: Ok(Default::default()),
        };
        let status = member.status.as_mut().unwrap();
        status.guards_kubernetes_version = guards;
        status.front_ends.push(Default::default());
        status.front_ends[0].kubernetes_minor = kubernetes_minor;
        status.front_ends[0].prefix = "/registry/".to_owned();
        member
    }

    #[test]
    fn releases_may_name_the_component() {
        for text in ["1.36", "v1.36", "kube=1.36", "1.36,kube=1.36"] {
            assert_eq!(parse_flag(text), Ok(Release::new(36)), "{text}");
        }
        for text in ["", "1.20", "1.36.2", "wardle=1.36", "1.36,1.37"] {
            let error = parse_flag(text).unwrap_err().to_string();
            assert!(error.contains("is not among the supported Kubernetes releases"), "{text}: {error}");
        }
    }

    #[test]
    fn old_front_ends_of_the_cluster_and_members_that_may_hide_them_prevent_a_raise() {
        let silent = MemberState { status: Err("timeout".to_owned()), ..member(true, 37) };
        let serving = |minor| {
            let mut member = member(true, 37);
            member.status.as_mut().unwrap().front_ends[0].served_kubernetes_minor = minor;
            member
        };

        for (member, prefix, expected) in [
            (serving(36), "/registry/", None),
            (serving(35), "/registry/", Some("front-end")),
            (serving(35), "/other/", None),
            (member(true, 37), "/registry/", None),
            (member(true, 0), "/registry/", Some("front-end")),
            (member(true, 36), "/registry/", Some("front-end")),
            (member(true, 0), "/other/", None),
            (member(false, 37), "/registry/", Some("member")),
            (silent, "/registry/", Some("member")),
        ] {
            let obstacles = obstacles(&[member], prefix, Release::new(36), Release::new(37));
            assert_eq!(obstacles.first().and_then(|text| text.split(' ').next()), expected, "{obstacles:?}");
        }
    }
}
