//! `kuorum pki list`: prints when the certificates of a directory and of kubeconfigs expire, and who else has one.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::ValueEnum;
use kuorum_certificates::pem;
use kuorum_ctl::cli::table::Table;

use super::ca::now;
use super::directory::{certificates_in, read, read_bundle};
use super::embedded::Kubeconfig;
use super::inspect::{inspect, is_ca};
use super::layout::Layout;
use super::revoked::Revoked;
use super::signer::Signer;
use super::users::{self, State, UserCertificate};

pub fn list(layout: &Layout, kubeconfigs: &[PathBuf]) -> Result<()> {
    let revoked = Revoked::read(layout)?;
    let mut table = Table::new(["CERTIFICATE", "SUBJECT", "EXPIRES", "DAYS LEFT", "AUTHORITY"]);
    for path in [certificates_in(layout.dir())?, certificates_in(&layout.store_dir())?].concat() {
        let name = path.strip_prefix(layout.dir()).unwrap_or(&path).display().to_string();
        let text = read(&path)?;
        table.row(row(&name, &text, revoked.has_file(layout, &path, &text))?);
        // During a replacement, a CA's file has two certificates.
        if is_ca(&text) {
            for der in pem::certificates(text.as_bytes()).into_iter().skip(1) {
                table.row(row(&name, &pem::encode_certificates(&[der]), false)?);
            }
        }
    }

    let cas = read_bundle(&layout.ca().cert)?;
    for path in kubeconfigs {
        for user in Kubeconfig::open(path, &cas)?.users_of(&cas) {
            let pem = &user.credentials.cert_pem;
            table.row(row(&path.display().to_string(), pem, revoked.has_api_certificate(pem))?);
        }
    }

    print!("{table}");
    print_users(layout)?;

    for signer in Signer::value_variants()
        .iter()
        .filter(|signer| signer.paths(layout).next().exists())
    {
        println!("The replacement of {signer} is unfinished: see `kuorum pki replace`.");
    }
    Ok(())
}

fn print_users(layout: &Layout) -> Result<()> {
    let certificates = users::certificates(layout)?;
    if certificates.is_empty() {
        return Ok(());
    }

    let mut table = Table::new(["USER", "GROUPS", "EXPIRES", "DAYS LEFT", "SERIAL"]);
    for UserCertificate { record, state } in certificates {
        let days = match state {
            State::Valid => (record.not_after - now()).whole_days().to_string(),
            State::NotYetValid => "not yet valid".to_owned(),
            State::Revoked => "revoked".to_owned(),
            State::Expired => "expired".to_owned(),
            State::CaRetired => "CA retired".to_owned(),
        };
        let expires = record.not_after.date().to_string();
        table.row([record.user, record.groups.join(", "), expires, days, record.serial.to_string()]);
    }

    print!("\n{table}");
    Ok(())
}

fn row(name: &str, pem: &str, is_revoked: bool) -> Result<[String; 5]> {
    let info = inspect(pem).with_context(|| format!("read {name}"))?;
    let subject = match &info.leaf.organization {
        Some(organization) => format!("O={organization}, CN={}", info.leaf.common_name),
        None => format!("CN={}", info.leaf.common_name),
    };

    let days = if is_revoked {
        "revoked".to_owned()
    } else if info.is_not_yet_valid() {
        "not yet valid".to_owned()
    } else {
        info.time_left().whole_days().to_string()
    };
    Ok([name.to_owned(), subject, info.not_after.date().to_string(), days, info.issuer])
}
