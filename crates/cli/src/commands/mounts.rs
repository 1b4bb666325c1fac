//! `conclave secrets` and `conclave auth`: what is mounted, and its settings.

use client::{Client, Method};

use super::Answer;
use crate::args::{Auth, EngineSettings, MountMove, MountSettings, Secrets};
use crate::fault::Fault;
use crate::json::{Map, Value, json};
use crate::output::{Printer, shown, table};

/// One of the two tables of mounts.
struct Table {
    api: &'static str,
    /// One of its mounts, for people.
    mount: &'static str,
}

const SECRETS: Table = Table { api: "sys/mounts", mount: "secrets engine" };
const AUTH: Table = Table { api: "sys/auth", mount: "auth method" };

/// Runs a verb of `conclave secrets`.
pub(crate) async fn secrets(client: &Client, printer: &Printer, command: Secrets) -> Result<(), Fault> {
    match command {
        Secrets::List { detailed } => SECRETS.list(client, printer, detailed).await,
        Secrets::Enable { path, version, settings, kind } => {
            let (engine, version) = match (&*kind, version) {
                ("kv-v2", None | Some(2)) => ("kv", Some(2)),
                ("kv-v2", Some(other)) => return Err(Fault::local(format!("kv-v2 is version 2, not {other}")).cure("write kv -version=N")),
                (other, version) => (other, version),
            };
            let options = version.map_or_else(|| json!({}), |version| json!({"version": version.to_string()}));
            SECRETS.enable(client, printer, path.as_deref().unwrap_or(&kind), engine, engine_fields(&settings), options).await
        }
        Secrets::Disable { path } => SECRETS.disable(client, printer, &path).await,
        Secrets::Move(paths) => SECRETS.relocate(client, printer, &paths).await,
        Secrets::Tune { settings, path } => SECRETS.tune(client, printer, &path, engine_fields(&settings)).await,
    }
}

/// Runs a verb of `conclave auth`.
pub(crate) async fn auth(client: &Client, printer: &Printer, command: Auth) -> Result<(), Fault> {
    match command {
        Auth::List { detailed } => AUTH.list(client, printer, detailed).await,
        Auth::Enable { path, settings, kind } => {
            AUTH.enable(client, printer, path.as_deref().unwrap_or(&kind), &kind, told(&settings), json!({})).await
        }
        Auth::Disable { path } => AUTH.disable(client, printer, &path).await,
        Auth::Move(paths) => AUTH.relocate(client, printer, &paths).await,
        Auth::Tune {
            settings,
            user_lockout_threshold,
            user_lockout_duration,
            user_lockout_counter_reset_duration,
            user_lockout_disable,
            path,
        } => {
            let mut fields = told(&settings);
            let lockout = given([
                ("lockout_threshold", user_lockout_threshold.map(Value::from)),
                ("lockout_duration", user_lockout_duration.map(Value::from)),
                ("lockout_counter_reset_duration", user_lockout_counter_reset_duration.map(Value::from)),
                ("lockout_disable", user_lockout_disable.map(Value::from)),
            ]);
            if !lockout.is_empty() {
                fields.insert("user_lockout_config".to_owned(), Value::Object(lockout));
            }
            AUTH.tune(client, printer, &path, fields).await
        }
    }
}

