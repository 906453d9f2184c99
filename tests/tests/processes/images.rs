//! `deploy/images/load` and `push`, with stand-ins for Docker, cargo and the tools of Kubernetes clusters.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use hcube_tests::program::RunningCommand;
use hcube_tests::{CommandOutput, readme, seconds};
use tempfile::TempDir;

/// Writes its name and arguments to `calls`.
const RECORD: &str = r#"#!/bin/bash
here=$(dirname "$0")
echo "${0##*/} $*" >>"$here/calls"
id=$(printf 'c0ffee%058d' 0)
"#;

/// Responds like an engine in which each image is outdated. Its images need the CA certificates of the system.
const DOCKER: &str = r#"
case "$1 $2 $*" in
    *Labels*) echo 0123456789abcdef ;;
    "save "*) echo "[{\"Config\":\"$id.json\"}]" >"$here/manifest.json"; tar -cC "$here" manifest.json ;;
    "exec first "*) echo "sha256:$id" ;;
    *.Size*) echo 1048576 ;;
    "build "*) grep -q 'BEGIN CERTIFICATE' "${!#}/root/etc/ssl/certs/ca-certificates.crt" ;;
esac
"#;

/// Always succeeds, but the node `second` keeps older images.
const MINIKUBE: &str = r#"
[[ $* != *second* ]] || id=0123456789abcdef
case $* in
    *"image ls"*) printf '{"id":"sha256:'$id'","repoTags":["docker.io/library/%s:dev"]},' hcube{,-node,-operator} ;;
    *crictl*) printf "docker.io/library/%s   dev   ${id::13}   1MB\n" hcube{,-node,-operator} ;;
esac
"#;

/// A directory with the stand-ins, and a target directory with programs.
struct Machine {
    home: TempDir,
}

impl Machine {
    /// `node` is what the first node says about its cluster: provider ID and minikube profile.
    fn new(node: &str) -> Self {
        Self::with_nodes(node, "first")
    }

    fn with_nodes(node: &str, names: &str) -> Self {
        let machine = Self { home: tempfile::tempdir().expect("a temporary directory") };
        machine.write("docker", DOCKER);
        machine.write(
            "kubectl",
            &format!(
                "case $* in config*) echo staging ;; *providerID*) echo '{node}' ;; *) echo {names} ;; esac\n"
            ),
        );
        machine.write("minikube", MINIKUBE);
        for name in ["cargo", "kind"] {
            machine.write(name, "");
        }
        let programs = machine.home.path().join("target/release");
        std::fs::create_dir_all(&programs).expect("a temporary directory takes directories");
        for name in ["hcube", "hcube-node", "hcube-operator"] {
            let copied = std::fs::copy("/bin/true", programs.join(name));
            let _ = copied.unwrap_or_else(|error| panic!("{name}: {error}"));
        }
        std::os::unix::fs::symlink(&programs, programs.with_file_name("dist")).expect("it takes links");
        // Otherwise the scripts would take the sources for those of another clone, and touch them.
        let owner = format!("{}\n", Self::root().display());
        std::fs::write(machine.home.path().join("target/built-from"), owner).expect("it takes files");
        machine
    }

    fn root() -> PathBuf {
        readme::root().canonicalize().expect("the repository exists")
    }

    fn write(&self, name: &str, script: &str) {
        let path = self.home.path().join(name);
        std::fs::write(&path, format!("{RECORD}{script}")).expect("a temporary directory takes files");
        let executable = std::fs::Permissions::from_mode(0o755);
        std::fs::set_permissions(&path, executable).expect("the file is ours");
    }

    fn run(&self, script: &str, arguments: &[&str]) -> CommandOutput {
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new(Self::root().join("deploy/images").join(script));
        command.args(arguments).env("PATH", format!("{}:{path}", self.home.path().display()));
        command.env("CARGO_TARGET_DIR", self.home.path().join("target")).env_remove("HCUBE_PROFILE");
        // The order of the images.
        command.env("LC_ALL", "C");
        RunningCommand::start(command).finish(seconds(60))
    }

    /// The calls of a stand-in, without its name.
    fn calls(&self, name: &str) -> Vec<String> {
        let calls = std::fs::read_to_string(self.home.path().join("calls")).unwrap_or_default();
        calls.lines().filter_map(|line| line.strip_prefix(&format!("{name} "))).map(str::to_owned).collect()
    }
}

#[test]
fn images_are_loaded_into_the_cluster_that_kubectl_uses() {
    let kind = Machine::new("kind://docker/plain/plain-control-plane,");
    let printed = kind.run("load", &[]).ok();
    assert_eq!(printed, "hcube-node:dev 1.0 MiB\nhcube-operator:dev 1.0 MiB\nhcube:dev 1.0 MiB\n");
    let images = ["hcube-node:dev", "hcube-operator:dev", "hcube:dev"];
    let load = |image| format!("load docker-image --quiet --name plain {image}");
    assert_eq!(kind.calls("kind"), images.map(load));

    let minikube = Machine::new(",mini");
    let _ = minikube.run("load", &[]).ok();
    let calls = minikube.calls("minikube");
    assert_eq!(
        calls.iter().filter(|call| call.starts_with("--profile mini image load ")).count(),
        images.len()
    );
}

#[test]
fn image_that_has_not_arrived_on_every_node_is_a_failure() {
    for node in ["kind://docker/plain/first,", ",mini"] {
        let failed = Machine::with_nodes(node, "first second").run("load", &[]).expect_code(1);
        assert!(failed.stderr.contains("'second'") && failed.stdout.is_empty(), "{failed}");
    }
    let silent = Machine::new(",mini");
    silent.write("minikube", "");
    let failed = silent.run("load", &[]).expect_code(1);
    assert!(failed.stderr.contains("'first'"), "{failed}");
}

#[test]
fn without_a_way_to_load_images_nothing_is_built() {
    let machine = Machine::new("aws:///eu-central-1a/i-0123,");
    let refused = machine.run("load", &[]).expect_code(1);
    assert!(refused.stderr.contains("deploy/images/push REGISTRY"), "{refused}");
    machine.write("kubectl", "exit 1\n");
    let refused = machine.run("load", &[]).expect_code(1);
    assert!(refused.stderr.contains("kind create cluster"), "{refused}");

    let machine = Machine::new("kind://docker/plain/plain-control-plane,");
    machine.write("docker", "exit 1\n");
    let refused = machine.run("load", &[]).expect_code(1);
    assert!(refused.stderr.contains("cannot connect to Docker"), "{refused}");
    assert_eq!(machine.calls("cargo"), Vec::<String>::new());
}

#[test]
fn pushed_images_come_with_values_for_the_chart() {
    let machine = Machine::new("");
    let values = machine.run("push", &["registry.example/team/"]).ok();
    let tag = "0123456789abcdef";
    let mut wanted = String::new();
    for (key, name) in [("image", "hcube-operator"), ("nodeImage", "hcube-node"), ("cliImage", "hcube")] {
        let image = format!("registry.example/team/{name}");
        wanted += &format!("{key}:\n  repository: {image}\n  tag: \"{tag}\"\n");
        assert!(machine.calls("docker").contains(&format!("push {image}:{tag}")), "{image}");
    }
    assert_eq!(values, wanted);
    assert!(machine.calls("cargo")[0].contains("--profile dist"));
    let _ = machine.run("push", &[]).expect_code(2);
}
