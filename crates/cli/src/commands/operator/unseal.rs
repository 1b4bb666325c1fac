//! `conclave operator unseal` and `seal`: opening the cluster share by share, and closing it.

use std::time::{Duration, Instant};

use client::{Client, Method};
use serde::Serialize;

use super::share_io;
use crate::args::{Seal, Unseal};
use crate::commands::{Answer, status};
use crate::fault::Fault;
use crate::json::{Map, Value, json};
use crate::output::{self, Printer, printable, table};

/// How long a node may take to open once enough shares have come, before a person is told to look again.
const OPEN_MAX: Duration = Duration::from_secs(5);
/// How long a migration may take: a seal has 15 s to answer.
const MIGRATION_MAX: Duration = Duration::from_secs(20);
const LOOK_PAUSE: Duration = Duration::from_millis(100);
const NOT_MIGRATED: &str = "the node is unsealed, but the seals are not those of its configuration yet.\n  Either the leader still has another configuration: restart it, and unseal it with \
                            -migrate.\n  Or a seal does not answer: the leader's trace says which. Add it later:\n  conclave operator seals add NAME";
/// Exit code when a node has not confirmed that it is sealed.
const UNCONFIRMED: u8 = 2;

/// `PUT sys/unseal`, lending the share.
#[derive(Serialize)]
struct Body<'a> {
    key: &'a str,
    reset: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    migrate: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    undo_restore: bool,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    without: &'a [String],
}

/// Gives one share.
pub(super) async fn run(client: &Client, printer: &Printer, args: Unseal) -> Result<(), Fault> {
    // A share needs no token beside it: a server that is not what it seems would get both.
    let client = &client.with_token(None);
    let prompt = if args.reset { "A share, as proof (not shown): " } else { "Unseal key (not shown): " };
    let (reset, migrate, undo_restore) = (args.reset, args.migrate, args.undo_restore);
    if share_io::is_typed(args.share.as_deref()) {
        // Nobody should type a share for a node that is not there, or for another cluster.
        let status =
            async || client.request(Method::Get, "sys/seal-status").send().await.map_err(|error| Fault::from(error).during("unseal"));
        let mut response = status().await?;
        // The status is this node's own, which may lag behind the init. `sys/init` has it catch up.
        if !share_io::is(&Answer::required(&response)?.data, "initialized") && client.sys().initialized().await.unwrap_or(false) {
            response = status().await?;
        }
        let fields = Answer::required(&response)?.data;
        if !share_io::is(&fields, "initialized") {
            return Err(Fault::server("there are no shares yet: this cluster is not initialized").cure("conclave operator init"));
        }
        output::note(&where_it_goes(&fields, response.address()));
    }
    let response = share_io::give(args.share, prompt, "unseal", async |share| {
        // EXPOSE: the share goes to the server, without a copy that would stay behind.
        let body = Body { key: share.expose(), reset, migrate, undo_restore, without: &args.without };
        let request = client.request(Method::Put, "sys/unseal").body(&body);
        if reset { request.idempotent().send().await } else { request.send().await }
    });
    let response = response.await?;
    let mut fields = Answer::required(&response)?.data;
    if !reset && (printer.is_for_people() || migrate) && is_opening(&fields) {
        fields = look_again_while(is_opening, OPEN_MAX, &client.at(response.address())?, fields).await;
    }
    if migrate && is_migrating(&fields) {
        fields = look_again_while(is_migrating, MIGRATION_MAX, &client.at(response.address())?, fields).await;
    }
    status::show(printer, &fields)?;
    if migrate && is_migrating(&fields) {
        // No error: while nodes are restarted one by one, the leader may still have the old configuration.
        output::warn(NOT_MIGRATED);
    }
    printer.say(&guide(&fields, reset))
}

/// For which cluster a share is asked, at which node, and how far its holders have come.
fn where_it_goes(fields: &Map<String, Value>, address: &str) -> String {
    let (name, id) = (printable(share_io::text(fields, "cluster_name")), share_io::text(fields, "cluster_id"));
    let cluster = match id.get(..8) {
        Some(begin) => format!("{name} ({}…) at ", printable(begin)),
        None => String::new(),
    };
    let (given, needed) = (share_io::number(fields, "progress"), share_io::number(fields, "t"));
    if !share_io::is(fields, "sealed") && given == 0 {
        return format!(
            "{cluster}{address}: this node is open already. A share is of use only where another member is still sealed; Ctrl-C leaves."
        );
    }
    format!("{cluster}{address}: {given} of {needed} shares have come.")
}

