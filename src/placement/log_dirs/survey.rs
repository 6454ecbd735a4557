//! Matches the directories of `log.dirs` with those that the node had in its last run. Ids decide, so mount points may
//! be swapped.

use super::file::KnownDir;

/// What a configured path holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// Missing, or without a broker's files.
    Blank,
    Unreadable(String),
    /// The node's metadata or, at a first start, the directory that will get it.
    Metadata,
    /// Another directory of this node.
    Data {
        id: String,
        has_replicas: bool,
    },
}

/// What a configured path is in this run. The numbers are positions among the known directories.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    Known(usize),
    Failed { known: usize, reason: String },
    New,
}

/// `listed` has absolute paths. `replica_counts` is by known directory.
///
/// # Errors
/// One line that says what to do.
pub fn survey(
    listed: &[(String, Content)],
    known: &[KnownDir],
    replica_counts: &[usize],
) -> Result<Vec<Role>, String> {
    let mut roles = vec![None; listed.len()];
    let mut is_taken = vec![false; known.len()];
    for (index, (path, content)) in listed.iter().enumerate() {
        let found = match content {
            Content::Metadata => known.iter().position(|it| it.has_metadata),
            Content::Data { id, .. } => known.iter().position(|it| it.id == *id),
            Content::Blank | Content::Unreadable(_) => continue,
        };
        roles[index] = Some(match found {
            Some(found) if is_taken[found] => {
                return Err(format!(
                    "{path} is a copy of another directory in `log.dirs`: both have the id {}; take the copy out",
                    known[found].id
                ));
            }
            Some(found) => {
                is_taken[found] = true;
                Role::Known(found)
            }
            None if matches!(content, Content::Data { has_replicas, .. } if *has_replicas) => {
                return Err(format!(
                    "{path} has partitions, but this node has given that directory up, or has metadata from before it \
                     was added; take it out of `log.dirs`, or move its contents aside to use it again"
                ));
            }
            None => Role::New,
        });
    }
    // A missing directory is expected at its own path, or else at the former path of a directory that has moved.
    for is_same_path in [true, false] {
        for ((path, content), role) in listed.iter().zip(&mut roles) {
            if role.is_some() || known.iter().all(|it| it.path != *path) {
                continue;
            }
            let is_expected =
                |at: &usize| !is_taken[*at] && (known[*at].path == *path || !is_same_path);
            if let Some(absent) = (0..known.len()).find(is_expected) {
                is_taken[absent] = true;
                let reason = match content {
                    Content::Unreadable(reason) => reason.clone(),
                    _ => "it is missing or empty, as if its disk were not mounted".to_owned(),
                };
                *role = Some(Role::Failed {
                    known: absent,
                    reason,
                });
            }
        }
    }
    if let Some(left_out) = (0..known.len()).find(|at| !is_taken[*at] && replica_counts[*at] > 0) {
        let KnownDir { id, path, .. } = &known[left_out];
        return Err(format!(
            "`log.dirs` lacks the directory {path} (id {id}), which has {} replica(s) of this node; list it again. To \
             remove it, first run `ringmain disk drain`, or `ringmain disk forget` if it has failed",
            replica_counts[left_out]
        ));
    }
    let rest = listed.iter().zip(roles);
    rest.map(|((path, content), role)| match (role, content) {
        (Some(role), _) => Ok(role),
        (None, Content::Unreadable(reason)) => Err(format!(
            "the new directory {path} cannot be used: {reason}; correct that, or take it out of `log.dirs`"
        )),
        (None, _) => Ok(Role::New),
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(id: &str, has_replicas: bool) -> Content {
        Content::Data {
            id: id.to_owned(),
            has_replicas,
        }
    }

    /// Surveys against the known directories /a (with the metadata), /b and /c. /c has no replicas.
    fn roles(listed: &[(&str, Content)]) -> Result<Vec<String>, String> {
        let known = ["a", "b", "c"].map(|id| KnownDir {
            id: id.to_owned(),
            path: format!("/{id}"),
            has_metadata: id == "a",
        });
        let listed = listed.iter().map(|(at, it)| (at.to_string(), it.clone()));
        let roles = survey(&listed.collect::<Vec<_>>(), &known, &[2, 2, 0])?;
        let name = |role| match role {
            Role::Known(at) => known[at].id.clone(),
            Role::Failed { known: at, .. } => format!("failed {}", known[at].id),
            Role::New => "new".to_owned(),
        };
        Ok(roles.into_iter().map(name).collect())
    }

    #[test]
    fn ids_decide_and_paths_tell_an_unmounted_disk_from_a_new_one() {
        use Content::{Blank, Metadata};
        let b = || data("b", true);
        let broken = || Content::Unreadable("EIO".to_owned());
        let rows: [(&[_], &[&str]); 7] = [
            (&[("/a", b()), ("/b", Metadata)], &["b", "a"]),
            (&[("/x", Metadata), ("/y", b())], &["a", "b"]),
            (&[("/a", Metadata), ("/b", Blank)], &["a", "failed b"]),
            (&[("/a", broken()), ("/b", Metadata)], &["failed b", "a"]),
            (
                &[
                    ("/d", Blank),
                    ("/c", Blank),
                    ("/b", Blank),
                    ("/a", Metadata),
                ],
                &["new", "failed c", "failed b", "a"],
            ),
            (
                &[("/a", Metadata), ("/b", b()), ("/d", Blank)],
                &["a", "b", "new"],
            ),
            (
                &[("/a", Metadata), ("/b", b()), ("/d", data("d", false))],
                &["a", "b", "new"],
            ),
        ];
        for (listed, expected) in rows {
            assert_eq!(roles(listed).unwrap(), expected, "{listed:?}");
        }
    }

    #[test]
    fn what_could_lose_or_double_a_replica_is_refused() {
        use Content::{Blank, Metadata};
        let b = || data("b", true);
        let rows: [(&[_], &str); 5] = [
            (&[("/a", Metadata)], "lacks the directory /b (id b)"),
            (&[("/a", Metadata), ("/d", Blank)], "lacks the directory /b"),
            (&[("/b", b()), ("/d", b())], "/d is a copy"),
            (&[("/b", b()), ("/d", data("d", true))], "given that"),
            (
                &[
                    ("/a", Metadata),
                    ("/b", b()),
                    ("/d", Content::Unreadable("EIO".to_owned())),
                ],
                "/d cannot be used: EIO",
            ),
        ];
        for (listed, expected) in rows {
            let error = roles(listed).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
