//! Makes a core's replicas follow the metadata image: `opening` and `dropping` add and remove them, `roles` and `settings`
//! update them, and `postponed` and `catching_up` handle disks that cannot take a change at once.

pub(crate) mod applied;
pub(crate) mod catching_up;
pub(crate) mod dropping;
pub(crate) mod opening;
pub(crate) mod postponed;
pub(crate) mod roles;
pub(crate) mod settings;
