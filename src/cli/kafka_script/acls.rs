//! `kafka-acls.sh`. It has no `--remove`, because `ringmain acl remove` matches more ACLs for the same options.

use clap::{ArgGroup, Args};

use super::call::Connection;
use super::{Call, Invocation};
use crate::acl;
use ringmain_command::Failure;

#[derive(Args)]
#[command(
    group = ArgGroup::new("action").required(true).args(["add", "list"]),
    group = ArgGroup::new("principals").multiple(true).args(["allow_principal", "deny_principal"]),
)]
struct AclsArgs {
    #[arg(long, requires = "principals")]
    add: bool,
    #[arg(long)]
    list: bool,
    #[arg(long)]
    allow_principal: Vec<String>,
    #[arg(long)]
    deny_principal: Vec<String>,
    #[arg(long, requires = "allow_principal")]
    allow_host: Vec<String>,
    #[arg(long, requires = "deny_principal")]
    deny_host: Vec<String>,
    #[arg(long, conflicts_with = "add")]
    principal: Vec<String>,
    /// [default: All]
    #[arg(long)]
    operation: Vec<String>,
    #[arg(long)]
    producer: bool,
    #[arg(long)]
    consumer: bool,
    #[arg(long, requires = "producer")]
    idempotent: bool,
    #[arg(long)]
    topic: Vec<String>,
    #[arg(long)]
    group: Vec<String>,
    #[arg(long)]
    transactional_id: Vec<String>,
    #[arg(long)]
    user_principal: Vec<String>,
    #[arg(long, num_args = 0..=1, default_missing_value = "kafka-cluster", value_parser = ["kafka-cluster"])]
    cluster: Option<String>,
    #[arg(long, default_value = "literal", value_parser = ["literal", "prefixed"], ignore_case = true)]
    resource_pattern_type: String,
    /// Nothing asks for confirmation
    #[arg(long = "force")]
    _force: bool,
    #[command(flatten)]
    connection: Connection,
}

pub(super) fn run(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let args: AclsArgs = invocation.parse()?;
    let is_prefixed = args.resource_pattern_type.eq_ignore_ascii_case("prefixed");
    let call = Call::new(&args.connection, &[if args.add { "add" } else { "list" }]);
    let call = call.flag("yes", args.add);
    let with_resources = (call.clone())
        .option("topic", &args.topic)
        .option("group", &args.group)
        .option("transactional-id", &args.transactional_id)
        .option("user", &args.user_principal)
        .flag("cluster", args.cluster.is_some())
        .flag("prefix", is_prefixed);
    if args.list {
        let call = with_resources.option("principal", &args.principal);
        return call.run(acl::run);
    }
    let is_for_all = args.operation.is_empty() && !args.producer && !args.consumer;
    let with_operations = with_resources
        .option("operation", &args.operation)
        .option("operation", is_for_all.then_some("all"))
        .flag("producer", args.producer)
        .flag("consumer", args.consumer);
    for (permission, principals, hosts) in [
        ("deny", &args.deny_principal, &args.deny_host),
        ("allow", &args.allow_principal, &args.allow_host),
    ] {
        if !principals.is_empty() {
            let call = with_operations.clone().option(permission, principals);
            call.option("host", hosts).run(acl::run)?;
        }
    }
    if args.idempotent {
        call.option("allow", &args.allow_principal)
            .option("host", &args.allow_host)
            .option("operation", ["idempotent-write"])
            .flag("cluster", true)
            .run(acl::run)?;
    }
    Ok(())
}
