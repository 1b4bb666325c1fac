//! The endpoints of KV, version 2, and what is answered where there is none.

use backend::route::{Field, FieldKind, ResolveError, Route, delete, find, list, patch, read, scan, write};
use backend::{Answer, Error, Operation, Outcome, planned};
use types::Path;
use types::capability::Verb;

use super::{config, data, metadata, subkeys, versions};

const PATH: &[Field] = &[Field::required("path", FieldKind::Text, "The secret's path.")];
const FOLDER: &[Field] = &[Field::required("path", FieldKind::Text, "The secret's path; for lists: the folder.")];

/// All endpoints.
pub(super) static ROUTES: &[Route] = &[
    Route::new("config", "The settings of the whole mount.", &[], &[read::<config::Read>(), write::<config::Write>()]),
    Route::new(
        "data/{path...}",
        "A secret's data. Each write creates a new version and keeps the older ones, up to a number that mount and secret set.",
        PATH,
        &[read::<data::Read>(), write::<data::Write>(), patch::<data::Patch>(), delete::<versions::DeleteNewest>()],
    )
    .with_large_body(),
    Route::new("delete/{path...}", "Deletion of chosen versions.", PATH, &[write::<versions::Delete>()]),
    Route::new("undelete/{path...}", "Restoration of deleted versions.", PATH, &[write::<versions::Undelete>()]),
    Route::new("destroy/{path...}", "Destruction of chosen versions.", PATH, &[write::<versions::Destroy>()]),
    Route::new("subkeys/{path...}", "The names in a secret's data, without its values.", PATH, &[read::<subkeys::Read>()]),
    Route::new("metadata", "The names of all secrets.", &[], &[list::<metadata::List>(), scan::<metadata::Scan>()]),
    Route::new(
        "metadata/{path...}",
        "All of a secret but its data: its versions, its settings and notes on it.",
        FOLDER,
        &[
            read::<metadata::Read>(),
            write::<metadata::Write>(),
            patch::<metadata::Patch>(),
            delete::<metadata::Delete>(),
            list::<metadata::List>(),
            scan::<metadata::Scan>(),
        ],
    ),
    Route::new(
        "detailed-metadata",
        "The names of all secrets, with the metadata of each.",
        &[],
        &[list::<metadata::ListDetailed>(), scan::<metadata::ScanDetailed>()],
    ),
    Route::new(
        "detailed-metadata/{path...}",
        "The names of a folder's secrets, with the metadata of each.",
        &[Field::required("path", FieldKind::Text, "The folder.")],
        &[list::<metadata::ListDetailed>(), scan::<metadata::ScanDetailed>()],
    ),
];

const ADVICE_AREA: &str = "KV version 2 has no such path: secrets are below data/, subkeys/, metadata/ and detailed-metadata/, versions below \
                           delete/, undelete/ and destroy/, and settings at config";
const ADVICE_ROOT: &str = "this path names no secret: write its name after the slash (LIST metadata/ shows the names)";
const ADVICE_FOLDER: &str = "a path ending in '/' names no secret";

/// Answers a request that no route takes. A path that cannot exist is not found, with advice where to look, as in Vault.
pub(super) fn unresolved(verb: Verb, path: &Path, error: ResolveError) -> Result<Box<dyn Operation>, Error> {
    let is_list = matches!(verb, Verb::List | Verb::Scan);
    let nowhere = |advice: &'static str| Ok(planned(move |_| Ok(Outcome::answer(Answer::NotFound).with_warning(advice))));
    if path.is_folder() && !path.is_root() && matches!(verb, Verb::Write | Verb::Patch) {
        return Err(Error::Invalid("cannot write to a path ending in '/'".to_owned()));
    }
    match error {
        ResolveError::NoRoute if !is_area(path) => nowhere(ADVICE_AREA),
        ResolveError::NoRoute if is_list => Err(Error::UnsupportedOperation),
        ResolveError::NoRoute => nowhere(ADVICE_ROOT),
        ResolveError::Folder { verb: Verb::Delete } => {
            Err(Error::Invalid("cannot delete a path ending in '/' (leave the slash out)".to_owned()))
        }
        // A folder holds no data of its own.
        ResolveError::Folder { .. } => nowhere(ADVICE_FOLDER),
        ResolveError::NoMethod => match find(ROUTES, path) {
            // What is at the path itself is all that exists there: nothing to list, and nothing but a list.
            Some((route, _)) if route.parameters.is_empty() && is_list => nowhere(ADVICE_AREA),
            Some((route, _)) if route.parameters.is_empty() && route.method(Verb::List).is_some() => nowhere(ADVICE_ROOT),
            _ => Err(Error::UnsupportedOperation),
        },
    }
}

