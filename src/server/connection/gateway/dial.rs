//! The opening of a gateway link on a trunk.

use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use crate::cluster::view::ViewNode;
use crate::commands::gateway::peer::Login;
use crate::gateway::LinkFailure;
use crate::gateway::trunk::PAYLOAD_MAX;
use crate::server::connection::WorkerContext;
use crate::server::connection::trunk::TrunkLink;
use crate::server::connection::trunk::dial::TIME_LIMIT;
use crate::state::Client;

pub(super) type Opening = Pin<Box<dyn Future<Output = Result<TrunkLink, LinkFailure>>>>;

/// A link that is open at once, or the wait for it.
pub(super) enum Start {
    Open(TrunkLink),
    Opening(Opening),
}

/// Starts to open a link to a node, as the client's user.
pub(super) fn open(
    context: &Rc<WorkerContext>,
    node: &ViewNode,
    client: &Client,
) -> Result<Start, LinkFailure> {
    // Refuse a login that may have been revoked, because the other node checks no password.
    if crate::commands::autopilot::may_be_revoked(&context.worker.borrow().server, client) {
        let reason = "this node waits for the other nodes, which may have newer users".to_owned();
        return Err(LinkFailure::Unreachable(reason));
    }
    let user = client.user.as_ref().expect("an accepted client has a user");
    let address = client.shared.peer.as_bytes();
    let login =
        Login { user: &user.name, address, id: client.shared.id, has_password: !user.no_password }
            .encode();
    if login.len() > PAYLOAD_MAX {
        let error = b"-ERR The user's name is too long for the gateway\r\n";
        return Err(LinkFailure::Denied(error.to_vec()));
    }
    let time_left = context.gateways.time_left(node.id, &mut context.worker.borrow_mut());
    match context.gateways.trunks.access(context, node, &login) {
        Poll::Ready(Ok(link)) => Ok(Start::Open(link)),
        Poll::Ready(Err(reason)) => Err(unreachable(node, reason)),
        Poll::Pending if time_left.is_zero() => Err(unreachable(node, "it has not answered yet")),
        Poll::Pending => {
            let opening = wait_and_open(Rc::clone(context), node.clone(), login, time_left);
            Ok(Start::Opening(Box::pin(opening)))
        }
    }
}

async fn wait_and_open(
    context: Rc<WorkerContext>,
    node: ViewNode,
    login: Vec<u8>,
    time_left: Duration,
) -> Result<TrunkLink, LinkFailure> {
    let trunks = &context.gateways.trunks;
    let access = async {
        loop {
            match trunks.access(&context, &node, &login) {
                Poll::Ready(result) => return result,
                Poll::Pending => trunks.changed.notified().await,
            }
        }
    };
    let access = tokio::time::timeout(time_left.min(TIME_LIMIT), access).await;
    let access = access.unwrap_or_else(|_| Err("timed out".to_owned()));
    access.map_err(|reason| unreachable(&node, reason))
}

fn unreachable(node: &ViewNode, reason: impl std::fmt::Display) -> LinkFailure {
    let (ip, port) = (&node.ip, node.client_port(false));
    LinkFailure::Unreachable(format!("no link to {ip}:{port}: {reason}"))
}
