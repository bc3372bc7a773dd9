//! The container's memory limit: the lowest limit of the process's control group (cgroup v1 or v2)
//! and its ancestors. `maxmemory` can be a percentage of it. [`Usage`] measures how close the
//! groups are to their limits.

mod group;
mod mounts;
mod usage;

use std::path::Path;
use std::sync::Arc;

use self::group::Group;
pub(in crate::server) use self::usage::Usage;
use super::resources;
use crate::config::Settings;
use crate::server::ticks::{self, EACH_SECOND};
use crate::state::Server;

/// The watcher of the cgroup memory limit.
pub(in crate::server) struct MemoryLimit {
    groups: Vec<Group>,
    /// The value of `container-memory-limit`.
    declared: Option<u64>,
    system: u64,
    /// The limit and `maxmemory` that were last checked for a warning.
    checked: Option<(Option<u64>, u64)>,
}

impl MemoryLimit {
    /// Finds and reads the limit, applies it to `settings`, and warns if `maxmemory` does not fit.
    pub(in crate::server) fn open(settings: &mut Settings) -> MemoryLimit {
        if let Some(dir) = mounts::configured_dir(settings).filter(|dir| !dir.is_dir()) {
            tracing::warn!(dir = %dir.display(), "cgroup-dir is not a directory");
        }
        let mut limit = MemoryLimit::of(mounts::groups(settings), *resources::SYSTEM_BYTES);
        limit.declared = Some(settings.container_memory_limit).filter(|&bytes| bytes > 0);
        settings.set_memory_limits(limit.hard(), limit.lowest(), limit.system);
        limit.explain_percentage(settings);
        limit.warn(settings);
        limit
    }

    fn of(mut groups: Vec<Group>, system: u64) -> MemoryLimit {
        for file in groups.iter_mut().flat_map(Group::read_limits) {
            tracing::warn!(file = %file.display(), "ignoring an invalid cgroup memory limit");
        }
        groups.iter_mut().for_each(Group::read_inherited_limit);
        MemoryLimit { groups, declared: None, system, checked: None }
    }

    /// Follows changes of the limit. The control loop calls this ten times a second.
    pub(in crate::server) fn tick(&mut self, server: &Server) {
        if ticks::number().is_multiple_of(EACH_SECOND) {
            // The statistics can be slow to read, so they are read only after a change.
            let before = self.groups.clone();
            for group in &mut self.groups {
                group.read_limits();
            }
            if self.groups != before {
                self.groups.iter_mut().for_each(Group::read_inherited_limit);
            }
        }
        let lowest = self.lowest();
        let applied = server.settings.load().memory_base;
        if self.hard() != applied.cgroup_limit || lowest != applied.budget_limit {
            let mut settings = Settings::clone(&server.settings.load());
            settings.set_memory_limits(self.hard(), lowest, self.system);
            let limit = lowest.unwrap_or(0);
            let maxmemory = settings.maxmemory;
            tracing::info!(limit, maxmemory, "the cgroup memory limit has changed");
            server.apply_settings(Arc::new(settings));
        }
        self.warn(&server.settings.load());
    }

    fn hard(&self) -> Option<u64> {
        self.groups.iter().filter_map(Group::hard_limit).chain(self.declared).min()
    }

    fn lowest(&self) -> Option<u64> {
        self.groups.iter().filter_map(Group::lowest_limit).chain(self.declared).min()
    }

    /// Logs what a relative `maxmemory` refers to.
    fn explain_percentage(&self, settings: &Settings) {
        let percent @ 1.. = settings.memory_base.percent else { return };
        let limit = self.lowest().filter(|&limit| self.system == 0 || limit <= self.system);
        let base = match limit {
            None => "the machine's memory",
            Some(_) if limit == self.declared => "container-memory-limit",
            Some(_) => "the cgroup memory limit",
        };
        let maxmemory = settings.maxmemory;
        tracing::info!(
            maxmemory,
            of = limit.unwrap_or(self.system),
            "maxmemory is {percent}% of {base}"
        );
        if self.lowest().is_none() && is_in_container() {
            tracing::warn!(
                maxmemory,
                "this container shows no memory limit, so maxmemory refers to the whole machine; \
                 if it has a limit, declare it with `container-memory-limit`"
            );
        }
    }

    /// Warns if `maxmemory` does not protect the process, once for each pair of values.
    fn warn(&mut self, settings: &Settings) {
        let pair @ (limit, maxmemory) = (self.lowest(), settings.maxmemory);
        if self.checked.replace(pair) == Some(pair) {
            return;
        }
        let acts = if limit == self.hard() { "kills" } else { "throttles" };
        match limit {
            Some(limit) if maxmemory == 0 => tracing::warn!(
                limit,
                "maxmemory is not set, so the kernel {acts} this process if it outgrows its \
                 cgroup memory limit; consider `maxmemory 75%`"
            ),
            Some(limit) if maxmemory > limit => tracing::warn!(
                limit,
                maxmemory,
                "maxmemory is above the cgroup memory limit, so the kernel {acts} this process \
                 before it evicts keys; consider `maxmemory 75%`"
            ),
            None if maxmemory == 0 && settings.memory_base.percent > 0 => tracing::warn!(
                "maxmemory is a percentage, but the machine's memory is unknown: there is no limit"
            ),
            _ => {}
        }
    }
}

/// Whether the process shows a sign of Docker, Podman, systemd-nspawn, Kubernetes or ECS.
fn is_in_container() -> bool {
    let variables = [
        "container",
        "KUBERNETES_SERVICE_HOST",
        "ECS_CONTAINER_METADATA_URI",
        "ECS_CONTAINER_METADATA_URI_V4",
    ];
    std::process::id() == 1
        || variables.iter().any(|name| std::env::var_os(name).is_some())
        || ["/.dockerenv", "/run/.containerenv"].iter().any(|file| Path::new(file).exists())
}

#[cfg(test)]
mod tests;
