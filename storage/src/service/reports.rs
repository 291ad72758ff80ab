//! Keeps the last report of each front-end in memory, for the status page and `kuorum ctl top`.

use std::sync::Arc;

use kuorum_proto::v1::FrontEndReport;
use kuorum_proto::{Prefix, REPORT_BYTES_MAX, REPORT_LIFETIME};
use parking_lot::Mutex;
use prost::Message;
use tokio::time::Instant;
use tonic::Status;

use super::prefixes::parse_prefix;
use crate::mvcc::PrefixEnds;
use crate::tenant::PrefixRestriction;

/// The reports of all callers that are not confined, and those of each tenant. The oldest makes room for a new one.
const UNCONFINED_REPORTS_MAX: usize = 256;
const TENANT_REPORTS_MAX: usize = 16;
/// The problems that are kept of a report. An empty one takes two bytes in a message, and far more in memory.
const PROBLEMS_MAX: usize = 256;

/// The reports, the oldest first. Clones share state.
#[derive(Clone, Default)]
pub struct Reports(Arc<Mutex<Vec<Entry>>>);

struct Entry {
    tenant: Option<Prefix>,
    prefix: Prefix,
    report: FrontEndReport,
    received_at: Instant,
    /// The member's revision at that time.
    revision: u64,
}

impl Reports {
    /// # Errors
    /// If the caller may not use the report's prefix, or the report is too large.
    pub(super) fn put(
        &self,
        mut report: FrontEndReport,
        caller: &PrefixRestriction,
        revision: u64,
    ) -> Result<(), Status> {
        let prefix = permitted_prefix(&report.prefix, caller)?;
        if report.encoded_len() > REPORT_BYTES_MAX {
            return Err(Status::out_of_range(format!("a report may have at most {REPORT_BYTES_MAX} bytes")));
        }

        report.problems.truncate(PROBLEMS_MAX);
        report.problems.shrink_to_fit();
        let new = Entry {
            tenant: caller.prefix().cloned(),
            prefix,
            report,
            received_at: Instant::now(),
            revision,
        };

        let mut entries = self.0.lock();
        entries.retain(|old| {
            let is_replaced = old.prefix == new.prefix && old.report.id == new.report.id;
            old.received_at.elapsed() < REPORT_LIFETIME && !is_replaced
        });
        let reports_max = if new.tenant.is_some() {
            TENANT_REPORTS_MAX
        } else {
            UNCONFINED_REPORTS_MAX
        };
        let of_tenant: Vec<usize> = (0..entries.len())
            .filter(|index| entries[*index].tenant == new.tenant)
            .collect();
        if of_tenant.len() >= reports_max {
            entries.remove(of_tenant[0]);
        }
        entries.push(new);
        Ok(())
    }

    /// Leaves out the reports from before a drop or a restore, which may name the clients of another tenant.
    ///
    /// # Errors
    /// If the caller may not use the prefix.
    pub(super) fn list(
        &self,
        prefix: &str,
        caller: &PrefixRestriction,
        ends: &PrefixEnds,
    ) -> Result<Vec<FrontEndReport>, Status> {
        let prefix = permitted_prefix(prefix, caller)?;
        let ended = ends.revision(prefix.as_bytes());
        let entries = self.0.lock();
        let current = entries.iter().filter(|entry| {
            entry.prefix == prefix && entry.revision >= ended && entry.received_at.elapsed() < REPORT_LIFETIME
        });
        Ok(current.map(Entry::to_wire).collect())
    }
}

impl Entry {
    fn to_wire(&self) -> FrontEndReport {
        FrontEndReport {
            age_ms: self.received_at.elapsed().as_millis() as u64,
            ..self.report.clone()
        }
    }
}

fn permitted_prefix(text: &str, caller: &PrefixRestriction) -> Result<Prefix, Status> {
    let prefix = parse_prefix(text)?;
    caller.check_key(prefix.as_bytes())?;
    Ok(prefix)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tonic::{Code, Request};

    use super::*;
    use crate::tls::{Identity, Role};

    fn report(prefix: &str, id: impl ToString) -> FrontEndReport {
        FrontEndReport {
            prefix: prefix.to_owned(),
            id: id.to_string(),
            ..FrontEndReport::default()
        }
    }

    fn confined(prefix: &str) -> PrefixRestriction {
        let mut request = Request::new(());
        request.extensions_mut().insert(Identity {
            name: "tenant".to_owned(),
            role: Some(Role::Confined),
            prefix: prefix.parse().ok(),
        });
        PrefixRestriction::of(&request)
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_report_of_a_front_end_ages_and_expires() {
        let reports = Reports::default();
        let anyone = PrefixRestriction::default();
        let ages = || -> Vec<_> {
            reports
                .list("/a", &anyone, &PrefixEnds::default())
                .unwrap()
                .iter()
                .map(|report| report.age_ms)
                .collect()
        };
        for (prefix, id) in [("/a", 1), ("/a", 2), ("/a/nested", 1)] {
            reports.put(report(prefix, id), &anyone, 1).unwrap();
        }

        tokio::time::advance(Duration::from_secs(7)).await;
        reports.put(report("/a", 1), &anyone, 1).unwrap();
        assert_eq!(ages(), [7000, 0]);

        tokio::time::advance(REPORT_LIFETIME).await;
        assert_eq!(ages(), [0; 0]);
    }

    #[tokio::test]
    async fn a_report_takes_about_as_much_memory_as_its_message() {
        let reports = Reports::default();
        let tenant = confined("/a");
        let empty_accounts = bytes::Bytes::from([0x12, 0].repeat(100_000));
        let inflating = FrontEndReport {
            problems: vec![String::new(); 100_000],
            last_minute: empty_accounts.clone(),
            ..report("/a", 1)
        };
        reports.put(inflating, &tenant, 1).unwrap();
        assert_eq!(reports.0.lock()[0].report.problems.capacity(), PROBLEMS_MAX);

        let listed = reports.list("/a", &tenant, &PrefixEnds::default()).unwrap();
        assert_eq!(listed[0].last_minute.as_ptr(), empty_accounts.as_ptr(), "the accounts are not even copied");
    }

    #[tokio::test]
    async fn a_tenant_can_neither_read_forge_nor_displace_the_reports_of_another() {
        let reports = Reports::default();
        let victim = confined("/a");
        let other = confined("/b");
        reports.put(report("/a", 1), &victim, 1).unwrap();

        assert_eq!(reports.list("/a", &other, &PrefixEnds::default()).unwrap_err().code(), Code::PermissionDenied);
        assert_eq!(reports.put(report("/a", 1), &other, 1).unwrap_err().code(), Code::PermissionDenied);
        let large = report("/b", "x".repeat(REPORT_BYTES_MAX));
        assert_eq!(reports.put(large, &other, 1).unwrap_err().code(), Code::OutOfRange);

        for id in 0..1000 {
            reports.put(report(&format!("/b/{id}"), id), &other, 1).unwrap();
        }
        assert_eq!(reports.0.lock().len(), 1 + TENANT_REPORTS_MAX);
        assert_eq!(reports.list("/a", &victim, &PrefixEnds::default()).unwrap().len(), 1);
    }
}
