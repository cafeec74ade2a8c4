//! The metric of the errors that the router itself sends, over either protocol.

use metrics::counter;
use plimsoll_node::explain::Code;
use plimsoll_node::metrics as names;

/// Counts an error that the router itself has sent to a client.
pub fn count(code: Code) {
    counter!(names::ROUTER_ERRORS, "code" => code.to_string()).increment(1);
}
