//! The rules that a run can leave out, to show that a checker notices.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    LeaseCountsFromRequest,
    LeaseHasMargin,
    /// An assumption about the machine.
    ClockCountsPauses,
    GrantMustBeSettled,
    HolderMustBePrompt,
    RepliesToWritesWait,
    RepliesToReadsWait,
    PushesWait,
    WaitSurvivesDemotion,
    SlotMustBeSettled,
    PrimaryDecidesExpiry,
    RoundKeepsOrder,
    PromotionKeepsGrants,
    LoadAssumesHolder,
    ReadsWaitAfterLoad,
    LeaseEndsWithLink,
    OlderReleaseStopsGrants,
    OlderReleaseWaitsForExpiry,
    ExportWaitsForExpiry,
    OnlySoleOwnerGrants,
    UsersMustBeCurrent,
}
