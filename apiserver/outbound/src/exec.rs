//! Exec credential plugins: the `exec` section of a kubeconfig user, as defined by client.authentication.k8s.io.
//! Upstream: `k8s.io/client-go/plugin/pkg/client/auth/exec`.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use anyhow::{Context, bail};
use kuorum_certificates::Identity;
use kuorum_platform::clock::unix_now;
use kuorum_schema::configuration::{self, StrictError};
use kuorum_schema::time::Timestamp;
use kuorum_schema::{Value, json};
use serde::Deserialize;
use tokio::process::Command;
use tokio::sync::Mutex;

const GROUP: &str = "client.authentication.k8s.io/";
/// The environment variable that passes the ExecCredential request to the plugin.
const EXEC_INFO_ENV: &str = "KUBERNETES_EXEC_INFO";

/// The command line and settings of an exec plugin. Upstream: `ExecConfig`.
#[derive(Clone)]
pub struct ExecConfig {
    api_version: String,
    /// A name to look up in `PATH`, or a path.
    command: PathBuf,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    /// The cluster information for the plugin, if `provideClusterInfo` is set.
    cluster: Option<Value>,
}

impl std::fmt::Debug for ExecConfig {
    /// Omits the arguments and environment, which may contain secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Exec").field(&self.command).finish()
    }
}

/// The `exec` section as written in the kubeconfig.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RawExecConfig {
    api_version: String,
    command: PathBuf,
    args: Vec<String>,
    env: Vec<EnvVar>,
    interactive_mode: String,
    provide_cluster_info: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct EnvVar {
    name: String,
    value: String,
}

impl ExecConfig {
    /// Parses the `exec` section of a kubeconfig in `directory`. `cluster` is only called if `provideClusterInfo` is
    /// set.
    pub fn from_kubeconfig(
        exec: &Value,
        directory: &std::path::Path,
        cluster: impl FnOnce() -> Value,
    ) -> anyhow::Result<Self> {
        let (file, unknown) = configuration::File::from(exec.clone())
            .decode::<RawExecConfig>()
            .context("exec")?;
        let version = file
            .api_version
            .strip_prefix(GROUP)
            .filter(|version| matches!(*version, "v1" | "v1beta1"));
        let Some(version) = version else {
            bail!("exec plugin: invalid apiVersion {:?}", file.api_version);
        };
        if file.command.as_os_str().is_empty() {
            bail!("exec plugin: command must be specified");
        }

        match file.interactive_mode.as_str() {
            "Never" | "IfAvailable" => {}
            "" if version == "v1beta1" => {}
            "" => bail!("exec plugin: interactiveMode must be specified"),
            "Always" => bail!("exec plugin cannot support interactive mode: there is no terminal"),
            other => bail!("exec plugin: invalid interactiveMode {other:?}"),
        }

        if !unknown.is_empty() {
            tracing::warn!(fields = StrictError::join(&unknown), "fields of a kubeconfig's exec section are ignored");
        }
        if file.env.iter().any(|variable| variable.name.is_empty()) {
            bail!("exec plugin: a variable in env has no name");
        }

        // A bare name is looked up in `PATH`. Anything else is a path relative to the kubeconfig.
        let is_path = file.command.components().count() > 1;
        Ok(ExecConfig {
            command: if is_path { directory.join(&file.command) } else { file.command },
            arguments: file.args,
            environment: file.env.into_iter().map(|variable| (variable.name, variable.value)).collect(),
            cluster: file.provide_cluster_info.then(cluster),
            api_version: file.api_version,
        })
    }

