//! Runs the health check of `deploy/argocd.yaml` as Argo CD does.

use std::process::Command;

use serde_json::Value;

use crate::readme;

/// Returns status and message of a resource.
#[track_caller]
pub fn health(object: &Value) -> (String, String) {
    let script = format!(
        "obj = {}\nlocal health = (function()\n{}\nend)()\nprint(health.status)\nprint(health.message)",
        lua(object),
        check()
    );
    let run = Command::new("lua5.1").args(["-e", &script]).output();
    let output = run.expect("lua5.1 is installed (Debian: lua5.1)");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let printed = String::from_utf8(output.stdout).expect("the check returns text");
    let (status, message) = printed.split_once('\n').expect("two lines");
    (status.to_owned(), message.trim_end().to_owned())
}

/// The script, which all resources share.
fn check() -> String {
    let manifest = std::fs::read_to_string(readme::root().join("deploy/argocd.yaml"));
    let manifest = manifest.expect("the repository has the manifest");
    let (_, script) = manifest.split_once("&health |\n").expect("it has a script");
    script.lines().take_while(|line| line.starts_with("    ")).collect::<Vec<_>>().join("\n")
}

/// A JSON value as an expression in Lua.
fn lua(value: &Value) -> String {
    match value {
        Value::Null => "nil".to_owned(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::String(text) => format!("[==[{text}]==]"),
        Value::Array(items) => format!("{{{}}}", items.iter().map(lua).collect::<Vec<_>>().join(", ")),
        Value::Object(fields) => {
            let field = |(name, value): (&String, &Value)| {
                format!("[ {} ] = {}", lua(&name.as_str().into()), lua(value))
            };
            format!("{{{}}}", fields.iter().map(field).collect::<Vec<_>>().join(", "))
        }
    }
}