/// Enough shares have come, and the node that answers has no keys yet: the coordinator hands them over.
fn is_opening(fields: &Map<String, Value>) -> bool {
    share_io::is(fields, "sealed") && share_io::number(fields, "progress") == 0
}

/// The node is unsealed, and the seals are not those of its configuration: the leader changes them after it was unsealed.
fn is_migrating(fields: &Map<String, Value>) -> bool {
    !share_io::is(fields, "sealed") && share_io::is(fields, "migration")
}

/// Asks a node for its status until that is no longer so, for at most `longest`.
async fn look_again_while(
    is_so: fn(&Map<String, Value>) -> bool,
    longest: Duration,
    node: &Client,
    mut fields: Map<String, Value>,
) -> Map<String, Value> {
    let deadline = Instant::now() + longest;
    while is_so(&fields) && Instant::now() < deadline {
        tokio::time::sleep(LOOK_PAUSE).await;
        if let Ok(response) = node.request(Method::Get, "sys/seal-status").send().await
            && let Ok(answer) = Answer::required(&response)
        {
            fields = answer.data;
        }
    }
    fields
}

/// What happens next, who has to come, and how to check.
fn guide(fields: &Map<String, Value>, was_reset: bool) -> String {
    let (given, needed) = (share_io::number(fields, "progress"), share_io::number(fields, "t"));
    let is_open = !share_io::is(fields, "sealed");
    if was_reset {
        return "\nThe shares that were given are thrown away. Begin anew, at any node:\n  conclave operator unseal\n".to_owned();
    }
    // Other members, while the node that answers is open.
    let sealed = share_io::texts(fields, "sealed_members");
    if is_open && sealed.is_empty() {
        return "\nThe cluster is open. Each node that can be reached opens within moments; see which have:\n  conclave status\n"
            .to_owned();
    }
    let closed = if is_open { format!("This node is open. Sealed: {}.\n", sealed.join(", ")) } else { String::new() };
    if given == 0 && is_open {
        return format!(
            "\nEnough shares have come to open every node.\n{closed}It opens once it has what the others have. Look again:\n  conclave status\n"
        );
    }
    if given == 0 {
        return "\nEnough shares have come, and this node is not open yet. Look again; its trace says what it waits for:\n  conclave status\n".to_owned();
    }
    let left = needed.saturating_sub(given);
    format!(
        "\n{closed}{given} of {needed} shares have come; {left} more {} needed.\n{}Next, another holder does this, at any node:\n  conclave operator unseal\nCheck:\n  conclave status\n",
        if left == 1 { "is" } else { "are" },
        share_io::who(fields),
    )
}

/// Seals every node, or one.
pub(super) async fn seal(client: &Client, printer: &Printer, args: &Seal) -> Result<(), Fault> {
    match &args.node {
        Some(node) => seal_one(client, printer, node).await,
        None => seal_all(client, printer).await,
    }
}

async fn seal_all(client: &Client, printer: &Printer) -> Result<(), Fault> {
    let request = client.request(Method::Put, "sys/seal").body(&json!({ "report": true })).idempotent();
    let response = match request.send().await {
        Err(error) if error.is_sealed() => {
            // A sealed node does not know how the others are.
            return printer
                .done("Already sealed, as far as the nodes tell that were asked. Another one is asked by -address: conclave status.");
        }
        response => response.map_err(|error| Fault::from(error).during("seal"))?,
    };
    // Vault and OpenBao, and a node of an older version, answer nothing.
    let Some(answer) = Answer::of(&response)? else { return printer.done("Success! The cluster is sealed.") };
    let nodes = answer.data.get("nodes").and_then(Value::as_array).cloned().unwrap_or_default();
    let id = |node: &Value| node.get("node_id").and_then(Value::as_str).map(printable).unwrap_or_default();
    let confirmed = |node: &Value| node.get("confirmed") == Some(&Value::Bool(true));
    let is_open = |node: &Value| node.get("state").and_then(Value::as_str) == Some("not_reached");
    share_io::show(printer, &answer.data, || {
        let state = |node| match (confirmed(node), is_open(node)) {
            (true, _) => "sealed",
            (false, false) => "not confirmed",
            (false, true) => "not reached",
        };
        let rows: Vec<[String; 2]> = nodes.iter().map(|node| [id(node), state(node).to_owned()]).collect();
        table(["Node", "State"], &rows)
    })?;
    let open: Vec<String> = nodes.iter().filter(|node| is_open(node)).map(id).collect();
    if !open.is_empty() {
        return Err(Fault::server(format!("there is no quorum, and {} could not be asked: they may be open", open.join(", ")))
            .cure("seal each of them at itself (conclave operator seal -node=…, with its address), or stop its process")
            .with_code(UNCONFIRMED));
    }
    let silent: Vec<String> = nodes.iter().filter(|node| !confirmed(node)).map(id).collect();
    if silent.is_empty() {
        return printer.say("\nSuccess! Every node is sealed, and holds no key. A quorum opens them again:\n  conclave operator unseal\n");
    }
    Err(Fault::server(format!("the cluster is sealed, but of {} nobody has heard that it is", silent.join(", ")))
        .cure("a node that is cut off seals itself when it reaches the others again; stop its process if you must be sure now")
        .with_code(UNCONFIRMED))
}

