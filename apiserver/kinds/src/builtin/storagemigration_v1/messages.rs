//! The messages of a migration's conditions that `kuorum ctl reencrypt` reads, since the status has no other fields.

const RUNNING: [&str; 2] = ["The migration is running, ", " objects not yet migrated"];
const TRANSIENT: &str = "; transient error: ";
const SUCCEEDED: [&str; 2] = ["Migration of ", " objects completed with the encryption provider "];

/// The message of the `Running` condition.
#[derive(Debug, PartialEq, Eq)]
pub struct Running<'a> {
    pub remaining: usize,
    pub total: usize,
    /// Why the migration is being retried.
    pub error: Option<&'a str>,
}

impl<'a> Running<'a> {
    pub fn message(&self) -> String {
        let error = self.error.map(|error| format!("{TRANSIENT}{error}")).unwrap_or_default();
        format!("{}{}/{}{}{error}", RUNNING[0], self.remaining, self.total, RUNNING[1])
    }

    pub fn parse(message: &'a str) -> Option<Self> {
        let (counts, rest) = message.strip_prefix(RUNNING[0])?.split_once(RUNNING[1])?;
        let (remaining, total) = counts.split_once('/')?;
        let error = rest.strip_prefix(TRANSIENT);
        Some(Running {
            remaining: remaining.parse().ok()?,
            total: total.parse().ok()?,
            error,
        })
    }
}

/// The message of the `Succeeded` condition.
#[derive(Debug, PartialEq, Eq)]
pub struct Succeeded<'a> {
    pub total: usize,
    /// The provider and key with which the objects were written, such as `aesgcm:v1:key2`.
    pub provider: &'a str,
}

impl<'a> Succeeded<'a> {
    pub fn message(&self) -> String {
        format!("{}{}{}{}", SUCCEEDED[0], self.total, SUCCEEDED[1], self.provider)
    }

    pub fn parse(message: &'a str) -> Option<Self> {
        let (total, provider) = message.strip_prefix(SUCCEEDED[0])?.split_once(SUCCEEDED[1])?;
        Some(Succeeded { total: total.parse().ok()?, provider })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_messages_are_parsed() {
        for error in [None, Some("a/b: 1/2 objects not yet migrated")] {
            let running = Running { remaining: 3, total: 40, error };
            assert_eq!(Running::parse(&running.message()).as_ref(), Some(&running));
        }
        let succeeded = Succeeded { total: 40, provider: "kms:v2:my vault" };
        assert_eq!(Succeeded::parse(&succeeded.message()).as_ref(), Some(&succeeded));
        assert_eq!((Running::parse("The migration is running"), Succeeded::parse("Migration completed")), (None, None));
    }
}
