//! The command line: one file a command.

pub use ringmain_cli::{main, main_at_commit};
pub use ringmain_tools::command::Failure;

pub mod bench {
    pub use ringmain_cli::bench::{
        AllArgs, BenchArgs, ConsumeArgs, DiskArgs, EndToEndArgs, NetArgs, ProduceArgs, run,
    };
}

pub mod cluster {
    pub use ringmain_cli::cluster::{ClusterArgs, run};
}

pub mod consume {
    pub use ringmain_tools::consume::{ConsumeArgs, run};
}

pub mod group {
    pub use ringmain_cli::group::{GroupArgs, run};
}

pub mod log {
    pub use ringmain_tools::log::{LogArgs, run};
}

pub mod produce {
    pub use ringmain_tools::produce::{ProduceArgs, run};
}

pub mod serve {
    pub use ringmain_cli::serve::{ServeArgs, run};
}

pub mod topic {
    pub use ringmain_cli::topic::{TopicArgs, run};
}

pub mod tune {
    pub use ringmain_cli::tune::{TuneArgs, run};
}

pub mod txn {
    pub use ringmain_cli::txn::{TxnArgs, run};
}
