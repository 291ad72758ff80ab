//! Credentials that a program gives: `exec` of a kubeconfig's user, as client.authentication.k8s.io describes it.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use kuorum_certificates::Identity;
use kuorum_schema::configuration;
use kuorum_schema::time::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::sync::Mutex;

const GROUP: &str = "client.authentication.k8s.io/";
/// Where the program finds what it is asked for.
const REQUEST: &str = "KUBERNETES_EXEC_INFO";

/// A program and how to call it.
#[derive(Clone)]
pub struct Exec {
    api_version: String,
    /// A name to look for, or a path.
    command: PathBuf,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    /// What the program may know of the server.
    cluster: Option<Value>,
}

impl std::fmt::Debug for Exec {
    /// Without arguments and environment, which may hold secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Exec").field(&self.command).finish()
    }
}

/// `exec` as the file has it.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct File {
    api_version: String,
    command: PathBuf,
    args: Vec<String>,
    env: Vec<Variable>,
    interactive_mode: String,
    provide_cluster_info: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Variable {
    name: String,
    value: String,
}

impl Exec {
    /// From the kubeconfig's part, which lies in `directory`. `cluster`: what the program is told of the server, if it
    /// is to be told.
    pub fn read(exec: &Value, directory: &std::path::Path, cluster: impl FnOnce() -> Value) -> Result<Self, String> {
        let (file, _) = configuration::File::from(exec.clone()).decode::<File>().map_err(|e| format!("exec: {e}"))?;
        let version = file.api_version.strip_prefix(GROUP).filter(|version| matches!(*version, "v1" | "v1beta1"));
        let Some(version) = version else {
            return Err(format!("exec plugin: invalid apiVersion {:?}", file.api_version));
        };
        if file.command.as_os_str().is_empty() {
            return Err("exec plugin: command must be specified".to_owned());
        }
        match file.interactive_mode.as_str() {
            "Never" | "IfAvailable" => {}
            "" if version == "v1beta1" => {}
            "" => return Err("exec plugin: interactiveMode must be specified".to_owned()),
            "Always" => return Err("exec plugin cannot support interactive mode: there is no terminal".to_owned()),
            other => return Err(format!("exec plugin: invalid interactiveMode {other:?}")),
        }
        // A bare name is looked for, everything else is a path.
        let is_path = file.command.components().count() > 1;
        Ok(Exec {
            command: if is_path { directory.join(&file.command) } else { file.command },
            arguments: file.args,
            environment: file.env.into_iter().map(|variable| (variable.name, variable.value)).collect(),
            cluster: file.provide_cluster_info.then(cluster),
            api_version: file.api_version,
        })
    }

    async fn run(&self) -> Result<Credentials, String> {
        let mut request =
            json!({"apiVersion": self.api_version, "kind": "ExecCredential", "spec": {"interactive": false}});
        if let Some(cluster) = &self.cluster {
            request["spec"]["cluster"] = cluster.clone();
        }
        let mut command = Command::new(&self.command);
        command.args(&self.arguments).envs(self.environment.iter().cloned()).env(REQUEST, request.to_string());
        // What the program complains of is for whoever reads this server's log.
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::inherit()).kill_on_drop(true);
        let name = self.command.display();
        let output = command.output().await.map_err(|error| format!("exec: executable {name} cannot run: {error}"))?;
        if !output.status.success() {
            return Err(format!("exec: executable {name} failed with {}", output.status));
        }
        self.parse(&output.stdout)
    }

    /// Reads an ExecCredential.
    fn parse(&self, answer: &[u8]) -> Result<Credentials, String> {
        let answer = configuration::File::parse(answer).map_err(|error| format!("exec: decoding stdout: {error}"))?;
        let (version, kind) = answer.version_and_kind();
        if (version, kind) != (self.api_version.as_str(), "ExecCredential") {
            let wanted = &self.api_version;
            return Err(format!(
                "exec plugin is configured to use API version {wanted}, plugin returned {kind} of {version}"
            ));
        }
        let status = &answer.value["status"];
        let text = |key: &str| status[key].as_str().filter(|text| !text.is_empty());
        let identity = match (text("clientCertificateData"), text("clientKeyData")) {
            (None, None) if text("token").is_none() => {
                return Err("exec plugin didn't return a token or cert/key pair".to_owned());
            }
            (None, None) => None,
            (Some(chain), Some(key)) => {
                let identity = kuorum_certificates::identity(chain.as_bytes(), key.as_bytes());
                Some(identity.map_err(|error| format!("failed parsing client key/certificate: {error}"))?)
            }
            _ => return Err("exec plugin returned only certificate or key, not both".to_owned()),
        };
        let expires = match text("expirationTimestamp") {
            Some(at) => Some(Timestamp::parse(at).map_err(|e| format!("exec: expirationTimestamp: {e}"))?.seconds),
            None => None,
        };
        Ok(Credentials { token: text("token").map(str::to_owned), identity, expires })
    }
}

