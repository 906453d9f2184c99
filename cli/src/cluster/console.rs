//! `hcube console`: opens the web console.

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::Output;
use hcube_cli_common::signals;
use hcube_client::Client;
use reqwest::Method;
use reqwest::header::HeaderMap;
use serde_json::json;

use crate::cluster::console::args::ConsoleArgs;

pub mod args;
mod proxy;

use proxy::ConsoleProxy;

/// Timeout for the search of a peer that responds.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Prints the address of the console and opens it in a browser, if there is one. Without TLS, that is the address of a peer.
/// Otherwise, requests go through this command, which knows certificate and token, until Ctrl-C.
pub async fn run(args: ConsoleArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    let fragment = args.view.map(|view| view.fragment()).unwrap_or_default();
    if connection.scheme() == "http" && connection.proxy.is_none() {
        let endpoint = responding(connection).await?;
        check_served(&connection.with_endpoints([endpoint.clone()]).client()?).await?;
        let url = format!("{endpoint}/console/{fragment}");
        print(&url, output)?;
        open(&url);
        return Ok(());
    }
    let client = connection.client()?;
    // Reports a wrong address, certificate or token here instead of in the browser.
    client.cluster().await?;
    check_served(&client).await?;
    let proxy = ConsoleProxy::bind(client).await?;
    print(&proxy.url(&fragment), output)?;
    output.info("the console is open until you press Ctrl-C");
    open(&proxy.first_url(&fragment));
    tokio::select! {
        served = proxy.serve() => served,
        () = signals::interrupted() => Ok(()),
    }
}

/// Fails if the console is turned off.
async fn check_served(client: &Client) -> anyhow::Result<()> {
    let page = client.forward(Method::GET, "/console/", HeaderMap::new(), Bytes::new()).await;
    match page.as_ref().err().and_then(hcube_client::Error::problem) {
        Some(problem) if problem.extra.get("reason").is_some_and(|reason| reason == "no-console") => {
            anyhow::bail!("{}", problem.detail)
        }
        _ => Ok(()),
    }
}

/// The address of the first peer that responds.
async fn responding(connection: &Connection) -> anyhow::Result<String> {
    for endpoint in &connection.endpoints {
        let one = connection.with_endpoints([endpoint.clone()]).builder()?;
        let one =
            one.discover_members(false).request_timeout(TIMEOUT).retry_timeout(Duration::ZERO).build()?;
        if one.cluster().await.is_ok() {
            return Ok(hcube_client::parse_endpoint(endpoint)?.as_str().trim_end_matches('/').to_owned());
        }
    }
    // Explains why none responds, or finds one after all.
    connection.client()?.cluster().await?;
    connection.endpoints.first().cloned().context("no peer is selected")
}

fn print(url: &str, output: &Output) -> anyhow::Result<()> {
    if output.is_json() {
        output.json(&json!({ "url": url }))?;
    } else {
        output.line(url.as_bytes())?;
    }
    output.flush()
}

/// Opens the browser. Without a desktop, the printed address has to do.
fn open(url: &str) {
    let has_desktop = ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some());
    let program = if cfg!(target_os = "macos") {
        "open"
    } else if has_desktop && is_installed("xdg-open") {
        "xdg-open"
    } else {
        return;
    };
    let mut command = Command::new(program);
    command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    // It ends at once or together with the browser, and nothing depends on it.
    drop(command.spawn());
}

fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join(program).is_file())
}
