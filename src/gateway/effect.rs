//! The effects of requests on the state of their connection.

use super::subscriptions::Change;

/// What the router must do for a request, besides writing its reply. A request with an effect is
/// alone in its round, because the next request may depend on that effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// WAIT or WAITAOF.
    Wait,
    /// It changes the home session, whose state the links must then get.
    Session,
    /// SELECT with this database, which may be denied or may not exist.
    Select(i64),
    Reset,
    Watch,
    WatchedExec,
    Subscription(Change),
    Monitor,
    /// The gateway has refused a change of the connection's state. A library that ignores the error
    /// would rely on that change, so the connection closes.
    Close,
    /// The search for the connection to which CLIENT TRACKING redirects. That request is then
    /// planned again.
    Search,
    /// The wait for the gathering of the database. The request that needs it is then planned again.
    Gather,
    /// CLIENT TRACKING, in the session that checks it.
    Tracking,
    /// The round after an accepted CLIENT TRACKING, which brings the change to the other sessions.
    Spread,
}
