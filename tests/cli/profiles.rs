//! `ringmain profile`, the choice of a profile, and how destructive commands name their cluster.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::runner::{self, Ended, finish};
use crate::security::{Secured, assert_fails, succeeded};
use crate::support::{Broker, reserve_port};

/// A user's home directory, which is also where commands run.
struct Home(TempDir);

impl Home {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(".config/ringmain/profiles").join(name)
    }

    fn enter(&self, command: &mut Command) {
        command.current_dir(&self.0).env("HOME", self.0.path());
        for name in ["BOOTSTRAP", "COMMAND_CONFIG", "PROFILE", "REGISTRY"] {
            command.env_remove(format!("RINGMAIN_{name}"));
        }
        command.env_remove("XDG_CONFIG_HOME");
    }

    /// As in a shell, `line` may start with variables.
    fn feed(&self, line: &str, input: &str) -> Ended {
        let words: Vec<&str> = line.split(' ').collect();
        let variables = words.iter().map_while(|it| it.split_once('='));
        let mut command = runner::command("", &words[variables.clone().count()..]);
        self.enter(&mut command);
        command.envs(variables);
        finish(command, input.as_bytes())
    }

    fn run(&self, line: &str) -> Ended {
        self.feed(line, "")
    }

    /// Runs the command on a terminal, and returns all its output.
    fn on_terminal(&self, line: &str, answer: &str) -> String {
        let mut command = runner::terminal_command("", line);
        self.enter(&mut command);
        finish(command, answer.as_bytes()).text().replace('\r', "")
    }

    #[track_caller]
    fn settings(&self, name: &str) -> Value {
        succeeded(self.run(&format!("profile show {name} --json"))).json()["settings"].clone()
    }
}

fn cluster_id(broker: &Broker) -> String {
    let status: Value = serde_json::from_str(&broker.admin_get("/v1/status").1).unwrap();
    status["cluster_id"].as_str().unwrap().to_owned()
}

#[test]
fn a_profile_is_private_keeps_comments_and_shows_no_secret() {
    let home = Home::new();
    let application = "bootstrap.servers=a:1\nssl.ca.location=ca.pem\nacks=all\n\
        basic.auth.user.info=me:one-secret\nschema.registry.ssl.key.pem=two-secret\n\
        schema.registry.ssl.unheard.of=four-secret\n";
    fs::write(home.0.path().join("app.properties"), application).unwrap();
    let create = "profile create p --command-config app.properties --user al --password-stdin";
    home.feed(create, "thr\\ee-secret\n").ok();
    let path = home.file("p.properties");
    assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
    assert_eq!(home.file("").metadata().unwrap().mode() & 0o777, 0o700);
    let expected = json!({
        "basic.auth.user.info": "[hidden]",
        "bootstrap.servers": "a:1",
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.password": "[hidden]",
        "sasl.username": "al",
        "schema.registry.ssl.key.pem": "[hidden]",
        "schema.registry.ssl.unheard.of": "[hidden]",
        "security.protocol": "SASL_PLAINTEXT",
        "ssl.ca.location": home.0.path().canonicalize().unwrap().join("ca.pem"),
    });
    assert_eq!(home.settings("p"), expected);
    assert!(!home.run("profile show p").ok().text().contains("-secret"));

    fs::write(
        &path,
        "# mine\nbootstrap.servers=a:1,\\\n  b:1\nclient.id=x\n",
    )
    .unwrap();
    home.run("profile set p --bootstrap c:1 --admin c:2").ok();
    home.run("profile unset p client.id").ok();
    let text = "# mine\nbootstrap.servers=c:1\nringmain.admin.address=c:2\n";
    assert_eq!(fs::read_to_string(&path).unwrap(), text);

    home.run("profile use p").ok();
    let row = json!({"name": "p", "is_current": true, "bootstrap": "c:1", "admin": "c:2",
        "security_protocol": "PLAINTEXT", "registry": null, "problem": null});
    assert_eq!(home.run("profile list --json").ok().json(), json!([row]));
    home.run("profile delete p").ok();
    assert_eq!(fs::read_dir(home.file("")).unwrap().count(), 0);
}

