//! The fields of CLUSTER INFO.

use std::fmt::Write as _;

use crate::cluster::flags::NodeFlags;
use crate::cluster::frame::{KINDS, Kind};
use crate::cluster::machine::Machine;

/// The open bus links of both directions, counted by their protection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkCounts {
    pub plain: usize,
    pub tls: usize,
    /// Links that were opened without a secret.
    pub without_secret: usize,
    /// Links that were opened with a secret other than the current `cluster-secret`.
    pub other_secret: usize,
    /// Connections since the start on which no common secret was proved.
    pub auth_failures: u64,
}

impl LinkCounts {
    fn push_fields(&self, text: &mut String) {
        let LinkCounts { plain, tls, without_secret, other_secret, auth_failures } = self;
        let _ = write!(
            text,
            "cluster_links_plain:{plain}\r\ncluster_links_tls:{tls}\r\n\
             cluster_links_without_secret:{without_secret}\r\n\
             cluster_links_other_secret:{other_secret}\r\n\
             total_cluster_links_auth_failures:{auth_failures}\r\n"
        );
    }
}

impl Machine {
    /// Sets the counts that later reports show. `None` omits their fields.
    pub fn set_link_counts(&mut self, counts: Option<LinkCounts>) {
        self.stats.links = counts;
    }

    /// The text of CLUSTER INFO.
    pub(super) fn info_text(&self) -> String {
        let (mut assigned, mut pfail, mut fail) = (0, 0, 0);
        for node in self.table.iter() {
            assigned += node.slot_count;
            if node.has(NodeFlags::FAIL) {
                fail += node.slot_count;
            } else if node.has(NodeFlags::PFAIL) {
                pfail += node.slot_count;
            }
        }
        let mut text = format!(
            "cluster_state:{}\r\ncluster_slots_assigned:{assigned}\r\ncluster_slots_ok:{}\r\n\
             cluster_slots_pfail:{pfail}\r\ncluster_slots_fail:{fail}\r\n\
             cluster_known_nodes:{}\r\ncluster_size:{}\r\ncluster_current_epoch:{}\r\n\
             cluster_my_epoch:{}\r\n",
            if self.health.is_ok() { "ok" } else { "fail" },
            assigned - pfail - fail,
            self.table.node_count(),
            self.table.size(),
            self.current_epoch,
            self.table.primary_of(self.table.me()).config_epoch,
        );
        if let Some(report) = &self.bridge.output.report {
            let problem = report.problem.as_ref();
            let fields = [
                ("lacks", report.lacks()),
                ("problem", Some(report.problem_name().to_owned())),
                ("reason", problem.map(|problem| problem.reason())),
                ("remedy", problem.map(|problem| problem.remedy(true))),
                ("protocol", Some(report.protocol().to_string())),
                ("group", report.group.map(|group| group.to_string())),
                ("generation", Some(report.generation().to_string())),
            ];
            for (name, value) in fields {
                value.iter().for_each(|value| text += &format!("cluster_shard_{name}:{value}\r\n"));
            }
        }
        text += &self.transfer_info();
        push_counters(&mut text, &self.stats.sent, "sent");
        push_counters(&mut text, &self.stats.received, "received");
        let _ = write!(
            text,
            "total_cluster_links_buffer_limit_exceeded:{}\r\n",
            self.stats.links_over_limit
        );
        if let Some(links) = &self.stats.links {
            links.push_fields(&mut text);
        }
        text
    }
}

/// Appends the non-zero message counters by type, and their sum.
fn push_counters(text: &mut String, counters: &[u64; KINDS], direction: &str) {
    for kind in Kind::ALL {
        let count = counters[kind as usize];
        if count != 0 {
            let _ = write!(text, "cluster_stats_messages_{}_{direction}:{count}\r\n", kind.name());
        }
    }
    let sum: u64 = counters.iter().sum();
    let _ = write!(text, "cluster_stats_messages_{direction}:{sum}\r\n");
}
