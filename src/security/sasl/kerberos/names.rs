//! `sasl.kerberos.principal.to.local.rules`: a list of `DEFAULT` and `RULE:[N:FORMAT](PATTERN)s/FROM/TO/g/L`, where all
//! after the `]` is optional.

use crate::sasl::MAX_NAME_BYTES;
use crate::substitution::Substitution;
use ringmain_config::java_regex::{JavaRegex, TooSlow};

const MALFORMED: &str =
    "expected DEFAULT or RULE:[N:FORMAT](PATTERN)s/FROM/TO/ with an optional g, and /L or /U";

pub(super) struct NameRules {
    rules: Vec<Rule>,
    default_realm: Option<String>,
}

enum Rule {
    /// The first component of a principal of the default realm.
    Default,
    Custom(Box<CustomRule>),
}

struct CustomRule {
    component_count: usize,
    format: Vec<Part>,
    filter: Option<JavaRegex>,
    /// With whether it replaces all matches.
    substitution: Option<(Substitution, bool)>,
    change_case: fn(&str) -> String,
}

enum Part {
    Literal(char),
    /// 0 is the realm, and the components follow.
    Field(usize),
}

impl NameRules {
    /// The error completes a sentence about the setting.
    pub fn parse(rules: &[&str], default_realm: Option<String>) -> Result<Self, String> {
        let parsed = rules.iter().enumerate().map(|(index, text)| {
            Rule::parse(text)
                .map_err(|it| format!("has an invalid rule at position {}: {it}", index + 1))
        });
        Ok(Self {
            rules: parsed.collect::<Result<_, _>>()?,
            default_realm,
        })
    }

    /// The user's name, by the first rule that applies.
    pub fn apply(&self, principal: &str) -> Result<String, &'static str> {
        let fields = fields_of(principal)
            .ok_or("the principal is neither NAME@REALM nor NAME/HOST@REALM")?;
        for rule in &self.rules {
            let name = match rule {
                Rule::Default if self.default_realm.as_deref() == Some(fields[0]) => {
                    Some(fields[1].to_owned())
                }
                Rule::Default => None,
                Rule::Custom(rule) => (rule.apply(&fields))
                    .map_err(|TooSlow| "a rule takes too long for the principal")?,
            };
            match name {
                Some(name) if name.is_empty() || name.len() > MAX_NAME_BYTES => {
                    return Err("a rule gives the principal an empty or too long name");
                }
                Some(name) if name.contains(['/', '@']) => {
                    return Err("a rule leaves a `/` or `@` in the principal's name");
                }
                Some(name) => return Ok(name),
                None => {}
            }
        }
        Err("no rule maps the principal")
    }
}

/// The realm and one or two components. A backslash escapes a separator, which the rules could not tell from a real one.
fn fields_of(principal: &str) -> Option<Vec<&str>> {
    let (name, realm) = principal.split_once('@')?;
    let fields: Vec<_> = std::iter::once(realm).chain(name.split('/')).collect();
    let is_simple = !principal.contains('\\') && !realm.contains(['/', '@']);
    (is_simple && fields.len() <= 3 && principal.len() <= MAX_NAME_BYTES).then_some(fields)
}

impl Rule {
    fn parse(text: &str) -> Result<Self, String> {
        if text == "DEFAULT" {
            return Ok(Self::Default);
        }
        let (count, rest) = (text.strip_prefix("RULE:["))
            .and_then(|it| it.split_once(':'))
            .ok_or(MALFORMED)?;
        let component_count = count.parse().map_err(|_| MALFORMED)?;
        let (format, mut rest) = rest.split_once(']').ok_or(MALFORMED)?;
        let format =
            parts(format, component_count).ok_or("its format has a `$` that names no component")?;
        let mut filter = None;
        if let Some(inside) = rest.strip_prefix('(') {
            let (pattern, after) = inside.split_once(')').ok_or(MALFORMED)?;
            filter = Some(JavaRegex::new(pattern).map_err(|it| format!("its pattern {it}"))?);
            rest = after;
        }
        let mut substitution = None;
        if let Some(inside) = rest.strip_prefix("s/") {
            let (from, after) = inside.split_once('/').ok_or(MALFORMED)?;
            let (to, after) = after.split_once('/').ok_or(MALFORMED)?;
            substitution = Some((Substitution::new(from, to)?, after.starts_with('g')));
            rest = after.strip_prefix('g').unwrap_or(after);
        }
        let change_case = match rest.strip_prefix('/').unwrap_or(rest) {
            "" => str::to_owned,
            "L" => str::to_lowercase,
            "U" => str::to_uppercase,
            _ => return Err(MALFORMED.to_owned()),
        };
        Ok(Self::Custom(Box::new(CustomRule {
            component_count,
            format,
            filter,
            substitution,
            change_case,
        })))
    }
}

