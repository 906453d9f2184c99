//! Names of peers in commands.

use hcube_core::ids::Vertex;
use hcube_metadata::cube::Cube;

use crate::exit::ExitError;

/// Finds a peer by label or number, see [`Cube::find`].
pub fn find(cube: Cube, text: &str) -> anyhow::Result<Vertex> {
    let unknown = || {
        let (first, last) = (cube.label(Vertex(0)), cube.label(Vertex(cube.peers() - 1)));
        ExitError::not_found(format!("there is no peer {text}; peers are {first} to {last}"))
    };
    Ok(cube.find(text).ok_or_else(unknown)?)
}
