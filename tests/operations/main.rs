//! What surrounds a node: the local cluster of the first day, supervisors, rotated logs, and the
//! files that stand beside a start.

mod crash;
mod drop_in;
mod local;
mod manual;
mod process;
