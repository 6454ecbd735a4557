//! Shell completions and man pages.

use std::fs;
use std::process::Command;

use crate::runner::run;

#[test]
#[ignore = "gate, release"]
fn bash_completes_subcommands_and_options() {
    let script = run("", &["completions", "bash"], b"").ok();
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, script.stdout).unwrap();
    let table = [
        ("topic delete-r", "delete-records"),
        ("acl add --command-c", "--command-config"),
        ("config get --bootstrap-s", "--bootstrap-server"),
        ("bench produce --bootstrap-s", "--bootstrap-server"),
    ];
    for (typed, expected) in table {
        let complete = format!(
            r#"source "$0"; COMP_WORDS=(ringmain {typed}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
            _ringmain ringmain "${{COMP_WORDS[-1]}}" "${{COMP_WORDS[-2]}}"; echo -n "${{COMPREPLY[@]}}""#
        );
        let output = Command::new("bash")
            .args(["-c", &complete])
            .arg(file.path())
            .output()
            .unwrap();
        assert_eq!(
            String::from_utf8_lossy(&output.stdout),
            expected,
            "{output:?}"
        );
    }
    for (shell, start) in [
        ("zsh", "#compdef ringmain"),
        ("fish", "complete -c ringmain"),
    ] {
        let script = run("", &["completions", shell], b"").ok();
        assert!(script.text().contains(start), "{shell}");
        assert!(script.text().contains("delete-offsets"), "{shell}");
    }
}

#[test]
fn each_command_has_a_man_page_with_its_examples() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().join("man/man1");
    run("", &["man", dir.to_str().unwrap()], b"").ok();
    for (page, expected) in [
        ("ringmain.1", r"ringmain\-topic(1)"),
        ("ringmain-user-create.1", r"\-\-password\-stdin"),
        ("ringmain-schema-register.1", r"\-\-reference"),
        ("ringmain-serve.1", r"\-\-data\-dir"),
        (
            "ringmain-topic-create.1",
            ".nf\n  ringmain topic create orders\n.fi\n",
        ),
    ] {
        let text = fs::read_to_string(dir.join(page)).unwrap();
        assert!(text.contains(expected), "{page}: {text}");
    }
    assert!(!dir.join("ringmain-help.1").exists());

    let refused = run("", &["man", dir.join("ringmain.1").to_str().unwrap()], b"");
    assert_eq!(refused.code, Some(1));
    assert!(
        refused.stderr.contains("give a writable directory"),
        "{}",
        refused.stderr
    );
}
