//! The servers to which a front-end passes requests on, and the proxy through which it reaches them.

use anyhow::Result;
use kuorum_tests::dependencies::relay::{Address, Behavior};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::{Dependency, Extent, Installed, PLAINTEXT_FAULTS, Stage, UNREAD_HTTPS_FAULTS};
use crate::long::drills::outages::case::{Case, Fault};
use crate::long::drills::outages::client::Request;
use crate::long::drills::outages::faults::{Link, loopback, network_behavior};
use crate::long::drills::outages::mock::Mock;
use crate::long::drills::outages::setup::Setup;

const POD_LOG: &str = "/api/v1/namespaces/default/pods/web/log";

pub const EXTENSION_SERVER: Dependency = Dependency {
    extent: Extent::Requests(&[Stage::ServiceCalls]),
    ..Dependency::new("extension-server", &[r#"APIService "v1.things.example.com""#], UNREAD_HTTPS_FAULTS, extension)
};
pub const KUBELET: Dependency = Dependency {
    extent: Extent::Requests(&[Stage::KubeletCalls]),
    ..Dependency::new("kubelet", &["kubelet"], UNREAD_HTTPS_FAULTS, kubelet)
};
pub const EGRESS_PROXY: Dependency = Dependency {
    extent: Extent::Requests(&[Stage::KubeletCalls, Stage::ServiceCalls]),
    ..Dependency::new("egress-proxy", &["egress"], PLAINTEXT_FAULTS, egress_proxy)
};

fn extension<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    const API: &str = "/apis/things.example.com/v1";
    let mock = Mock::start_as(setup, "things.default.svc", case.fault)?;
    mock.serve(API, |_| json!({"kind": "APIResourceList", "groupVersion": "things.example.com/v1", "resources": []}));
    mock.serve(&format!("{API}/things/one"), |_| json!({"kind": "Thing"}));

    let service =
        json!({"metadata": {"name": "things"}, "spec": {"type": "ExternalName", "externalName": "127.0.0.1"}});
    setup.create("/api/v1/namespaces/default/services", &service)?;
    let api_service = json!({
        "metadata": {"name": "v1.things.example.com"},
        "spec": {
            "group": "things.example.com", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1,
            "service": {"namespace": "default", "name": "things", "port": mock.port()}, "caBundle": mock.ca_bundle(),
        },
    });
    setup.create("/apis/apiregistration.k8s.io/v1/apiservices", &api_service)?;
    Ok(Installed::new(mock, setup.workload(case, Request::get(&format!("{API}/things/one")))?))
}

fn kubelet<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let mock = start_node(setup, case.fault)?;
    Ok(Installed::new(mock, setup.workload(case, Request::get(POD_LOG))?))
}

/// Creates a node with the pod of [`POD_LOG`], and returns its kubelet.
fn start_node<'a>(setup: &mut Setup<'a>, fault: Fault) -> Result<Mock<'a>> {
    let mock = Mock::start(setup, fault)?;
    mock.serve("/containerLogs/default/web/app", |_| json!("a line"));
    let ca = setup.write("kubelet-ca.crt", &mock.ca_pem)?;
    setup.set_flag("--kubelet-certificate-authority", &ca);

    let status = json!({
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": mock.port()}},
    });
    setup.create("/api/v1/nodes", &json!({"metadata": {"name": "node-1"}, "status": status}))?;
    let spec = json!({"nodeName": "node-1", "containers": [{"name": "app", "image": "web"}]});
    setup.create("/api/v1/namespaces/default/pods", &json!({"metadata": {"name": "web"}, "spec": spec}))?;
    Ok(mock)
}

fn egress_proxy<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    // This kubelet is never broken, whatever its fault.
    let kubelet = start_node(setup, Fault::Refuses)?;
    let behavior = match case.fault {
        Fault::Errors => Behavior::Divert(start_proxy(setup, None)?),
        fault => network_behavior(fault)?,
    };
    let link = Link::start(setup, loopback(0), start_proxy(setup, Some(kubelet.port()))?, behavior)?;

    let transport = json!({"tcp": {"url": format!("http://127.0.0.1:{}", link.port())}});
    let configuration = json!({
        "apiVersion": "apiserver.k8s.io/v1beta1",
        "kind": "EgressSelectorConfiguration",
        "egressSelections": [{"name": "cluster", "connection": {"proxyProtocol": "HTTPConnect", "transport": transport}}],
    });
    let file = setup.write("egress.json", &configuration)?;
    setup.set_flag("--egress-selector-config-file", &file);
    Ok(Installed::new(link.keeping(kubelet), setup.workload(case, Request::get(POD_LOG))?))
}

/// Starts an HTTP CONNECT proxy whose tunnels all lead to `port` on loopback. Without one, it responds with an error.
fn start_proxy(setup: &Setup<'_>, port: Option<u16>) -> Result<Address> {
    let listener = setup.runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
    let address = Address::Tcp(listener.local_addr()?);
    setup.runtime.spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(tunnel(client, port));
        }
    });
    Ok(address)
}

async fn tunnel(client: TcpStream, port: Option<u16>) -> Result<()> {
    let mut client = BufReader::new(client);
    let mut head = String::new();
    while client.read_line(&mut head).await? > "\r\n".len() {}
    let Some(port) = port else {
        return Ok(client.write_all(b"HTTP/1.1 500 Internal Server Error\r\n\r\n").await?);
    };

    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}
