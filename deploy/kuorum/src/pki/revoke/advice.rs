//! Tells the operator how to distribute a revocation without an outage.
//!
//! A server that gets the list closes the connections of a revoked certificate. Whoever still needs that certificate
//! must therefore have its successor first.

use super::lists::{Audience, ListFile};
use crate::pki::layout::{CertKeyPaths, Layout};
use crate::pki::renew::LeafFile;

/// Returns the steps, in the order in which they must be done.
pub fn steps(layout: &Layout, renewed: &[LeafFile], lists: &[ListFile]) -> Vec<String> {
    let mut steps: Vec<String> = renewed.iter().map(|leaf| renewal_step(layout, &leaf.pair)).collect();
    if !steps.is_empty() {
        steps.push("Wait 5 seconds, in which the servers load these files.".to_owned());
    }
    steps.extend(lists.iter().map(|list| list_step(layout, list)));

    if steps.len() <= 1 {
        return steps;
    }
    let numbered = steps.iter().zip(1..).map(|(step, number)| format!("{number}. {step}"));
    ["Keep to this order, or requests will fail:".to_owned()]
        .into_iter()
        .chain(numbered)
        .collect()
}

fn renewal_step(layout: &Layout, pair: &CertKeyPaths) -> String {
    let copy = format!("Copy {} and {}", pair.key.display(), pair.cert.display());
    let of_front_ends = [layout.front_end(), layout.apiserver(), layout.kubelet_client(), layout.front_proxy_client()];

    if of_front_ends.iter().any(|known| known.cert == pair.cert) {
        format!("{copy} to all front-ends.")
    } else if pair.cert == layout.admin().cert {
        "Write the administrator's kubeconfig again with `kuorum kubeconfig --merge`.".to_owned()
    } else if pair.cert == layout.operator().cert {
        format!("{copy} to wherever `kuorum ctl` runs.")
    } else {
        format!("{copy} to the server or client that uses them, unless it is to lose its access.")
    }
}

fn list_step(layout: &Layout, list: &ListFile) -> String {
    let destination = match list.audience() {
        Audience::FrontEnds => "all front-ends, beside their ca.crt",
        Audience::Members => "all members and front-ends, beside the store's ca.crt",
    };

    let path = list.audience().list_path(layout);
    format!("Copy {} to {destination}.", path.display())
}