    async fn run(&self) -> anyhow::Result<Credentials> {
        let mut request =
            json!({"apiVersion": self.api_version, "kind": "ExecCredential", "spec": {"interactive": false}});
        if let Some(cluster) = &self.cluster {
            request["spec"]["cluster"] = cluster.clone();
        }

        let mut command = Command::new(&self.command);
        command
            .args(&self.arguments)
            .envs(self.environment.iter().cloned())
            .env(EXEC_INFO_ENV, request.to_string());

        // The plugin's stderr goes to this server's log.
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .kill_on_drop(true);

        let name = self.command.display();
        let output = command
            .output()
            .await
            .with_context(|| format!("exec: executable {name} cannot run"))?;
        if !output.status.success() {
            bail!("exec: executable {name} failed with {}", output.status);
        }
        self.parse(&output.stdout)
    }

    /// Parses the plugin's ExecCredential output.
    fn parse(&self, output: &[u8]) -> anyhow::Result<Credentials> {
        let output = configuration::File::parse(output).context("exec: decoding stdout")?;
        let (version, kind) = output.version_and_kind();
        if (version, kind) != (self.api_version.as_str(), "ExecCredential") {
            let configured = &self.api_version;
            bail!("exec plugin is configured to use API version {configured}, plugin returned {kind} of {version}");
        }

        let status = &output.value["status"];
        let text = |key: &str| status[key].as_str().filter(|text| !text.is_empty());
        let identity = match (text("clientCertificateData"), text("clientKeyData")) {
            (None, None) if text("token").is_none() => {
                bail!("exec plugin didn't return a token or cert/key pair");
            }
            (None, None) => None,
            (Some(chain), Some(key)) => {
                let identity = kuorum_certificates::identity(chain.as_bytes(), key.as_bytes());
                Some(identity.context("failed parsing client key/certificate")?)
            }
            _ => bail!("exec plugin returned only certificate or key, not both"),
        };

        let expires = match text("expirationTimestamp") {
            Some(timestamp) => Some(Timestamp::parse(timestamp).context("exec: expirationTimestamp")?.seconds),
            None => None,
        };
        Ok(Credentials { token: text("token").map(str::to_owned), identity, expires })
    }
}

/// The credentials that a plugin returned.
pub struct Credentials {
    pub token: Option<String>,
    pub identity: Option<Identity>,
    /// The expiry time in Unix seconds.
    expires: Option<i64>,
}

/// An exec plugin with its cached credentials, which are used until they expire or are rejected.
pub struct Plugin {
    exec: ExecConfig,
    /// Locked while the plugin runs, so that concurrent callers share one invocation.
    current: Mutex<Option<Arc<Credentials>>>,
}

impl Plugin {
    pub fn new(exec: ExecConfig) -> Self {
        Plugin { exec, current: Mutex::new(None) }
    }

    pub async fn credentials(&self) -> anyhow::Result<Arc<Credentials>> {
        let mut current = self.current.lock().await;
        if let Some(valid) = current
            .as_ref()
            .filter(|c| c.expires.is_none_or(|expires_at| unix_now() <= expires_at))
        {
            return Ok(valid.clone());
        }

        let new = Arc::new(self.exec.run().await?);
        *current = Some(new.clone());
        Ok(new)
    }