/// A node seals itself. If it is not the one that was asked it is found first; where there is no quorum to ask for it, the refusal tells its
/// address.
async fn seal_one(client: &Client, printer: &Printer, node: &str) -> Result<(), Fault> {
    let during = |error| Fault::from(error).during("seal one node");
    let body = json!({ "node": node });
    let ask = async |client: &Client| client.request(Method::Put, "sys/seal").body(&body).idempotent().send().await.map(drop);
    if let Err(refusal) = ask(client).await {
        let Ok(members) = client.request(Method::Get, "sys/ha-status").send().await else { return Err(during(refusal)) };
        let members = Answer::required(&members)?.data;
        ask(&client.at_member(&address_of(&members, node)?)?).await.map_err(during)?;
    }
    printer.done(&format!("Success! {node} is sealed. The others are not; it opens again with a quorum of shares."))
}

fn address_of(members: &Map<String, Value>, node: &str) -> Result<String, Fault> {
    let nodes = members.get("nodes").and_then(Value::as_array).into_iter().flatten();
    let mut ids = Vec::new();
    for member in nodes {
        let id = member.get("node_id").and_then(Value::as_str).unwrap_or_default();
        match member.get("api_address").and_then(Value::as_str) {
            Some(address) if id == node => return Ok(address.to_owned()),
            _ => ids.push(id),
        }
    }
    Err(Fault::local(format!("no member is called {node:?}")).cure(format!("the members are {}", ids.join(", "))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(value: Value) -> Map<String, Value> {
        value.as_object().cloned().unwrap()
    }

    #[test]
    fn a_holder_is_told_what_happens_next() {
        let waiting = json!({"sealed": true, "t": 3, "progress": 1, "holders_present": ["Ada"], "holders_missing": ["Grace", "Alan"]});
        for (answer, was_reset, says) in [
            (waiting, false, "1 of 3 shares have come; 2 more are needed.\nHave come: Ada.\nCan still come: Grace, Alan.\n"),
            (json!({"sealed": true, "t": 3, "progress": 2}), false, "2 of 3 shares have come; 1 more is needed."),
            (json!({"sealed": false, "t": 3, "progress": 0}), false, "The cluster is open."),
            (
                json!({"sealed": false, "t": 3, "progress": 1, "sealed_members": ["n2", "n3"]}),
                false,
                "Sealed: n2, n3.\n1 of 3 shares have come",
            ),
            (json!({"sealed": false, "t": 3, "progress": 0, "sealed_members": ["n3"]}), false, "Sealed: n3.\nIt opens once"),
            (json!({"sealed": true, "t": 3, "progress": 0}), true, "thrown away"),
            (json!({"sealed": true, "t": 3, "progress": 0}), false, "not open yet"),
        ] {
            let text = guide(&fields(answer), was_reset);
            assert!(text.contains(says), "{text}");
        }
    }

    #[test]
    fn a_holder_sees_first_where_the_share_goes() {
        let status = fields(json!({"cluster_name": "production", "cluster_id": "4da4b6ca-0000", "t": 3, "progress": 1, "sealed": true}));
        let text = where_it_goes(&status, "https://node1:8200");
        assert_eq!(text, "production (4da4b6ca…) at https://node1:8200: 1 of 3 shares have come.");
        assert_eq!(
            where_it_goes(&fields(json!({"t": 3, "sealed": true})), "http://a"),
            "http://a: 0 of 3 shares have come.",
            "Vault tells no name"
        );
    }

    #[test]
    fn a_node_is_found_by_its_id_only() {
        let members =
            fields(json!({"nodes": [{"node_id": "n1", "api_address": "http://a"}, {"node_id": "n2", "api_address": "http://b"}]}));
        assert_eq!(address_of(&members, "n2").unwrap(), "http://b");
        assert!(address_of(&members, "n3").unwrap_err().to_string().contains("n1, n2"));
    }
}