/// Whether secrets lie below this path.
fn is_area(path: &Path) -> bool {
    let path = path.as_str().trim_end_matches('/');
    ROUTES.iter().any(|route| route.pattern.strip_prefix(path).is_some_and(|rest| rest.starts_with("/{")))
}

#[cfg(test)]
mod tests {
    use super::ROUTES;
    use crate::testing::{START_TEXT, kv, version};

    #[test]
    fn the_table_is_well_formed() {
        assert_eq!(backend::route::check(ROUTES), Vec::<String>::new());
    }

    #[test]
    fn paths_and_verbs_that_are_not_there() {
        let mount = kv();
        let slash = "cannot write to a path ending in '/'";
        for (line, status, want) in [
            ("GET foo", 404, ""),
            ("GET foo/bar", 404, ""),
            ("POST foo/bar", 404, ""),
            ("LIST foo", 404, ""),
            ("GET ", 404, ""),
            ("LIST ", 404, ""),
            ("GET data", 404, ""),
            ("GET data/", 404, ""),
            ("GET data/a/", 404, ""),
            ("GET metadata", 404, ""),
            ("GET metadata/", 404, ""),
            ("POST data", 404, ""),
            ("POST delete", 404, ""),
            ("DELETE metadata", 404, ""),
            ("LIST config", 404, ""),
            ("GET config/", 404, ""),
            ("GET config/x", 404, ""),
            ("GET dataa/x", 404, ""),
            ("LIST data", 405, "unsupported operation"),
            ("LIST data/a", 405, "unsupported operation"),
            ("SCAN data", 405, "unsupported operation"),
            ("SCAN ", 404, ""),
            ("SCAN config", 404, ""),
            ("SCAN metadata", 404, ""),
            ("GET detailed-metadata", 404, ""),
            ("GET detailed-metadata/a", 405, "unsupported operation"),
            ("GET subkeys", 404, ""),
            ("GET subkeys/a/", 404, ""),
            ("LIST subkeys", 405, "unsupported operation"),
            ("LIST subkeys/a", 405, "unsupported operation"),
            ("POST subkeys/a", 405, "unsupported operation"),
            ("GET delete/a", 405, "unsupported operation"),
            ("GET undelete/a", 405, "unsupported operation"),
            ("DELETE destroy/a", 405, "unsupported operation"),
            ("DELETE config", 405, "unsupported operation"),
            ("PATCH config", 405, "unsupported operation"),
            ("POST data/", 400, slash),
            ("POST data/a/", 400, slash),
            ("PATCH data/a/", 400, slash),
            ("POST metadata/", 400, slash),
            ("POST destroy/a/", 400, slash),
            ("POST config/", 400, slash),
            ("DELETE data/a/", 400, "cannot delete a path ending in '/' (leave the slash out)"),
            ("DELETE metadata/a/", 400, "cannot delete a path ending in '/' (leave the slash out)"),
        ] {
            mount.check(line, "", status, want);
        }
        assert_eq!(mount.send("GET foo", "").warnings, [super::ADVICE_AREA]);
        assert_eq!(mount.send("GET data", "").warnings, [super::ADVICE_ROOT]);
        assert!(mount.send("GET data/a", "").warnings.is_empty());
    }