    /// Drops credentials that the server rejected, so that the next call runs the plugin again.
    pub async fn invalidate(&self, credentials: &Arc<Credentials>) {
        let mut current = self.current.lock().await;
        if current.as_ref().is_some_and(|current| Arc::ptr_eq(current, credentials)) {
            *current = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use kuorum_apiserver_testing::settings::{assert_fields_have_effects, shape};
    use kuorum_schema::messages::with_causes;

    use super::*;

    fn exec(script: &str, extra: Value) -> anyhow::Result<ExecConfig> {
        let mut file = json!({
            "apiVersion": "client.authentication.k8s.io/v1", "command": "sh", "args": ["-c", script], "env": null,
            "interactiveMode": "Never",
        });
        for (key, value) in extra.as_object().unwrap() {
            file[key] = value.clone();
        }
        ExecConfig::from_kubeconfig(&file, Path::new("/dir"), || json!({"server": "https://s"}))
    }

    #[tokio::test]
    async fn credentials_are_cached_until_expired_or_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let count = dir.path().join("count");

        // The token contains the number of invocations and the server that was passed in.
        let script = r#"echo x >> "$COUNT"; n=$(wc -l < "$COUNT"); server=$(echo "$KUBERNETES_EXEC_INFO" | grep -o 'https://s')
            echo '{"apiVersion":"client.authentication.k8s.io/v1","kind":"ExecCredential","status":{"token":"'$n$server'"'"$MORE"'}}'"#;
        let env = |extra: &str| json!({"env": [{"name": "COUNT", "value": count.to_str()}, {"name": "MORE", "value": extra}], "provideClusterInfo": true});
        let plugin = Plugin::new(exec(script, env("")).unwrap());
        let first = plugin.credentials().await.unwrap();
        assert_eq!(first.token.as_deref(), Some("1https://s"));
        assert!(Arc::ptr_eq(&first, &plugin.credentials().await.unwrap()));

        plugin.invalidate(&first).await;
        assert_eq!(plugin.credentials().await.unwrap().token.as_deref(), Some("2https://s"));
        plugin.invalidate(&first).await;
        assert_eq!(plugin.credentials().await.unwrap().token.as_deref(), Some("2https://s"), "already invalidated");
        let expired = Plugin::new(exec(script, env(r#","expirationTimestamp":"2020-01-01T00:00:00Z""#)).unwrap());
        expired.credentials().await.unwrap();
        assert_eq!(expired.credentials().await.unwrap().token.as_deref(), Some("4https://s"));
    }

    #[tokio::test]
    async fn invalid_config_and_output_are_reported() {
        for (extra, expected) in [
            (json!({"apiVersion": "client.authentication.k8s.io/v1alpha1"}), "invalid apiVersion"),
            (json!({"command": ""}), "command must be specified"),
            (json!({"interactiveMode": ""}), "interactiveMode must be specified"),
            (json!({"interactiveMode": "Always"}), "there is no terminal"),
            (json!({"args": "x"}), "exec: args: invalid type"),
        ] {
            let message = with_causes(&exec("", extra).unwrap_err());
            assert!(message.contains(expected), "{message}");
        }
        assert_eq!(exec("", json!({"command": "./bin/x"})).unwrap().command, Path::new("/dir/./bin/x"));

        let print_status = |status: &str| {
            format!(
                r#"echo '{{"apiVersion":"client.authentication.k8s.io/v1","kind":"ExecCredential","status":{status}}}'"#
            )
        };

        for (script, expected) in [
            ("exit 3".to_owned(), "failed with exit status: 3"),
            ("echo nonsense".to_owned(), "plugin returned"),
            (print_status("{}"), "didn't return a token or cert/key pair"),
            (print_status(r#"{"clientKeyData":"x"}"#), "only certificate or key"),
            (print_status(r#"{"token":"x","expirationTimestamp":"soon"}"#), "expirationTimestamp"),
        ] {
            let message = with_causes(&exec(&script, json!({})).unwrap().run().await.err().unwrap());
            assert!(message.contains(expected), "{script}: {message}");
        }

        let missing = exec("", json!({"command": "/no/such/program"}))
            .unwrap()
            .run()
            .await
            .err()
            .unwrap();
        assert!(missing.to_string().contains("/no/such/program cannot run"), "{missing}");
    }

    #[test]
    fn every_field_has_an_effect() {
        let example = "{apiVersion: client.authentication.k8s.io/v1, command: a, args: [b], env: [{name: c, value: d}],
            interactiveMode: Never, provideClusterInfo: true}";
        assert_fields_have_effects(&shape::<RawExecConfig>(), &[example], |exec| {
            let config = ExecConfig::from_kubeconfig(exec, Path::new(""), || json!({})).ok()?;
            Some(format!(
                "{:?}",
                (config.api_version, config.command, config.arguments, config.environment, config.cluster)
            ))
        });
    }
}
