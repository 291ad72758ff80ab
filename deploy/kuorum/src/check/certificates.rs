//! Presents the certificates of front-ends and members to a member's verifier, which is stricter than etcd's.

use std::path::Path;

use kuorum_apiserver_options::Config as FrontEndConfig;
use kuorum_certificates::{Purpose, VerificationError, pem};
use kuorum_go_syntax::ServerUrl;
use kuorum_storage::Config as MemberConfig;
use kuorum_storage::tls::{Allowed, Identity, Refusal, Role, Verifier};
use kuorum_tls::pem_text;

use super::report::Report;
use super::report::Severity::{self, Blocker, NotChecked, Warning};
use crate::drop_in::Program;

/// Checks the certificate that a front-end presents to the store. `members` are all those of the input.
pub fn check_front_end(config: &FrontEndConfig, members: &[MemberConfig], report: &mut Report) {
    let Some(file) = &config.storage_certfile else { return };
    let urls = config.storage_urls().unwrap_or_default();
    if urls.iter().any(|url| url.starts_with("http://")) {
        return;
    }

    let certificate = Certificate { program: Program::KubeApiserver, flag: "etcd-certfile", file };
    let has_role = |identity: &Identity| identity.require_role(&[Role::FrontEnd, Role::Confined]);

    // A cluster may have a second etcd with another CA, as for Events. Hosts have too many names to tell them apart.
    let its_members = members.iter().filter(|member| share_a_port(&member.listen_client_urls, &urls));
    let verifiers: Vec<Verifier> = its_members
        .filter_map(|member| member.client_tls().ok()??.verifier().ok())
        .collect();

    let problem = if verifiers.is_empty() {
        // The CA of a store's servers is usually that of its clients too.
        let Some(ca) = &config.storage_cafile else { return };
        let Ok(assumed) = Verifier::load(ca, Allowed::default(), Some(Role::Client)) else {
            return;
        };
        certificate
            .problem(&assumed, Purpose::Client, has_role)
            .map(Problem::of_assumed_member)
    } else {
        verifiers
            .iter()
            .find_map(|verifier| certificate.problem(verifier, Purpose::Client, has_role))
    };

    if let Some(problem) = problem {
        certificate.report(&problem, report);
    }
}

/// Checks the certificates that a member presents to its peers, which are assumed to have the same flags.
pub fn check_member(config: &MemberConfig, report: &mut Report) {
    let Ok(Some(settings)) = config.peer_tls() else { return };
    let Ok(verifier) = settings.verifier() else { return };
    let is_alone = config.initial_members().is_ok_and(|members| members.len() == 1);

    let is_this_member = |identity: &Identity| {
        identity.require_role(&[Role::Peer])?;
        if identity.may_be_member(&config.name) {
            return Ok(());
        }
        Err(format!("certificate {:?} has the peer role, so its common name must be {:?}", identity.name, config.name))
    };

    let has_one_certificate = settings.client == settings.server;
    let client_flag = if has_one_certificate {
        "peer-cert-file"
    } else {
        "peer-client-cert-file"
    };
    for (flag, pair, side) in
        [("peer-cert-file", &settings.server, Purpose::Server), (client_flag, &settings.client, Purpose::Client)]
    {
        let certificate = Certificate { program: Program::Etcd, flag, file: pair.path() };
        let Some(mut problem) = certificate.problem(&verifier, side, is_this_member) else {
            continue;
        };

        // etcd rejects such a chain too, so a cluster that works with it has no second member.
        if is_alone && matches!(problem.cause, Cause::Refused(Refusal::Chain(_))) {
            problem.severity = Warning;
        }
        certificate.report(&problem.of_assumed_member(), report);

        if has_one_certificate {
            break;
        }
    }
}

fn share_a_port(urls: &[String], others: &[String]) -> bool {
    let port = |url: &String| url.parse::<ServerUrl>().ok()?.port;
    urls.iter()
        .filter_map(port)
        .any(|own| others.iter().any(|other| port(other) == Some(own)))
}

/// A file with a certificate and its intermediates, and the flag that names it.
struct Certificate<'a> {
    program: Program,
    flag: &'static str,
    file: &'a Path,
}

struct Problem {
    severity: Severity,
    cause: Cause,
}

enum Cause {
    /// The handshake would fail.
    Refused(Refusal),
    /// The handshake would succeed, and each call be denied with this message.
    Denied(String),
}

impl Certificate<'_> {
    /// Returns `None` also for a file that cannot be used, which the check of its flag reports.
    fn problem(
        &self,
        verifier: &Verifier,
        side: Purpose,
        authorize: impl Fn(&Identity) -> Result<(), String>,
    ) -> Option<Problem> {
        let content = super::input::read_start(self.file).ok()?;
        let chain = pem::certificates(&pem_text(&content));
        let (leaf, intermediates) = chain.split_first()?;

        let cause = match verifier.verify(leaf, intermediates, side) {
            Ok(remote) => Cause::Denied(authorize(&remote.identity).err()?),
            Err(refusal) => Cause::Refused(refusal),
        };
        Some(Problem { severity: Blocker, cause })
    }

    fn report(&self, problem: &Problem, report: &mut Report) {
        let certificate = format!("--{} {}", self.flag, self.file.display());
        let cause = match &problem.cause {
            Cause::Refused(refusal @ Refusal::Chain(VerificationError::IncompatibleUsage)) => {
                format!("{refusal}: reissue it with the extended key usage clientAuth, and serverAuth too for a peer")
            }
            Cause::Refused(refusal @ Refusal::Chain(_)) => {
                format!("{refusal}: reissue it from a CA that they trust, and append any intermediate CA to the file")
            }
            Cause::Refused(refusal @ (Refusal::NotAllowed { .. } | Refusal::Revoked { .. })) => {
                format!("{refusal}: issue another that their flags allow")
            }
            Cause::Refused(refusal) => refusal.to_string(),
            Cause::Denied(denial) => format!("{denial}: reissue it with another subject"),
        };

        let message = match problem.severity {
            NotChecked => format!("whether members accept {certificate}, which depends on their CAs and allowed names"),
            _ => format!("members would refuse {certificate}: {cause}"),
        };
        report.add(problem.severity, self.program.name(), message);
    }
}

impl Problem {
    /// A member that is not in the input may trust other CAs, and allow other names.
    fn of_assumed_member(self) -> Self {
        match self.cause {
            Cause::Refused(
                Refusal::Chain(VerificationError::UnknownAuthority { hint: None }) | Refusal::NotAllowed { .. },
            ) => Self { severity: NotChecked, ..self },
            _ => self,
        }
    }
}
