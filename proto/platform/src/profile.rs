//! The requests for profiles below `/debug/pprof/`, which front-ends and members read alike. Upstream: Go's
//! `net/http/pprof`. The program that runs the servers takes the profiles.

use std::io;
use std::pin::Pin;
use std::time::Duration;

use http::StatusCode;

/// Go's default.
const CPU_DEFAULT: Duration = Duration::from_secs(30);
const CPU_MAX: Duration = Duration::from_secs(600);

/// The response for `/debug/pprof/` itself.
pub const INDEX: &str = "allocs\nheap\nprofile?seconds=30\n";
pub const CONTENT_TYPE: &str = "application/octet-stream";

/// Takes a profile, and returns it in pprof's format.
pub type Profiler = fn(Profile) -> Pin<Box<dyn Future<Output = Result<Vec<u8>, ProfileError>> + Send>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    Cpu(Duration),
    /// The memory in use. As in Go, `allocs` has the same samples as `heap`.
    Heap,
}

#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    #[error("Unknown profile")]
    Unknown,
    #[error("{0}")]
    BadRequest(String),
    #[error("Could not enable CPU profiling: cpu profiling already in use")]
    InUse,
    #[error("Could not take the profile: {0}")]
    Failed(#[from] io::Error),
}

impl ProfileError {
    pub fn http_status(&self) -> StatusCode {
        match self {
            ProfileError::Unknown => StatusCode::NOT_FOUND,
            ProfileError::BadRequest(_) => StatusCode::BAD_REQUEST,
            ProfileError::InUse | ProfileError::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

impl Profile {
    /// Reads the last segment of the path, and the query parameter `seconds`.
    pub fn parse(name: &str, seconds: Option<&str>) -> Result<Self, ProfileError> {
        match (name, seconds) {
            ("profile", None) => Ok(Profile::Cpu(CPU_DEFAULT)),
            ("profile", Some(seconds)) => parse_duration(seconds).map(Profile::Cpu),
            ("heap" | "allocs", None) => Ok(Profile::Heap),
            ("heap" | "allocs", Some(_)) => Err(ProfileError::BadRequest(
                "seconds is not supported for the heap: take two profiles, and compare them with -diff_base".to_owned(),
            )),
            _ => Err(ProfileError::Unknown),
        }
    }
}

fn parse_duration(seconds: &str) -> Result<Duration, ProfileError> {
    match seconds.parse().map(Duration::from_secs) {
        Ok(Duration::ZERO) => Ok(CPU_DEFAULT),
        Ok(duration) if duration <= CPU_MAX => Ok(duration),
        _ => Err(ProfileError::BadRequest(format!("seconds must be a number up to {}", CPU_MAX.as_secs()))),
    }
}

/// Makes sure that temporary files can be created, which a heap profile needs, also on a read-only root file system.
pub fn ensure_temporary_directory() -> io::Result<()> {
    let Err(error) = tempfile::NamedTempFile::new() else {
        return Ok(());
    };

    match crate::MEMORY_DIRECTORY {
        Some(directory) if tempfile::NamedTempFile::new_in(directory).is_ok() => {
            let _set_already = tempfile::env::override_temp_dir(directory.as_ref());
            Ok(())
        }
        _ => Err(io::Error::new(error.kind(), format!("set TMPDIR to a writable directory: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_names_a_profile_or_gets_the_status_of_its_error() {
        let parse = |name, seconds| Profile::parse(name, seconds).map_err(|error| error.http_status().as_u16());
        assert_eq!(parse("profile", Some("3")), Ok(Profile::Cpu(Duration::from_secs(3))));
        assert_eq!(parse("profile", None), Ok(Profile::Cpu(CPU_DEFAULT)));
        assert_eq!(parse("heap", None), Ok(Profile::Heap));
        assert_eq!(parse("allocs", None), Ok(Profile::Heap));
        for seconds in ["601", "-1", "1.5", "18446744073709551616"] {
            assert_eq!(parse("profile", Some(seconds)), Err(400));
        }
        assert_eq!(parse("heap", Some("5")), Err(400));
        assert_eq!(parse("goroutine", None), Err(404));
    }
}
