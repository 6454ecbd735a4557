//! Commands ask before they lock their user out, and the manual's way back in works.

use std::process::{Command, Stdio};

use crate::network::Network;
use crate::runner::{finish, terminal_command};
use crate::security::{Secured, assert_fails, succeeded};
use crate::support::manual::page;
use crate::support::{broker_binary, skip, temp_dir, two_cores};

#[test]
#[ignore = "gate"]
fn a_change_that_locks_the_caller_out_needs_consent() {
    let secured = Secured::start("");
    let as_admin = |line| secured.run(&secured.admin, line, "new-secret");
    assert_fails(as_admin("user delete admin"), 2, "the only SCRAM user");
    let line = format!("user delete admin --command-config {}", secured.admin);
    let asked = finish(terminal_command(&secured.broker.bootstrap(), &line), b"n\n");
    for expected in ["Warning: this is your own user", "nothing was deleted"] {
        assert!(asked.text().contains(expected), "{}", asked.text());
    }

    // A super user loses nothing by an ACL, or with another user.
    for line in [
        "user create ops --password-stdin",
        "user create app --password-stdin",
        "acl add --allow User:ops --operation alter --cluster",
        "acl add --deny User:admin --operation all --cluster",
    ] {
        succeeded(as_admin(line));
    }
    let ops = secured.login("ops", "new-secret", "");
    let as_ops = |line: &str| secured.run(&ops, line, "new-secret");
    for line in [
        "acl remove --principal User:ops",
        "acl add --deny User:* --operation all --cluster",
    ] {
        assert_fails(as_ops(line), 2, "your own permission Alter");
    }
    let own_login = "user delete ops --mechanism SCRAM-SHA-256";
    assert_fails(as_ops(own_login), 2, "your own user");
    for line in [
        "acl remove --principal User:admin",
        "user update app --password-stdin",
        "user delete app",
        "user delete ops --mechanism SCRAM-SHA-512",
        "user update ops --password-stdin",
        &format!(
            "kafka-script kafka-acls.sh --bootstrap-server {} --add --deny-principal User:ops --cluster",
            secured.broker.bootstrap()
        ),
    ] {
        succeeded(as_ops(line));
    }
    assert_fails(as_ops("acl list"), 1, "ACL on the cluster");
    succeeded(as_admin("user delete admin --yes"));
}

/// The shell blocks of a section of the page on security.
fn shell_blocks(heading: &str) -> Vec<String> {
    let text = page("security.md");
    let section = text.split("\n## ").find(|it| it.starts_with(heading));
    let blocks = section.expect(heading).split("```sh\n").skip(1);
    Vec::from_iter(blocks.map(|it| it.split_once("```").unwrap().0.to_owned()))
}

#[test]
#[ignore = "gate, release"]
fn the_manuals_steps_restore_access_to_its_example_cluster() {
    let _network = match Network::enter_loopback() {
        Ok(network) => network,
        Err(reason) => return skip::unsupported(&skip::current_test(), &reason),
    };
    let (example, steps) = (
        shell_blocks("Secure a cluster"),
        shell_blocks("Regain access"),
    );
    let ([certificates, nodes, clients, ..], [open, repair, close]) = (&example[..], &steps[..])
    else {
        panic!("the manual has other steps");
    };
    let (binary, cores) = (broker_binary(), two_cores());
    let script = format!(
        r#"set -e
ringmain() {{
  if [ $1 = serve ]; then
    exec {binary} "$@" --cores {cores} --override ringmain.commit.log.bytes=16777216 >> ready
  fi
  {binary} "$@"
}}
kcat() {{ :; }}
await_starts() {{ until [ "$(grep -cs 'ringmain ready' ready)" = $1 ]; do sleep 0.1; done; }}
{certificates}{nodes}await_starts 3
{clients}ringmain user delete admin --yes
until ! ringmain user list; do sleep 0.1; done
{open}await_starts 4
{repair}{close}await_starts 5
ringmain user create bob --password-stdin <<< bob-secret
ringmain consume orders
"#
    );
    let home = temp_dir();
    // The nodes end with the shell, which is the first process of their PID namespace.
    let mut shell = Command::new("unshare");
    shell
        .args([
            "--pid",
            "--kill-child",
            "--mount-proc",
            "bash",
            "-c",
            &script,
        ])
        .current_dir(home.path())
        .env("RINGMAIN_PROFILE", "")
        .env_remove("RINGMAIN_BOOTSTRAP")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let ended = succeeded(finish(shell, b""));
    assert!(
        ended.stderr.contains("SASL_AUTHENTICATION_FAILED"),
        "{}",
        ended.stderr
    );
    assert!(ended.text().ends_with("1\n2\n3\n"), "{}", ended.text());
}