/// What a program gave.
pub struct Credentials {
    pub token: Option<String>,
    pub identity: Option<Identity>,
    /// Seconds since 1970.
    expires: Option<i64>,
}

/// A program with what it gave last, which is good until it ends or is refused.
pub struct Plugin {
    exec: Exec,
    /// Held while the program runs: it is called once for all who wait.
    current: Mutex<Option<Arc<Credentials>>>,
}

impl Plugin {
    pub fn new(exec: Exec) -> Self {
        Plugin { exec, current: Mutex::new(None) }
    }

    pub async fn credentials(&self) -> Result<Arc<Credentials>, String> {
        let mut current = self.current.lock().await;
        if let Some(good) = current.as_ref().filter(|c| c.expires.is_none_or(|at| unix_now() <= at)) {
            return Ok(good.clone());
        }
        let new = Arc::new(self.exec.run().await?);
        *current = Some(new.clone());
        Ok(new)
    }

    /// The server did not take these: the program is asked again at the next call.
    pub async fn refused(&self, credentials: &Arc<Credentials>) {
        let mut current = self.current.lock().await;
        if current.as_ref().is_some_and(|current| Arc::ptr_eq(current, credentials)) {
            *current = None;
        }
    }
}

fn unix_now() -> i64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs() as i64)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn exec(script: &str, more: Value) -> Result<Exec, String> {
        let mut file = json!({
            "apiVersion": "client.authentication.k8s.io/v1", "command": "sh", "args": ["-c", script], "env": null,
            "interactiveMode": "Never",
        });
        for (key, value) in more.as_object().unwrap() {
            file[key] = value.clone();
        }
        Exec::read(&file, Path::new("/dir"), || json!({"server": "https://s"}))
    }

    #[tokio::test]
    async fn programs_are_asked_until_their_credentials_are_good() {
        let dir = tempfile::tempdir().unwrap();
        let count = dir.path().join("count");
        // The token says how often the program ran, and with what.
        let script = r#"echo x >> "$COUNT"; n=$(wc -l < "$COUNT"); server=$(echo "$KUBERNETES_EXEC_INFO" | grep -o 'https://s')
            echo '{"apiVersion":"client.authentication.k8s.io/v1","kind":"ExecCredential","status":{"token":"'$n$server'"'"$MORE"'}}'"#;
        let env = |more: &str| json!({"env": [{"name": "COUNT", "value": count}, {"name": "MORE", "value": more}], "provideClusterInfo": true});
        let plugin = Plugin::new(exec(script, env("")).unwrap());
        let first = plugin.credentials().await.unwrap();
        assert_eq!(first.token.as_deref(), Some("1https://s"));
        assert!(Arc::ptr_eq(&first, &plugin.credentials().await.unwrap()));
        plugin.refused(&first).await;
        assert_eq!(plugin.credentials().await.unwrap().token.as_deref(), Some("2https://s"));
        plugin.refused(&first).await;
        assert_eq!(plugin.credentials().await.unwrap().token.as_deref(), Some("2https://s"), "refused before");
        let expired = Plugin::new(exec(script, env(r#","expirationTimestamp":"2020-01-01T00:00:00Z""#)).unwrap());
        expired.credentials().await.unwrap();
        assert_eq!(expired.credentials().await.unwrap().token.as_deref(), Some("4https://s"));
    }

    #[tokio::test]
    async fn what_is_wrong_is_said() {
        for (more, why) in [
            (json!({"apiVersion": "client.authentication.k8s.io/v1alpha1"}), "invalid apiVersion"),
            (json!({"command": ""}), "command must be specified"),
            (json!({"interactiveMode": ""}), "interactiveMode must be specified"),
            (json!({"interactiveMode": "Always"}), "there is no terminal"),
            (json!({"args": "x"}), "exec: args: invalid type"),
        ] {
            let said = exec("", more).unwrap_err();
            assert!(said.contains(why), "{said}");
        }
        assert_eq!(exec("", json!({"command": "./bin/x"})).unwrap().command, Path::new("/dir/./bin/x"));
        let answer = |status: &str| {
            format!(
                r#"echo '{{"apiVersion":"client.authentication.k8s.io/v1","kind":"ExecCredential","status":{status}}}'"#
            )
        };
        for (script, why) in [
            ("exit 3".to_owned(), "failed with exit status: 3"),
            ("echo nonsense".to_owned(), "plugin returned"),
            (answer("{}"), "didn't return a token or cert/key pair"),
            (answer(r#"{"clientKeyData":"x"}"#), "only certificate or key"),
            (answer(r#"{"token":"x","expirationTimestamp":"soon"}"#), "expirationTimestamp"),
        ] {
            let said = exec(&script, json!({})).unwrap().run().await.err().unwrap();
            assert!(said.contains(why), "{script}: {said}");
        }
        let missing = exec("", json!({"command": "/no/such/program"})).unwrap().run().await.err().unwrap();
        assert!(missing.contains("/no/such/program cannot run"), "{missing}");
    }
}