/// What was said, as the API names it.
fn given<const N: usize>(fields: [(&str, Option<Value>); N]) -> Map<String, Value> {
    fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

fn told(settings: &MountSettings) -> Map<String, Value> {
    let text = |text: &Option<String>| text.clone().map(Value::from);
    given([
        ("description", text(&settings.description)),
        ("default_lease_ttl", text(&settings.default_lease_ttl)),
        ("max_lease_ttl", text(&settings.max_lease_ttl)),
        ("listing_visibility", text(&settings.listing_visibility)),
    ])
}

fn engine_fields(settings: &EngineSettings) -> Map<String, Value> {
    let list = |names: &Vec<String>| Value::Array(names.iter().filter(|name| !name.is_empty()).cloned().map(Value::from).collect());
    let keys = settings.allowed_managed_keys.as_ref().map(list);
    told(&settings.mount).into_iter().chain(given([("allowed_managed_keys", keys)])).collect()
}

impl Table {
    async fn list(&self, client: &Client, printer: &Printer, detailed: bool) -> Result<(), Fault> {
        let response = client.request(Method::Get, self.api).send().await;
        let data = Answer::required(&response.map_err(|error| Fault::from(error).during("list the mounts"))?)?.data;
        printer.answer(&data, &Value::Object(data.clone()), || {
            let cell = |mount: &Value, name: &str| mount.get(name).map_or_else(|| "n/a".to_owned(), shown);
            let row =
                |(path, mount): (&String, &Value)| [path.clone(), cell(mount, "type"), cell(mount, "accessor"), cell(mount, "description")];
            if detailed {
                let ttl = |mount: &Value, name: &str| mount.get("config").map_or_else(|| "n/a".to_owned(), |config| cell(config, name));
                let more = |(path, mount): (&String, &Value)| {
                    let [path, kind, accessor, description] = row((path, mount));
                    [path, kind, accessor, ttl(mount, "default_lease_ttl"), ttl(mount, "max_lease_ttl"), cell(mount, "uuid"), description]
                };
                let mut rows: Vec<[String; 7]> = data.iter().filter(|(_, mount)| mount.is_object()).map(more).collect();
                rows.sort();
                return table(["Path", "Type", "Accessor", "Default TTL", "Max TTL", "UUID", "Description"], &rows);
            }
            // On a few paths the data also stands beside the envelope; only objects are mounts.
            let mut rows: Vec<[String; 4]> = data.iter().filter(|(_, mount)| mount.is_object()).map(row).collect();
            rows.sort();
            table(["Path", "Type", "Accessor", "Description"], &rows)
        })
    }

    async fn enable(
        &self,
        client: &Client,
        printer: &Printer,
        path: &str,
        kind: &str,
        mut config: Map<String, Value>,
        options: Value,
    ) -> Result<(), Fault> {
        let path = self.path(path);
        let description = config.shift_remove("description").unwrap_or_else(|| "".into());
        let body = json!({"type": kind, "description": description, "options": options, "config": config});
        let response = client.request(Method::Post, &format!("{}/{path}", self.api)).body(&body).send().await;
        response.map_err(|error| Fault::from(error).during(&format!("mount {kind} at {path}/")))?;
        printer.done(&format!("Success! Enabled the {kind} {} at: {path}/", self.mount))
    }

    async fn disable(&self, client: &Client, printer: &Printer, path: &str) -> Result<(), Fault> {
        let path = self.path(path);
        let response = client.request(Method::Delete, &format!("{}/{path}", self.api)).idempotent().send().await;
        response.map_err(|error| Fault::from(error).during(&format!("unmount {path}/")))?;
        printer.done(&format!("Success! Disabled the {} (if it existed) at: {path}/", self.mount))
    }

    async fn tune(&self, client: &Client, printer: &Printer, path: &str, settings: Map<String, Value>) -> Result<(), Fault> {
        let path = self.path(path);
        if settings.is_empty() {
            return Err(Fault::local("no setting is named").cure(format!("current settings: conclave read {}/{path}/tune", self.api)));
        }
        let tuning = format!("{}/{path}/tune", self.api);
        let request = client.request(Method::Post, &tuning).body(&settings).idempotent();
        request.send().await.map_err(|error| Fault::from(error).during(&format!("tune {path}/")))?;
        printer.done(&format!("Success! Tuned the {} at: {path}/", self.mount))
    }

    async fn relocate(&self, client: &Client, printer: &Printer, paths: &MountMove) -> Result<(), Fault> {
        let full = |path: &str| if self.api == AUTH.api { format!("auth/{}", self.path(path)) } else { self.path(path).to_owned() };
        let (from, to) = (full(&paths.from), full(&paths.to));
        let sent = client.request(Method::Post, "sys/remount").body(&json!({ "from": from, "to": to })).send().await;
        sent.map_err(|error| Fault::from(error).during(&format!("move {from}/ to {to}/")))?;
        printer.done(&format!("Success! Moved the {} from {from}/ to {to}/", self.mount))
    }

    /// As the API has it: `auth list` shows paths without `auth/`, but people write it.
    fn path<'p>(&self, path: &'p str) -> &'p str {
        let path = path.trim_matches('/');
        if self.api == AUTH.api { path.strip_prefix("auth/").unwrap_or(path) } else { path }
    }
}
