//! Runs the documented commands of kubectl and hcube.

use hcube_tests::kubernetes::{Hypercube, Namespace, ReadmeShell, figures};
use hcube_tests::program::RunningCommand;
use hcube_tests::readme::DocumentedCommand;
use hcube_tests::{argocd, readme, seconds};

/// Marks the documented blocks that are run here.
const MARK: &str = "<!-- tested on Kubernetes -->";

/// The lines of the marked block that contains a command.
pub fn block_with(command: &str) -> Vec<String> {
    let mut blocks = readme::blocks(MARK).into_iter();
    let found = blocks.find(|block| block.iter().any(|line| line.starts_with(command)));
    found.unwrap_or_else(|| panic!("no documented block with {command}"))
}

/// The other documented commands: first those of the README, then what the pages add.
fn commands_without_helm() -> Vec<DocumentedCommand> {
    let mut blocks = readme::blocks(MARK);
    blocks.retain(|block| !block.iter().any(|line| line.starts_with("helm ")));
    readme::commands(&blocks.concat())
}

#[test]
fn documented_kubectl_lines_work_while_verify_runs() {
    let namespace = Namespace::shared("hct-readme");
    let shell = ReadmeShell::new(&namespace);
    let demo = Hypercube::connect(&namespace, "demo", 3);
    let mut verify = None;
    let mut desired_peers = None;
    let mut commands = commands_without_helm().into_iter();
    // `tests/kind/up` runs this script too.
    let first = commands.next().expect("the README has commands").script;
    assert!(first.starts_with("deploy/images/load "), "unexpected first line: {first}");
    for DocumentedCommand { script: line, output: documented } in commands {
        let scales = line.split("--replicas=").nth(1).and_then(|rest| rest.split(' ').next());
        if scales.is_some() && verify.is_none() {
            verify = Some(RunningCommand::start(demo.port_forward_command(&["verify", "--duration", "50s"])));
        }
        let output = shell.run(&line).expect_code(0);
        assert!(!output.stdout.is_empty() || !output.stderr.is_empty(), "{line} printed nothing");
        let mut printed = output.stdout.lines().chain(output.stderr.lines());
        for expected in documented {
            assert!(printed.any(|line| line == expected), "{line} did not print {expected}: {output}");
        }
        if let Some(peers) = scales {
            assert_eq!(argocd::health(&demo.get()).0, "Progressing", "{line}");
            desired_peers = Some(peers.to_owned());
        } else if let Some(peers) = desired_peers.take() {
            // The documented command after `kubectl scale` has waited for the change.
            assert_eq!(demo.get()["status"]["replicas"].to_string(), peers, "{line}");
            let object = demo.wait_settled();
            assert_eq!(argocd::health(&object).0, "Healthy", "{line}: {object}");
        }
    }
    for vertex in [3, 4] {
        namespace.wait_gone("pvc", &format!("data-demo-{vertex}"), seconds(60));
    }
    let plugin = shell.run("kubectl hcube --hypercube demo k8s status").ok();
    assert!(plugin.contains("demo-2"), "{plugin}");
    let report = verify.expect("a documented line scales").finish(seconds(300)).ok();
    for line in report.lines().filter(|line| line.contains("acknowledged")) {
        figures::record("verify", "while scaled 3 to 5 to 3", line.trim());
    }
}