#[test]
fn mistakes_are_refused_and_change_nothing() {
    let home = Home::new();
    home.run("profile create prod -b a:1").ok();
    for (line, expected) in [
        ("profile create ../x -b a:1", "a profile's name has"),
        ("topic list --profile ../prod", "a profile's name has"),
        ("RINGMAIN_PROFILE=prd topic list", "did you mean `prod`"),
        ("profile create prod -b b:1", "profile `prod` exists"),
        ("profile create x --admin a:1", "give --bootstrap"),
        ("profile create x -b a", "write it as HOST:PORT"),
        ("profile create x -b a:1 --user al", "--password-stdin"),
        ("profile set prod --ca none.pem", "nothing was changed"),
        ("profile set prod bootstrap.server=b:1", "did you mean"),
        ("profile set prod metadata.broker.list=b:1", "set that"),
        (
            "profile set prod --registry http://a:b-secret@c",
            "basic.auth",
        ),
        (
            "profile unset prod bootstrap.servers",
            "nothing was changed",
        ),
        ("profile unset prod client.id", "is not set"),
        ("schema list --profile prod", "has no schema registry"),
        ("HOME= profile list", "set HOME or XDG_CONFIG_HOME"),
    ] {
        assert_fails(home.run(line), 2, expected);
    }
    assert_eq!(home.settings("prod"), json!({"bootstrap.servers": "a:1"}));
    assert_eq!(fs::read_dir(home.file("")).unwrap().count(), 1);
}

#[test]
#[ignore = "gate"]
fn an_unusable_profile_stops_only_its_commands_and_can_be_repaired() {
    let (home, broker) = (Home::new(), Broker::start());
    let (address, path) = (broker.bootstrap(), home.file("p.properties"));
    home.run(&format!("profile create p -b {address} --use"))
        .ok();
    let chmod =
        |path: &PathBuf, mode| fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    let misspelt = format!("bootstrap.servers={address}\nsecurity.protocl=SSL\n");
    let table: [(&dyn Fn(), &str, &str); 5] = [
        (&|| chmod(&path, 0o640), "chmod 600", "set p client.id=a"),
        (
            &|| chmod(&home.file(""), 0o777),
            "chmod 700",
            "set p client.id=b",
        ),
        (
            &|| fs::write(&path, &misspelt).unwrap(),
            "line 2",
            "unset p security.protocl",
        ),
        (
            &|| fs::write(home.file("current"), "../p").unwrap(),
            "profile use",
            "use p",
        ),
        (
            &|| fs::write(home.file("current"), "gone").unwrap(),
            "`gone` does not exist",
            "use p",
        ),
    ];
    for (damage, expected, repair) in table {
        damage();
        assert_fails(home.run("topic list"), 2, expected);
        home.run(&format!("topic list -b {address}")).ok();
        home.run(&format!("RINGMAIN_BOOTSTRAP={address} topic list"))
            .ok();
        succeeded(home.run("profile list"));
        home.run(&format!("profile {repair}")).ok();
        home.run("topic list").ok();
    }
    home.run(&format!("HOME= topic list -b {address}")).ok();
}

#[test]
#[ignore = "gate, release"]
fn flags_override_variables_which_override_the_current_profile() {
    let (home, one, two) = (Home::new(), Broker::start(), Broker::start());
    let (first, second) = (one.bootstrap(), two.bootstrap());
    home.run(&format!("profile create one -b {first} --use"))
        .ok();
    home.run(&format!("profile create two -b {second}")).ok();
    home.run("topic create in-one").ok();
    home.run("topic create in-two --profile two").ok();
    fs::write(
        home.0.path().join("two"),
        format!("bootstrap.servers={second}"),
    )
    .unwrap();
    for (line, expected) in [
        ("topic list".to_owned(), "in-one"),
        ("RINGMAIN_PROFILE=two topic list".to_owned(), "in-two"),
        (
            "RINGMAIN_PROFILE=two topic list --profile one".to_owned(),
            "in-one",
        ),
        (
            "RINGMAIN_COMMAND_CONFIG=two topic list".to_owned(),
            "in-two",
        ),
        (
            "RINGMAIN_COMMAND_CONFIG=two topic list --profile one".to_owned(),
            "in-one",
        ),
        (format!("RINGMAIN_BOOTSTRAP={second} topic list"), "in-two"),
        (
            format!("RINGMAIN_BOOTSTRAP={second} topic list --profile one"),
            "in-one",
        ),
        (
            format!("RINGMAIN_PROFILE=one topic list -b {second}"),
            "in-two",
        ),
        (format!("topic list --profile one -b {second}"), "in-two"),
    ] {
        assert!(home.run(&line).ok().text().contains(expected), "{line}");
    }
    let both = home.run(&format!(
        "RINGMAIN_PROFILE=one RINGMAIN_BOOTSTRAP={second} topic list"
    ));
    assert!(both.text().contains("in-two"));
    assert_fails(both, 0, "profile `one` is not used");
    let mixed = home.run("topic list --profile one --command-config two");
    assert_fails(mixed, 2, "leave out --profile");
    for key in ["schema.registry.url", "ringmain.admin.address"] {
        fs::write(home.0.path().join("other"), format!("{key}={second}")).unwrap();
        let line = "topic list --profile one --command-config other";
        assert_fails(home.run(line), 2, &format!("another `{key}`"));
        home.run(&format!("profile set one {key}={second}")).ok();
        home.run(line).ok();
        home.run(&format!("profile unset one {key}")).ok();
    }
    let missing = "RINGMAIN_COMMAND_CONFIG=missing topic list";
    home.run(&format!("{missing} --profile one")).ok();
    let invalid = "ringmain: invalid value 'missing' for '--command-config <FILE>': cannot read";
    assert_fails(home.run(missing), 2, invalid);

    let bench = format!("bench produce --bytes 1KiB --topic load --bootstrap {second}");
    succeeded(home.run(&bench));
    assert!(home.run("topic list --profile two").text().contains("load"));

    let ended = home.run("bench produce --bytes 1KiB --topic load");
    assert_fails(ended, 0, &format!("at {first} (profile `one`)"));
    for command in ["acl list", "config get", "cluster features"] {
        let ended = home.run(&format!("{command} --bootstrap-controller {second}"));
        assert_fails(ended, 1, "a profile is used only with --profile");
    }

    let foreign = two.ready().admin.clone();
    let mixed = home.run(&format!("cluster status --admin {foreign}"));
    assert_fails(mixed, 2, "another cluster than profile `one`");
    home.run(&format!("profile set one --admin {foreign}")).ok();
    assert_fails(home.run("tier status"), 1, "belongs to another cluster");
}