    #[test]
    fn a_write_creates_while_there_is_no_metadata() {
        let mount = kv();
        let is_create = |line: &str, body: &str| mount.parse(line, body).ok().unwrap().is_create(&mount.context(&mount.view())).unwrap();
        let (data, metadata) = (r#"{"data":{}}"#, r#"{"max_versions":5}"#);
        assert_eq!(is_create("POST data/a", data), Some(true));
        assert_eq!(is_create("POST metadata/a", metadata), Some(true));
        for (line, body) in [("POST data/a", data), ("DELETE data/a", ""), ("POST destroy/a", r#"{"versions":[1]}"#)] {
            mount.send(line, body);
            assert_eq!(is_create("POST data/a", data), Some(false), "after {line}");
            assert_eq!(is_create("POST metadata/a", metadata), Some(false), "after {line}");
            assert_eq!(is_create("POST data/a/b", data), Some(true));
        }
        for (line, body) in [
            ("POST config", "{}"),
            ("POST delete/b", r#"{"versions":[1]}"#),
            ("POST undelete/b", r#"{"versions":[1]}"#),
            ("POST destroy/b", r#"{"versions":[1]}"#),
            ("PATCH data/b", data),
            ("PATCH metadata/b", "{}"),
            ("GET data/b", ""),
            ("GET foo", ""),
        ] {
            assert_eq!(is_create(line, body), None, "{line}");
        }
    }

    #[test]
    fn no_answer_holds_what_is_elsewhere() {
        let mount = kv();
        for path in ["canary-name", "b/canary-name", "b/c/canary-name", "d"] {
            mount.send(&format!("POST data/{path}"), r#"{"data":{"canary-key":"canary-value"}}"#);
            mount.send(&format!("POST metadata/{path}"), r#"{"custom_metadata":{"canary-key":"canary-value"}}"#);
        }
        mount.check("POST data/b", r#"{"data":{}}"#, 200, &version(1, START_TEXT, "", false));
        for line in [
            "GET data/b",
            "GET data/b?version=2",
            "GET data/b/c",
            "GET data/x",
            "PATCH data/b",
            "POST data/b",
            "POST metadata/b",
            "GET metadata/b",
            "GET config",
            "LIST metadata/x",
            "DELETE data/b",
            "GET data/b",
            "POST undelete/b",
            "POST destroy/b",
            "GET data/b",
            "DELETE metadata/b",
            "GET b",
        ] {
            let answer = mount.send(line, r#"{"data":{"k":1},"max_versions":3,"versions":[1]}"#);
            assert!(!answer.body.contains("canary"), "{line}: {answer:?}");
        }
    }

    #[test]
    fn no_error_holds_what_was_sent() {
        let mount = kv();
        mount.send("POST data/a", r#"{"data":{"n":1}}"#);
        let canary = "\"canary\"";
        for (line, body) in [
            ("POST data/a", format!(r#"{{"data":{canary}}}"#)),
            ("POST data/a", format!(r#"{{"data":[{canary}]}}"#)),
            ("POST data/a", format!(r#"{{"data":{{{canary}:1}},"options":{{"cas":{canary}}}}}"#)),
            ("POST data/a", format!(r#"{{"data":{{{canary}:1}},"options":{{"cas":7}}}}"#)),
            ("POST data/a", format!(r#"{{"data":{{{canary}}}}}"#)),
            ("POST data/a", "canary".to_owned()),
            ("POST data/a", canary.to_owned()),
            ("PATCH data/a", format!(r#"{{"data":{{{canary}:{{"\ud800":1}}}}}}"#)),
            ("POST delete/a", format!(r#"{{"versions":[{canary}]}}"#)),
            ("POST config", format!(r#"{{"max_versions":{canary}}}"#)),
            ("POST config", format!(r#"{{"delete_version_after":{canary}}}"#)),
            ("POST config", format!(r#"{{"cas_required":{canary}}}"#)),
            ("POST metadata/a", format!(r#"{{"custom_metadata":{canary}}}"#)),
            ("POST metadata/a", format!(r#"{{"custom_metadata":{{{canary}:""}}}}"#)),
            ("POST metadata/a", r#"{"custom_metadata":{"canary\n":"canary\n"}}"#.to_owned()),
            ("GET data/a?version=canary", String::new()),
            ("LIST metadata?limit=canary", String::new()),
        ] {
            let answer = mount.send(line, &body);
            assert_eq!(answer.status, 400, "{line} {body}");
            assert!(!answer.body.contains("canary"), "{line}: {}", answer.body);
        }
    }
}
