//! Clients of a Hypercube: tokens of ServiceAccounts, and pods with the command `hcube`.

use serde_json::{Value, json};

use super::{Hypercube, Namespace};
use crate::program::{self, CommandOutput};
use crate::wait::{eventually, seconds};

/// Fields of a pod that satisfy Pod Security *restricted*.
pub fn restricted_pod(name: &str, containers: &[Value], volumes: &[Value]) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": name },
        "spec": {
            "restartPolicy": "Never",
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "securityContext": {
                "runAsNonRoot": true,
                "seccompProfile": { "type": "RuntimeDefault" },
            },
            "containers": containers,
            "volumes": volumes,
        },
    })
}

/// Fields of a container that satisfy Pod Security *restricted*.
pub fn restricted_container(name: &str, image: &str, arguments: &[&str]) -> Value {
    json!({
        "name": name,
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "args": arguments,
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": { "drop": ["ALL"] },
        },
    })
}

impl Namespace {
    /// Requests a token of the ServiceAccount `default`.
    #[track_caller]
    pub(super) fn token(&self, audience: &str) -> String {
        let audience = format!("--audience={audience}");
        // Kubernetes creates the ServiceAccount a moment after the namespace.
        let token = eventually("a token of the ServiceAccount default", seconds(30), || {
            let output = self.kubectl(&["create", "token", "default", &audience, "--duration=24h"]);
            (output.code == Some(0)).then_some(output.stdout)
        });
        token.trim().to_owned()
    }

    /// Runs a pod to its end. Returns exit code and log of each container.
    #[track_caller]
    pub fn run_pod(&self, pod: &Value) -> Vec<CommandOutput> {
        self.apply(std::slice::from_ref(pod));
        let name = pod["metadata"]["name"].as_str().expect("the pod has a name");
        self.outputs_of_pod(name)
    }

    /// Waits until a pod has ended. Returns exit code and log of each container.
    #[track_caller]
    pub fn outputs_of_pod(&self, name: &str) -> Vec<CommandOutput> {
        let ended = self.wait_until("pod", name, "has ended", seconds(120), |pod| {
            ["Failed", "Succeeded"].iter().any(|phase| pod["status"]["phase"] == *phase)
        });
        let containers = ended["spec"]["containers"].as_array().into_iter().flatten();
        let statuses = ended["status"]["containerStatuses"].as_array().map_or(&[][..], Vec::as_slice);
        let output = |container: &Value| {
            let status = statuses.iter().find(|status| status["name"] == container["name"]);
            let code = status.and_then(|status| status["state"]["terminated"]["exitCode"].as_i64());
            let container_name = container["name"].as_str().unwrap_or_default();
            let log = self.kubectl(&["logs", name, "-c", container_name]).ok();
            CommandOutput {
                line: format!("{}/{name}: hcube {}", self.name, container["args"]),
                code: code.and_then(|code| i32::try_from(code).ok()),
                stdout: log,
                stderr: String::new(),
            }
        };
        containers.map(output).collect()
    }
}

impl Hypercube<'_> {
    /// A pod for any namespace. Each container runs `hcube` with one of the commands. It has the volume that
    /// `hcube k8s volume` prints, and no other settings.
    #[track_caller]
    pub fn client_pod(&self, name: &str, commands: &[&[&str]]) -> Value {
        let arguments =
            ["--namespace", &self.namespace.name, "k8s", "volume", &self.name, "--output", "json"];
        let template = program::run(program::command(&arguments)).json();
        let container = |(number, arguments): (usize, &&[&str])| {
            let mut container = restricted_container(&format!("hcube-{number}"), "hcube:dev", arguments);
            container["volumeMounts"] = template["spec"]["containers"][0]["volumeMounts"].clone();
            container
        };
        let containers: Vec<Value> = commands.iter().enumerate().map(container).collect();
        let volumes = template["spec"]["volumes"].as_array().expect("the template has volumes");
        restricted_pod(name, &containers, volumes)
    }

    /// Runs `hcube` with the rights of the ServiceAccount `default` of a namespace.
    #[track_caller]
    pub fn hcube_as(&self, namespace: &Namespace, arguments: &[&str]) -> CommandOutput {
        let account = format!("{}/default", namespace.name);
        self.hcube_port_forwarded(&[&["--service-account", &account], arguments].concat())
    }
}
