//! Reads objects from the API server. A process of kubectl for each of these requests would need more CPU time than the cluster.

use std::sync::LazyLock;
use std::time::Duration;

use reqwest::Identity;
use reqwest::blocking::Client;
use serde_json::Value;

use super::kubectl;
use crate::http;

/// Responses may take this long, also while a test disturbs the API server.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The API server of the current context, with the rights of its user.
static SERVER: LazyLock<ApiServer> = LazyLock::new(ApiServer::from_kubeconfig);

struct ApiServer {
    url: String,
    client: Client,
}

impl ApiServer {
    fn from_kubeconfig() -> Self {
        let read = |template: &str| {
            let template = format!("go-template={template}");
            kubectl(&["config", "view", "--raw", "--minify", "-o", &template]).ok()
        };
        let field =
            |name: &str| read(&format!(r#"{{{{index (index .users 0).user "{name}" | base64decode}}}}"#));
        let pem = [field("client-key-data"), field("client-certificate-data")].concat();
        let identity = Identity::from_pem(pem.as_bytes()).expect("the kubeconfig has a certificate");
        let client = http::builder().identity(identity).timeout(TIMEOUT).build();
        Self {
            url: read("{{(index .clusters 0).cluster.server}}").trim().to_owned(),
            client: client.expect("these settings are valid"),
        }
    }
}

/// The response to `GET path`. `None` if there is no such object.
///
/// # Errors
/// If the API server does not respond, or refuses the request.
pub fn read(path: &str) -> Result<Option<String>, String> {
    let ApiServer { url, client } = &*SERVER;
    let response = client.get(format!("{url}{path}")).send().map_err(|error| format!("{error:?}"))?;
    let status = response.status().as_u16();
    let text = response.text().map_err(|error| format!("{error:?}"))?;
    match status {
        200 => Ok(Some(text)),
        404 => Ok(None),
        _ => Err(format!("{path}: {status}: {text}")),
    }
}

/// An object, `None` if it does not exist or the API server does not respond.
pub fn object(path: &str) -> Option<Value> {
    serde_json::from_str(&read(path).ok()??).ok()
}

/// The objects of a list with these labels.
pub fn list(path: &str, labels: &str) -> Option<Vec<Value>> {
    let list = object(&format!("{path}?labelSelector={}", labels.replace('=', "%3D").replace(',', "%2C")))?;
    list["items"].as_array().cloned()
}

/// Where the API server has the objects of a kind, in a namespace or in the whole cluster.
#[track_caller]
pub fn path(namespace: Option<&str>, kind: &str) -> String {
    let (group, kinds) = match kind {
        "configmap" => ("api/v1", "configmaps"),
        "event" => ("apis/events.k8s.io/v1", "events"),
        "hctopic" => ("apis/hcube.dev/v1alpha1", "hypercubetopics"),
        "hypercube" => ("apis/hcube.dev/v1alpha1", "hypercubes"),
        "hypercubegrant" => ("apis/hcube.dev/v1alpha1", "hypercubegrants"),
        "lease" => ("apis/coordination.k8s.io/v1", "leases"),
        "node" => ("api/v1", "nodes"),
        "pod" => ("api/v1", "pods"),
        "pv" => ("api/v1", "persistentvolumes"),
        "pvc" => ("api/v1", "persistentvolumeclaims"),
        "service" => ("api/v1", "services"),
        "statefulset" => ("apis/apps/v1", "statefulsets"),
        "storageclass" => ("apis/storage.k8s.io/v1", "storageclasses"),
        _ => panic!("add the path of {kind} here"),
    };
    let namespace = namespace.map_or_else(String::new, |namespace| format!("/namespaces/{namespace}"));
    format!("/{group}{namespace}/{kinds}")
}