fn parts(format: &str, component_count: usize) -> Option<Vec<Part>> {
    let (mut parts, mut characters) = (Vec::new(), format.chars().peekable());
    while let Some(character) = characters.next() {
        parts.push(match character {
            '$' => {
                let digits = std::iter::from_fn(|| characters.next_if(char::is_ascii_digit));
                let index = digits.collect::<String>().parse().ok();
                Part::Field(index.filter(|it| *it <= component_count)?)
            }
            _ => Part::Literal(character),
        });
    }
    Some(parts)
}

impl CustomRule {
    fn apply(&self, fields: &[&str]) -> Result<Option<String>, TooSlow> {
        if fields.len() - 1 != self.component_count {
            return Ok(None);
        }
        let mut name = String::new();
        for part in &self.format {
            match part {
                Part::Literal(character) => name.push(*character),
                Part::Field(index) => name += fields[*index],
            }
        }
        if let Some(filter) = &self.filter
            && !filter.matches(&name)?
        {
            return Ok(None);
        }
        let name = match &self.substitution {
            Some((substitution, true)) => substitution.replace_all(&name)?,
            Some((substitution, false)) => substitution.replace_first(&name)?,
            None => name,
        };
        Ok(Some((self.change_case)(&name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(rules: &str) -> Result<NameRules, String> {
        NameRules::parse(&Vec::from_iter(rules.split(',')), Some("HOME".to_owned()))
    }

    #[test]
    fn rules_map_principals_as_in_kafka() {
        let several = r"RULE:[1:$1@$0](.*@AD\.COM)s/@.*///L,RULE:[2:$1_$2](app_.*)s/\./-/g,DEFAULT";
        for (rules, principal, expected) in [
            ("DEFAULT", "alice@HOME", Ok("alice")),
            ("DEFAULT", "kafka/host@HOME", Ok("kafka")),
            ("DEFAULT", "alice@OTHER", Err("no rule")),
            ("DEFAULT", "alice@home", Err("no rule")),
            (several, "Alice@AD.COM", Ok("alice")),
            (several, "Alice@ADxCOM", Err("no rule")),
            (several, "app/a.b.c@OTHER", Ok("app_a-b-c")),
            (several, "web/a.b@HOME", Ok("web")),
            (r"RULE:[2:$2]s/\./-/", "x/a.b.c@R", Ok("a-b.c")),
            ("RULE:[1:$1]s/(.)(.*)/$2$1/U", "abc@R", Ok("BCA")),
            ("RULE:[1:$1]/U", "abc@R", Ok("ABC")),
            ("RULE:[1:$1](b)", "abc@R", Err("no rule")),
            // Later rules are not tried.
            ("RULE:[1:$1@$0],DEFAULT", "a@HOME", Err("leaves a `/`")),
            ("RULE:[1:$1]s/.*//,DEFAULT", "a@HOME", Err("empty")),
            ("DEFAULT", "a/b/c@HOME", Err("neither")),
            ("DEFAULT", r"admin\@HOME@OTHER", Err("neither")),
            ("RULE:[2:$2]", r"a\/admin@HOME", Err("neither")),
        ] {
            match (parse(rules).unwrap().apply(principal), expected) {
                (Err(found), Err(part)) => assert!(found.contains(part), "{principal}: {found}"),
                (found, _) => assert_eq!(found.as_deref().ok(), expected.ok(), "{principal}"),
            }
        }
    }

    #[test]
    fn without_a_default_realm_the_default_rule_maps_nobody() {
        let rules = NameRules::parse(&["DEFAULT"], None).unwrap();
        assert_eq!(rules.apply("alice@"), Err("no rule maps the principal"));
    }

    #[test]
    fn malformed_rules_are_refused() {
        for rules in [
            "default",
            "RULE:[:$1]",
            "RULE:[1:$1",
            "RULE:[1:$2]",
            "RULE:[1:$]",
            "RULE:[1:$1](a",
            "RULE:[1:$1]([)",
            "RULE:[1:$1]s/a/b",
            "RULE:[1:$1]s/a/b/X",
            "RULE:[1:$1] DEFAULT",
        ] {
            assert!(parse(rules).is_err(), "{rules}");
        }
    }
}
