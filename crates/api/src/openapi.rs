//! Table of the endpoints of both ports. Router and OpenAPI documents are generated from it.
//!
//! The server's routers have a route for each endpoint of the table and no others, so every endpoint is documented. A test
//! of the server ensures that every documented endpoint has a handler.

mod document;
mod endpoint;
mod operation;
mod table;

pub use document::document;
pub use endpoint::{Endpoint, Parameter, ParameterLocation, Port, RequestContent, Route, SuccessResponse};
pub use operation::{Operation, OperationId};
pub use table::{endpoints, routes};
