//! Checks that generated and copied manifests are up to date. `deploy/render --check` compares the rendered file with
//! the chart, which needs helm.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use hcube_tests::argocd;
use serde_json::{Value, json};

/// The root of the workspace, looked up at run time: the binary may have been built in another clone.
fn root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR");
    Path::new(&package).parent().expect("the package is in a subdirectory of the root").to_path_buf()
}

fn text_of(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The lines without indentation, blank lines and comments. The chart changes the indentation.
fn flat(text: &str) -> String {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.fold(String::from("\n"), |flat, line| flat + line + "\n")
}

/// All metric names of an alert file or dashboard.
fn metric_names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("hcube_")).collect()
}

/// A metric of a program.
struct RegisteredMetric {
    name: String,
    /// The description, from the source that registers the metric.
    help: String,
    /// `counter`, `gauge` or `histogram`.
    kind: String,
    labels: Vec<String>,
}

/// The labels of a metric with the type `Family<LABELS, _>`, or an alias of it: the fields of the struct LABELS.
fn labels(source: &str, declared: &str) -> Vec<String> {
    let alias = source.split_once(&format!("\ntype {} = ", declared.trim_end_matches(',')));
    let declared = alias.map_or(declared, |(_, rest)| rest);
    let family =
        ["Family<", "GaugeSeries<", "CounterSeries<"].iter().find_map(|name| declared.strip_prefix(name));
    let Some(family) = family.filter(|labels| !labels.starts_with('[')) else {
        return Vec::new();
    };
    let name = family.split([',', '>']).next().unwrap_or_default();
    let (_, body) = source.split_once(&format!("struct {name} {{\n")).expect("labels are in the same file");
    let fields =
        body.lines().map(str::trim).take_while(|line| *line != "}").filter(|line| !line.starts_with("//"));
    fields.filter_map(|field| Some(field.split_once(':')?.0.to_owned())).collect()
}

/// The metrics that a source file registers.
fn registered(path: &str, prefix: &str) -> Vec<RegisteredMetric> {
    let source = text_of(path);
    let calls = source.split(".register").skip(1).filter_map(|rest| rest.split_once(".clone()"));
    let mut metrics = Vec::new();
    for (call, _) in calls {
        let [_, name, _, help, rest] = call.splitn(5, '"').collect::<Vec<_>>()[..] else { continue };
        let unit = rest.split_once("Unit::").and_then(|(_, unit)| unit.split(',').next()).unwrap_or_default();
        let unit = if unit.is_empty() { String::new() } else { format!("_{}", unit.to_lowercase()) };
        // The type of the field, whose name ends the call.
        let field = rest.rsplit(['.', ' ']).next().unwrap_or_default();
        let declared = source.lines().map(|line| line.trim_start().trim_start_matches("pub(crate) "));
        let mut kinds = declared.filter_map(|line| line.strip_prefix(field)?.strip_prefix(": "));
        let declared = kinds.next().unwrap_or_else(|| panic!("{path}: {name} has no field {field}"));
        let kind = ["Counter", "Gauge", "Histogram"].into_iter().find(|kind| declared.contains(kind));
        let kind = kind.unwrap_or_else(|| panic!("{path}: {name} has the unknown type {declared}"));
        let total = if kind == "Counter" { "_total" } else { "" };
        metrics.push(RegisteredMetric {
            name: format!("{prefix}_{name}{unit}{total}"),
            help: help.to_owned(),
            kind: kind.to_lowercase(),
            labels: labels(&source, declared),
        });
    }
    assert!(!metrics.is_empty(), "{path} registers nothing");
    metrics
}

