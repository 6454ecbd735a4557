//! The value of `sasl.jaas.config`: `MODULE FLAG NAME=VALUE ...;`. Errors never quote it, since it holds passwords.

use std::collections::BTreeMap;

use super::Mechanism;
use crate::SecurityError;
pub(super) use ringmain_config::jaas::KEY;
use ringmain_config::jaas::{LoginEntry, parse_entry};
use ringmain_config::security::{
    KERBEROS_MODULE, OAUTH_MODULE, PLAIN_MODULE, SCRAM_MODULE, SecuritySettings,
};

pub(super) fn login_module(mechanism: Mechanism) -> &'static str {
    match mechanism {
        Mechanism::Plain => PLAIN_MODULE,
        Mechanism::Scram(_) => SCRAM_MODULE,
        Mechanism::OAuthBearer => OAUTH_MODULE,
        Mechanism::Gssapi => KERBEROS_MODULE,
    }
}

#[derive(Default)]
pub(super) struct Entry {
    module: String,
    options: BTreeMap<String, String>,
}

impl Entry {
    pub fn load(settings: &SecuritySettings) -> Result<Option<Self>, SecurityError> {
        let entry = settings.get(KEY).map(Self::parse).transpose();
        entry.map_err(|problem| SecurityError(format!("{}: {problem}", settings.name_of(KEY))))
    }

    /// Has no options if the setting is absent or is for another mechanism, as one without a prefix may be.
    pub(crate) fn load_for(
        settings: &SecuritySettings,
        mechanism: Mechanism,
    ) -> Result<Self, SecurityError> {
        let entry = Self::load(settings)?.filter(|it| it.module == login_module(mechanism));
        Ok(entry.unwrap_or_default())
    }

    /// `None` if it is absent or empty.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options
            .get(name)
            .map(String::as_str)
            .filter(|it| !it.is_empty())
    }

    /// The options whose names start with `prefix`, without it.
    pub(crate) fn options_under(&self, prefix: &str) -> impl Iterator<Item = (&str, &str)> {
        let options = self.options.iter();
        options.filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.as_str())))
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        let LoginEntry { module, options } = parse_entry(text)?;
        Ok(Self { module, options })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_escapes_and_comments_are_read_as_in_java() {
        let text = r#"a.B$C /* x; **/ REQUIRED // y="z";
            word=a-b_1.c "user_a@b"='it"s' escapes="\"\\\n\101\477\q" url="http://h/*;" twice=1 twice=2; // end"#;
        let entry = Entry::parse(text).unwrap();
        assert_eq!(entry.module, "a.B$C");
        let expected = [
            ("escapes", "\"\\\nA'7q"),
            ("twice", "2"),
            ("url", "http://h/*;"),
            ("user_a@b", "it\"s"),
            ("word", "a-b_1.c"),
        ];
        assert_eq!(entry.options_under("").collect::<Vec<_>>(), expected);
    }

    #[test]
    fn errors_say_what_is_wrong_without_quoting() {
        let table = [
            ("/* hunter2", "name of a login module"),
            ("M hunter2;", "followed by required"),
            ("M\u{a0}required a=hunter2;", "no-break"),
            ("M required a=hunter2", "end with a semicolon"),
            ("M required hunter2;", "has no value"),
            ("M required a=;", "has no value"),
            ("M required a=\"hunter2;", "not closed"),
            ("M required a=\"hunter2\\", "not closed"),
            ("M required a=hunter2/x\n;", "double quotes"),
            ("M required; hunter2 required;", "exactly one"),
        ];
        for (text, expected) in table {
            let problem = Entry::parse(text).err().unwrap();
            assert!(problem.contains(expected), "{text}: {problem}");
        }
    }
}
