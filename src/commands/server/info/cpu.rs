//! INFO's CPU section.

use super::field::{Field, Value, always, gauge};

pub(super) const FIELDS: &[Field] = &[
    gauge("used_cpu_sys", "System CPU seconds of the process.", |it| {
        Value::Seconds(it.server.memory.load().cpu_system_seconds)
    }),
    gauge("used_cpu_user", "User CPU seconds of the process.", |it| {
        Value::Seconds(it.server.memory.load().cpu_user_seconds)
    }),
    always("used_cpu_sys_children", "0.000000"),
    always("used_cpu_user_children", "0.000000"),
    gauge("used_cpu_sys_main_thread", "System CPU seconds of the busiest worker.", |it| {
        Value::Seconds(it.busiest_worker().0)
    }),
    gauge("used_cpu_user_main_thread", "User CPU seconds of the busiest worker.", |it| {
        Value::Seconds(it.busiest_worker().1)
    }),
];