fn metrics_of_peers() -> Vec<RegisteredMetric> {
    let files = [
        ("node/src/peer/metrics.rs", "hcube"),
        ("node/src/peer/metrics/health.rs", "hcube"),
        ("node/src/peer/metrics/disk.rs", "hcube"),
        ("node/src/peer/metrics/archive.rs", "hcube"),
        ("node/src/peer/metrics/topics.rs", "hcube"),
        ("node/src/peer/metrics/compaction.rs", "hcube"),
        ("node/src/peer/metrics/threads.rs", "hcube"),
        ("node/src/peer/metrics/transactions.rs", "hcube"),
        ("node/src/peer/metrics/zones.rs", "hcube"),
        ("node/src/peer/metrics/groups.rs", "hcube_group"),
        ("node/src/peer/metrics/kafka_groups.rs", "hcube_kafka_group"),
        ("node/src/peer/metrics/http.rs", "hcube_http"),
        ("node/src/peer/metrics/auth.rs", "hcube_signing_keys"),
        ("node/src/peer/metrics/tokens.rs", "hcube_token"),
    ];
    files.into_iter().flat_map(|(path, prefix)| registered(path, prefix)).collect()
}

fn metrics_of_the_operator() -> Vec<RegisteredMetric> {
    registered("operator/src/metrics.rs", "hcube_operator")
}

#[test]
fn the_roles_in_the_chart_are_up_to_date() {
    let (copy, original) = ("charts/hcube/files/rbac.yaml", "operator/rbac.yaml");
    assert!(text_of(copy) == text_of(original), "{copy} differs from {original}: run deploy/render");
}

#[test]
fn rendered_definitions_and_roles_are_up_to_date() {
    let rendered = flat(&text_of("deploy/hcube.yaml"));
    for name in ["hypercubes", "hypercubetopics", "hypercubegrants"] {
        let text = flat(&text_of(&format!("deploy/crds/{name}.yaml")));
        let (_, spec) = text.split_once("\nspec:\n").expect("a definition has a spec");
        assert!(
            rendered.contains(&format!("\nspec:\n{spec}")),
            "deploy/hcube.yaml has an outdated {name}: run deploy/render"
        );
    }
    let rules = flat(&text_of("operator/rbac.yaml"));
    let rules = rules.strip_prefix("\ncluster:\n").expect("cluster comes first");
    let (cluster, rest) = rules.split_once("\nown:\n").expect("own comes second");
    let (own, watched) = rest.split_once("\nwatched:\n").expect("watched comes last");
    for wanted in [format!("\nrules:\n{cluster}\n{watched}"), format!("\nrules:\n{own}\n")] {
        assert!(rendered.contains(&wanted), "deploy/hcube.yaml has outdated roles: run deploy/render");
    }
}

#[test]
fn the_operator_reads_each_variable_of_its_deployment() {
    let config = text_of("operator/src/config.rs");
    let template = text_of("charts/hcube/templates/deployment.yaml");
    let variables = template.lines().filter_map(|line| line.trim().strip_prefix("- name: "));
    let ours: Vec<&str> =
        variables.filter(|name| name.starts_with("HCUBE_") || name.starts_with("POD_")).collect();
    assert!(ours.len() > 5, "{ours:?}");
    for name in ours {
        assert!(config.contains(&format!("env = \"{name}\"")), "the operator does not read {name}");
    }
}

#[test]
fn alerts_and_dashboard_use_existing_metrics() {
    let mut known = BTreeSet::new();
    for metric in metrics_of_peers().into_iter().chain(metrics_of_the_operator()) {
        if metric.kind == "histogram" {
            known.extend(["_bucket", "_sum", "_count"].map(|end| metric.name.clone() + end));
        }
        known.insert(metric.name);
    }
    for path in ["charts/hcube/files/alerts.yaml", "charts/hcube/files/dashboard.json"] {
        let text = text_of(path);
        let used = metric_names(&text);
        assert!(used.len() > 5, "{path} uses {used:?}");
        let unknown: Vec<_> = used.into_iter().filter(|name| !known.contains(*name)).collect();
        assert!(unknown.is_empty(), "{path} uses {unknown:?}");
    }
}

