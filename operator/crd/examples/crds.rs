//! Writes the CRDs to the chart.

use std::path::Path;

fn main() -> std::io::Result<()> {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR");
    let directory = Path::new(&package).join("../../charts/hcube/files/crds");
    std::fs::create_dir_all(&directory)?;
    for (name, text) in hcube_crd::manifest::files() {
        std::fs::write(directory.join(name), text)?;
    }
    Ok(())
}