#[test]
#[ignore = "gate"]
fn a_destructive_command_names_its_cluster() {
    let (home, broker) = (Home::new(), Broker::start());
    let (address, id) = (broker.bootstrap(), cluster_id(&broker));
    home.run(&format!("profile create prod -b {address} --use"))
        .ok();
    home.run("topic create a").ok();
    succeeded(home.feed("produce a", "x\n"));
    let quota = succeeded(home.run("quota set --user al --producer-byte-rate 1000"));
    assert!(quota.stderr.contains(&id), "{}", quota.stderr);
    let cluster = format!("cluster {id} at {address}");

    let shown = home.on_terminal("topic delete a", "n\n");
    let prompt = format!("This changes {cluster} (profile `prod`).\nDelete topic `a`");
    assert!(shown.contains(&prompt), "{shown}");
    let shown = home.on_terminal(&format!("topic delete a -b {address}"), "n\n");
    assert!(
        shown.contains(&format!("This changes {cluster}.\n")),
        "{shown}"
    );

    for line in [
        "topic alter a --config retention.ms=100000",
        "topic alter a --replication-factor 1",
        "config set log.retention.ms=100000000",
        "config unset log.retention.ms",
        "topic delete-records a --before end",
        "quota delete --user al --yes",
        "topic delete a --yes",
    ] {
        let ended = succeeded(home.run(&format!("{line} --json")));
        let notice = format!("ringmain: changing {cluster} (profile `prod`)\n");
        assert_eq!(ended.stderr, notice, "{line}");
        ended.json();
    }
    home.run("topic create a").ok();
    home.run("topic alter a --replication-factor 1 --dry-run --json")
        .ok();
    home.run(&format!("topic delete a --yes -b {address}")).ok();

    let variable = format!("RINGMAIN_BOOTSTRAP={address}");
    home.run("topic create a").ok();
    let ended = home.run(&format!("{variable} topic delete a --yes"));
    let notice = format!("changing {cluster} (no profile, since RINGMAIN_BOOTSTRAP is set)");
    assert_fails(ended, 0, &notice);
    let shown = home.run(&format!("{variable} profile show"));
    assert_fails(shown, 0, "run `unset RINGMAIN_BOOTSTRAP`");
    home.run("topic create a").ok();
    home.run("profile use --none").ok();
    home.run(&format!("{variable} topic delete a --yes")).ok();
}