const METRICS: &str = "\
# Metrics

Each peer has its metrics at `/metrics` of its client port, in the text format of Prometheus, without a token. The operator has
its own at port 8080. The chart has monitors for both, a dashboard, and [alerts](../runbooks.md). This page is generated.

Watch these first: `hcube_health_findings`, which has [each problem with its cause](../runbooks.md#health), and
`hcube_slots_without_leader` (publishes fail). Names with `hcube_group_` are about consumer groups. Names with `hcube_groups` are about Raft
groups: the slots and the metadata.
";

/// `HCUBE_BLESS=1 tests/run --stage processes -- manifests` writes the page.
#[test]
fn the_reference_of_metrics_is_current() {
    let mut page = METRICS.to_owned();
    for (title, metrics) in [("Peers", metrics_of_peers()), ("Operator", metrics_of_the_operator())] {
        page += &format!("\n## {title}\n| metric | type | labels | meaning |\n|---|---|---|---|\n");
        for RegisteredMetric { name, help, kind, labels } in metrics {
            let labels: Vec<String> = labels.iter().map(|label| format!("`{label}`")).collect();
            page += &format!("| `{name}` | {kind} | {} | {help} |\n", labels.join(", "));
        }
    }
    let path = "docs/reference/metrics.md";
    if std::env::var_os("HCUBE_BLESS").is_some() {
        std::fs::write(root().join(path), &page).expect("the page can be written");
    }
    let is_current = std::fs::read_to_string(root().join(path)).is_ok_and(|committed| committed == page);
    assert!(
        is_current,
        "{path} differs; to update it: HCUBE_BLESS=1 tests/run --stage processes -- manifests"
    );
}

#[test]
fn alerts_load_in_prometheus_and_fire_when_they_should() {
    for arguments in
        [["check", "rules", "charts/hcube/files/alerts.yaml"], ["test", "rules", "tests/alerts.yaml"]]
    {
        let run = Command::new("promtool").args(arguments).current_dir(root()).output();
        let output = run.expect("promtool is installed (Debian: prometheus)");
        let printed = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "promtool {}: {printed}", arguments.join(" "));
    }
}

#[test]
fn argo_cd_shows_the_condition_that_matters() {
    let of = |generation: u32, conditions: &[(&str, &str)]| {
        let condition =
            |(kind, status): &(&str, &str)| json!({ "type": kind, "status": status, "message": kind });
        let conditions: Vec<Value> = conditions.iter().map(condition).collect();
        argocd::health(&json!({
            "metadata": { "generation": generation },
            "status": { "observedGeneration": 2, "conditions": conditions },
        }))
    };
    let is = |status: &str, message: &str| (status.to_owned(), message.to_owned());
    let settled = [("Ready", "True"), ("Reconciling", "False"), ("Stalled", "False")];
    assert_eq!(of(2, &settled), is("Healthy", "Ready"));
    assert_eq!(of(3, &settled).0, "Progressing", "the operator has not seen the change");
    assert_eq!(of(2, &[("Ready", "True"), ("Reconciling", "True")]), is("Progressing", "Reconciling"));
    let stalled = [("Ready", "True"), ("Reconciling", "True"), ("Stalled", "True")];
    assert_eq!(of(2, &stalled), is("Degraded", "Stalled"));
    assert_eq!(of(2, &[("Ready", "False")]), is("Progressing", "Ready"));
    assert_eq!(argocd::health(&json!({ "metadata": { "generation": 1 } })).0, "Progressing");
}

#[test]
fn the_chart_has_the_version_of_the_workspace() {
    let manifest = text_of("Cargo.toml");
    let version =
        manifest.lines().find_map(|line| line.strip_prefix("version = ")).expect("it has a version");
    assert!(text_of("charts/hcube/Chart.yaml").contains(&format!("\nappVersion: {version}\n")), "{version}");
}
