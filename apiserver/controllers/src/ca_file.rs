//! The CA bundle that controllers copy into ConfigMaps and Secrets, which follows its file.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::App;
use kuorum_certificates::Roots;
use kuorum_platform::reloading::{Contents, ReloadError, Reloading, SharedValues, WatchedFiles};

use crate::runtime::Queue;

/// The last content that had a certificate. Any other would cut every pod off.
type Bundle = Option<Arc<str>>;

/// The PEM file of the CA that signed the serving certificates.
pub struct CaFile {
    path: PathBuf,
    bundle: Reloading<Bundle>,
}

impl CaFile {
    /// Returns `None` if no CA is configured.
    pub fn load(app: &App) -> Result<Option<Self>, ApiError> {
        static LOADED: SharedValues<PathBuf, Bundle> = SharedValues::empty();

        let Some(path) = app.config.root_ca_file.as_ref().or(app.config.client_ca_file.as_ref()) else {
            return Ok(None);
        };

        let bundle =
            LOADED.get_or_load(path.clone(), || Reloading::load(WatchedFiles::new("root CA", [path]), load_bundle));
        Ok(Some(Self {
            path: path.clone(),
            bundle: bundle.map_err(ApiError::internal)?,
        }))
    }

    /// Returns the bundle, and fails until the file has had one.
    pub fn content(&self) -> io::Result<Arc<str>> {
        let bundle = Bundle::clone(&self.bundle.current());
        bundle.ok_or_else(|| io::Error::other(format!("{} is not loaded", self.path.display())))
    }

    /// Resyncs `queue` whenever the bundle changes.
    pub async fn follow(&self, queue: &Queue) {
        let mut known = self.bundle.current();
        loop {
            self.bundle.wait_for(|bundle| *bundle != *known).await;
            known = self.bundle.current();
            queue.request_resync();
        }
    }
}

/// An invalid file does not prevent the start.
fn load_bundle(contents: &Contents, current: Option<&Bundle>) -> Result<Bundle, ReloadError> {
    match parse(contents) {
        Err(error) if current.is_none() => {
            tracing::error!(%error, "root CA failed to load; not publishing it");
            Ok(None)
        }
        result => result.map(Some),
    }
}

fn parse(contents: &Contents) -> Result<Arc<str>, ReloadError> {
    let text = std::str::from_utf8(contents.single()?).map_err(ReloadError::invalid)?;
    Roots::from_pem_lossy(text.as_bytes()).map_err(ReloadError::invalid)?;
    Ok(text.into())
}