#[test]
fn an_empty_or_replaced_address_is_not_the_profiles() {
    let (home, broker) = (Home::new(), Broker::start());
    let (address, admin) = (broker.bootstrap(), &broker.ready().admin);
    let (_port, unused) = reserve_port();
    home.run(&format!(
        "profile create prod -b {address} --registry {unused} --use"
    ))
    .ok();
    home.run("topic create a").ok();
    // A trailing space makes an empty argument.
    for (line, expected) in [
        ("topic delete a --yes --bootstrap ", "`` is no address"),
        (
            "topic delete a --yes --profile prod -b ",
            "`` is no address",
        ),
        (
            "RINGMAIN_BOOTSTRAP= topic delete a --yes",
            "`` is no address",
        ),
        (
            "schema delete s --yes --profile prod --registry ",
            "--registry is empty",
        ),
    ] {
        assert_fails(home.run(line), 2, expected);
    }
    // The prompt is declined, so the default registry gets no request.
    let shown = home.on_terminal("schema delete s --registry ''", "n\n");
    assert!(shown.contains("at http://127.0.0.1:8081.\n"), "{shown}");

    home.run(&format!("profile create other -b {unused}")).ok();
    for (command, address) in [
        ("topic delete a -b", &address),
        ("tier claim --admin", admin),
        ("schema delete s --registry", admin),
    ] {
        let shown = home.on_terminal(&format!("{command} {address} --profile other"), "n\n");
        let label = format!("at {address} (with the credentials of profile `other`).");
        assert!(shown.contains(&label), "{shown}");
    }
    let ended = home.run(&format!(
        "cluster status --can-stop 1 --admin {unused} --profile other"
    ));
    assert_fails(ended, 1, "with the credentials of profile `other`: ");
}

#[test]
#[ignore = "gate, release"]
fn a_profiles_credentials_reach_its_own_servers_and_no_other() {
    let (_port, registry) = reserve_port();
    let secured = Secured::start(&format!("ringmain.schema.registry.listen = \"{registry}\""));
    let (home, address) = (Home::new(), secured.broker.bootstrap());
    let admin = &secured.broker.ready().admin;
    fs::copy(secured.authority.truststore(), home.0.path().join("ca.pem")).unwrap();
    let create = format!(
        "profile create prod -b {address} --admin {admin} --registry {registry} --ca ca.pem --user admin --password-stdin --use"
    );
    home.feed(&create, "old-secret").ok();
    assert_fails(home.run("topic list"), 1, "credentials in the profile");
    home.feed("profile set prod --password-stdin", "admin-secret")
        .ok();
    home.run("topic create a").ok();
    let status = succeeded(home.run("cluster status --json")).json();
    assert_eq!(status["node"]["admin"], json!(admin));

    // As with a file, the registry converts records only on request.
    home.feed("schema register a-value --type avro", "\"long\"")
        .ok();
    succeeded(home.feed("produce a", "plain\n"));
    succeeded(home.feed("produce a --registry", "7\n"));
    assert_eq!(
        succeeded(home.run("consume a --registry")).text(),
        "plain\n7\n"
    );

    // The same servers by other names, which only a command with --profile may log in to.
    let alias = |address: &str| address.replace("127.0.0.1", "localhost");
    let (admin, registry) = (alias(admin), alias(&registry.to_string()));
    for line in [
        format!("topic list -b {address}"),
        format!("cluster status --admin https://{admin}"),
        format!("schema list --registry https://{registry}"),
        format!("consume a --registry https://{registry}"),
    ] {
        assert_fails(home.run(&line), 1, "--profile");
        succeeded(home.run(&format!("{line} --profile prod")));
    }

    let deleted = home.run("schema delete a-value");
    assert!(
        deleted
            .stderr
            .contains("changing the schema registry at 127.0.0.1")
    );
    assert_fails(deleted, 0, "(profile `prod`)");

    // Java's JAAS entry is copied, and then hides a password of librdkafka's.
    let copy = format!(
        "profile create java -b {address} --command-config {}",
        secured.admin
    );
    home.run(&copy).ok();
    home.run("topic list --profile java").ok();
    assert_eq!(home.settings("java")["sasl.jaas.config"], "[hidden]");
    let rotate = home.feed("profile set java --password-stdin", "new-secret");
    assert_fails(rotate, 2, "give --user NAME");
    home.feed(
        "profile set java --user admin --password-stdin",
        "admin-secret",
    )
    .ok();
    home.run("topic list --profile java").ok();
}

#[test]
fn advice_and_bundles_keep_to_the_cluster_that_was_meant() {
    let (home, broker) = (Home::new(), Broker::start());
    let (address, admin) = (broker.bootstrap(), &broker.ready().admin);
    home.run(&format!("profile create prod -b {address} --admin {admin}"))
        .ok();
    let set = "config set --group g errors.deadletterqueue.topic.name=dlq.g --profile prod";
    let said = succeeded(home.run(set)).stderr;
    let advice = said.split("`ringmain ").nth(1).expect(&said);
    succeeded(home.run(advice.split('`').next().unwrap()));
    assert!(!succeeded(home.run(set)).stderr.contains("dropped"));

    let bundle = succeeded(home.run("debug bundle --profile prod --json"));
    assert!(
        bundle.stderr.contains("profile `prod`"),
        "{}",
        bundle.stderr
    );
    let parts = bundle.json()["parts"].to_string();
    assert!(parts.contains("metrics"), "{parts}");
}
