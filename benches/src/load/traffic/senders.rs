//! Who sends the requests of `traffic`: the kubeconfig's user, or with `--production` nodes and a ServiceAccount.

use anyhow::{Context as _, Result};
use http::Method;

use crate::load::args::Args;
use crate::load::client::Client;
use crate::load::client_ca::ClientCa;
use crate::load::kubeconfig::Target;
use crate::load::row::Row;

pub struct Senders {
    row: Row,
    /// The server, with the credentials of controllers and tools.
    controller: Target,
    /// Issues the certificates of nodes.
    ca: Option<ClientCa>,
}

impl Senders {
    pub async fn new(args: &Args, row: Row, target: &Target, administrator: &mut Client) -> Result<Self> {
        let (true, Some(cert), Some(key)) = (args.production, &args.ca_cert, &args.ca_key) else {
            return Ok(Senders { row, controller: target.clone(), ca: None });
        };

        let path = format!("/api/v1/namespaces/{}/serviceaccounts/controller/token", args.namespace);
        let response = administrator
            .expect(Method::POST, &path, r#"{"spec":{}}"#.into(), &[201])
            .await?;
        let token = response["status"]["token"].as_str().context("a TokenRequest without a token")?;
        Ok(Senders {
            row,
            controller: target.with_token(token)?,
            ca: Some(ClientCa::read(cert, key)?),
        })
    }

    /// Opens a connection of a controller.
    pub async fn controller(&self) -> Result<Client> {
        let client = self.connect(&self.controller).await?;
        Ok(if self.ca.is_some() {
            client.with_header("user-agent", "controller")
        } else {
            client
        })
    }

    /// Opens a connection of a node, if nodes have their own identities.
    pub async fn node(&self, name: &str) -> Result<Option<Client>> {
        let Some(ca) = &self.ca else { return Ok(None) };
        let identity = ca.issue(&format!("system:node:{name}"), Some("system:nodes"))?;
        Ok(Some(
            self.connect(&self.controller.with_identity(identity)?)
                .await?
                .with_header("user-agent", "kubelet"),
        ))
    }

    /// Real connections last for hours, so their first request is not measured.
    async fn connect(&self, target: &Target) -> Result<Client> {
        let mut client = Client::connect(target).await?;
        client.get("/version").await?;
        Ok(self.row.with_headers(client))
    }
}
