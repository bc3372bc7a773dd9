//! The reply to CLUSTER LINKS.

use crate::base::NodeId;
use crate::cluster::bus_link::LinkId;
use crate::cluster::machine::Machine;
use crate::resp::Value;

impl Machine {
    pub(super) fn report_links(&self) -> Value {
        let mut links = Vec::new();
        for node in self.table.iter() {
            links.extend(node.outbound.and_then(|link| self.link_value(link, "to", node.id)));
            links.extend(node.inbound.and_then(|link| self.link_value(link, "from", node.id)));
        }
        Value::Array(links)
    }

    fn link_value(&self, link: LinkId, direction: &'static str, node: NodeId) -> Option<Value> {
        let link = self.links.get(&link)?;
        let int = |value: u64| Value::Int(i64::try_from(value).unwrap_or(i64::MAX));
        let events = if link.buffers.send_used > 0 { "rw" } else { "r" };
        Some(Value::Map(vec![
            (key("direction"), key(direction)),
            (key("node"), Value::bulk(&node.to_text())),
            (key("create-time"), int(link.created.0)),
            (key("events"), key(events)),
            (key("send-buffer-allocated"), int(link.buffers.send_allocated)),
            (key("send-buffer-used"), int(link.buffers.send_used)),
        ]))
    }
}

fn key(name: &str) -> Value {
    Value::bulk(name.as_bytes())
}
