//! Members come, go, get and lose their votes while clients write: no acknowledged write is lost, and every change is asked for at whichever
//! node is at hand.

use std::time::{Duration, Instant};

use client::Method;
use serde_json::{Value, json};
use tests::raw::request;
use tests::{Cluster, Command, Load, Steady, eventually};
use tokio::time::sleep;

const CHANGE_MAX: Duration = Duration::from_secs(120);
/// How long a client may be kept waiting by a change, retries and all.
const PROGRESS_MAX: Duration = Duration::from_secs(60);

/// Runs a command of the members at a node.
fn at(cluster: &Cluster, node: usize, words: &str) -> Command {
    let command = Command::new("operator").to(&cluster.nodes[node].api_address(), &cluster.keys().root_token);
    words.split_whitespace().fold(command, Command::arg)
}

/// Each member: its id, `L` for the leader, `V` for a voter, `l` for a learner, `n` for a non-voter.
fn shown(cluster: &Cluster, node: usize) -> Vec<String> {
    let members = at(cluster, node, "members -format=json").run().expect_code(0).json();
    let role = |member: &Value| match (member["active_node"].as_bool(), member["role"].as_str()) {
        (Some(true), _) => 'L',
        (_, Some("voter")) => 'V',
        (_, Some("learner")) => 'l',
        _ => 'n',
    };
    members["nodes"].as_array().unwrap().iter().map(|member| format!("{}{}", member["node_id"].as_str().unwrap(), role(member))).collect()
}

fn leader(cluster: &Cluster, node: usize) -> usize {
    let leader = shown(cluster, node).iter().position(|member| member.ends_with('L')).expect("somebody leads");
    let id = shown(cluster, node)[leader].trim_end_matches('L').to_owned();
    cluster.nodes.iter().position(|node| node.id.as_str() == id).expect("a node of this cluster")
}

async fn await_member(cluster: &Cluster, node: usize, member: &str) {
    eventually("the members are as expected", CHANGE_MAX, async || {
        let members = tokio::task::block_in_place(|| shown(cluster, node));
        if members.iter().any(|shown| shown == member) { Ok(()) } else { Err(format!("{members:?}, not {member}")) }
    })
    .await;
}

/// Clients of two kinds while members change: such as know every node and retry as the SDK does, of whose requests none may fail; and such as
/// know one node each, which remember what was acknowledged.
struct Clients {
    steady: Steady,
    load: Load,
}

impl Clients {
    /// `pinned`: the nodes that one client each knows alone.
    fn start(cluster: &Cluster, pinned: &[usize]) -> Clients {
        let load = Load::start_at(cluster, pinned.iter().copied(), 1);
        Clients { steady: Steady::start(cluster, cluster.nodes.len()), load }
    }

    /// Between two changes: every client has written and read since the last.
    async fn go_on(&self) {
        self.steady.await_progress(PROGRESS_MAX).await;
    }

    /// No request has failed, and no acknowledged write is lost; read at `asked`.
    async fn finish(self, cluster: &Cluster, asked: usize) {
        let (samples, report) = (self.steady.stop().await, self.load.stop().await);
        println!(
            "{} requests by clients that know every node, p99 of writes {:?}; {} writes and {} reads at one node each, failures: {:?}",
            samples.0.len(),
            samples.percentile(true, 99),
            report.writes.len(),
            report.reads.len(),
            report.failures_by_text()
        );
        assert!(samples.failures().is_empty(), "{:?}", samples.failures());
        report.assert_all_kept(&cluster.client_at(asked)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_change_of_the_members_under_load_fails_no_request_and_loses_no_acknowledged_write() {
    let cluster = Cluster::builder().nodes(5).open().await;
    let clients = Clients::start(&cluster, &[0, 1, 2, 3, 4]);
    let run = async |node: usize, words: &str| {
        tokio::task::block_in_place(|| at(&cluster, node, words).run().expect_code(0));
        clients.go_on().await;
    };
    run(0, "raft autopilot set-config -server-stabilization-time=1s").await;

    // Whoever does not lead, so that the nodes that are asked go on to be members.
    let first = leader(&cluster, 0);
    let others: Vec<usize> = (0..5).filter(|node| *node != first).collect();
    let [asked, _, demoted, removed] = others[..] else { unreachable!("four of five do not lead") };
    let id = |node: usize| cluster.nodes[node].id.as_str();

    run(asked, &format!("members demote {}", id(demoted))).await;
    assert!(shown(&cluster, first).contains(&format!("{}n", id(demoted))));
    run(first, &format!("raft remove-peer {}", id(removed))).await;
    assert_eq!(shown(&cluster, asked).len(), 4);
    run(asked, &format!("raft promote {}", id(demoted))).await;
    assert!(shown(&cluster, first).contains(&format!("{}V", id(demoted))));

    // It comes back with the log that it has, and autopilot gives it its vote.
    let place = format!("-cluster-addr={} -api-addr={}", cluster.nodes[removed].cluster_address(), cluster.nodes[removed].api_address());
    run(asked, &format!("members add {} {place}", id(removed))).await;
    await_member(&cluster, first, &format!("{}V", id(removed))).await;

    // The leader goes as well, whoever takes over.
    run(asked, "step-down").await;
    let second = leader(&cluster, asked);
    assert_ne!(second, first);
    run(second, &format!("members transfer {}", id(first))).await;
    assert_eq!(leader(&cluster, asked), first);
    run(asked, &format!("members remove {}", id(demoted))).await;
    let place = format!("-cluster-addr={} -api-addr={}", cluster.nodes[demoted].cluster_address(), cluster.nodes[demoted].api_address());
    run(asked, &format!("members add {} {place} -non-voter", id(demoted))).await;
    run(asked, &format!("members replace {} {}", id(first), id(demoted))).await;
    let members = shown(&cluster, asked);
    // It may have been chosen to lead.
    let votes = ['V', 'L'].iter().any(|role| members.contains(&format!("{}{role}", id(demoted))));
    assert!(members.len() == 4 && votes && !members.iter().any(|member| member.starts_with(id(first))), "{members:?}");

    let health = tokio::task::block_in_place(|| at(&cluster, asked, "raft autopilot state -format=json").run().expect_code(0).json());
    assert_eq!(health["data"]["voters"].as_array().map(Vec::len), Some(4), "{health}");
    clients.finish(&cluster, asked).await;
}

/// As a cluster is moved to new machines: one node after the other joins, is opened, and takes the place of an old one.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_join_under_load_take_the_places_of_others() {
    let mut cluster = Cluster::builder().managed("").nodes(5).start().await;
    cluster.init().await;
    cluster.unseal_at(&[0]).await;
    cluster.mount("secret").await;
    let join = async |cluster: &Cluster, node: usize| {
        let id = &cluster.nodes[node].id;
        let words = format!("join-token -format=json -node-id={id}");
        let made = tokio::task::block_in_place(|| at(cluster, 0, &words).run().expect_code(0).json());
        cluster.nodes[node].give_join_token(made["join_token"].as_str().expect("a token is text"));
        await_member(cluster, 0, &format!("{id}V")).await;
        // At a node that is open already. That takes no share while it cannot reach the sealed one.
        eventually(&format!("{id} is open"), CHANGE_MAX, async || {
            cluster.unseal_at(&[0]).await;
            let status = cluster.client_at(node).sys().seal_status().await.map_err(|error| error.to_string())?;
            if status.sealed { Err("it is sealed".to_owned()) } else { Ok(()) }
        })
        .await;
    };
    join(&cluster, 1).await;
    join(&cluster, 2).await;
    let clients = Clients::start(&cluster, &[0]);
    clients.go_on().await;
    for (joins, goes) in [(3, 1), (4, 2)] {
        join(&cluster, joins).await;
        clients.go_on().await;
        let words = format!("members remove {}", cluster.nodes[goes].id);
        tokio::task::block_in_place(|| at(&cluster, 0, &words).run().expect_code(0));
        clients.go_on().await;
    }
    let members = shown(&cluster, 0);
    assert_eq!(members.iter().map(|member| &member[..2]).collect::<Vec<_>>(), ["n1", "n4", "n5"]);
    // Those that went know it, and send clients away without keeping them.
    for gone in [1, 2] {
        let port = cluster.nodes[gone].api_port;
        let token = format!("X-Vault-Token: {}", cluster.keys().root_token);
        eventually("a removed node is no place for a load balancer", CHANGE_MAX, async || {
            let health = request(port, "GET /v1/sys/health", &[], "");
            if health.status == 429 { Ok(()) } else { Err(format!("{health:?}")) }
        })
        .await;
        let asked = Instant::now();
        let answer = request(port, "GET /v1/secret/data/steady/0", &[&token], "");
        assert!(answer.status == 503 && asked.elapsed() < Duration::from_secs(2), "{:?}: {answer:?}", asked.elapsed());
    }
    clients.finish(&cluster, 4).await;
    cluster.assert_sound();
}

/// A minute is the least after which a member can count as dead.
#[tokio::test(flavor = "multi_thread")]
async fn a_dead_member_is_removed_by_itself_where_that_is_turned_on() {
    let vaults_keys = "autopilot_reconcile_interval = \"10s\"\n  autopilot_update_interval = \"2s\"";
    let mut cluster = Cluster::builder().nodes(4).storage(vaults_keys).open().await;
    let settings = "raft autopilot set-config -cleanup-dead-servers -min-quorum=3 -dead-server-last-contact-threshold=1m";
    tokio::task::block_in_place(|| at(&cluster, 0, settings).run().expect_code(0));
    let leader = leader(&cluster, 0);
    let (dead, asked) = ((leader + 1) % 4, (leader + 2) % 4);
    cluster.nodes[dead].kill();
    let killed = Instant::now();
    eventually("the dead member is removed", Duration::from_secs(100), async || {
        let members = tokio::task::block_in_place(|| shown(&cluster, asked));
        if members.len() == 3 && !members.iter().any(|member| member.starts_with(&cluster.nodes[dead].id)) {
            Ok(())
        } else {
            Err(members.join(" "))
        }
    })
    .await;
    assert!(killed.elapsed() > Duration::from_secs(55), "removed after {:?}", killed.elapsed());
    // Of three nobody is removed: too few would be left.
    cluster.nodes[leader].await_trace("autopilot changes the members").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_would_harm_the_cluster_is_refused_with_a_cure() {
    let mut cluster = Cluster::builder().open().await;
    let leader = cluster.leader().await;
    let (other, dead) = ((leader + 1) % 3, (leader + 2) % 3);
    let refused = |words: String, code: i32, text: &str| {
        let said = tokio::task::block_in_place(|| at(&cluster, other, &words).run().expect_code(code));
        assert!(said.stderr.contains(text), "{words}: {}", said.stderr);
    };
    refused("members remove nobody".into(), 2, "nobody is no member of this cluster");
    refused("raft promote nobody".into(), 2, "nobody is no member of this cluster");
    refused(format!("members add n9 -api-addr=https://h:1 -cluster-addr={}", cluster.nodes[0].cluster_address()), 2, "already");
    tokio::task::block_in_place(|| at(&cluster, other, "members health").run().expect_code(0));

    let (other_id, dead_id) = (cluster.nodes[other].id.to_string(), cluster.nodes[dead].id.to_string());
    cluster.nodes[dead].kill();
    sleep(Duration::from_secs(3)).await;
    let refused = |words: String, code: i32, text: &str| {
        let said = tokio::task::block_in_place(|| at(&cluster, other, &words).run().expect_code(code));
        assert!(said.stderr.contains(text), "{words}: {}", said.stderr);
    };
    refused(format!("members remove {other_id}"), 2, "can be reached");
    refused(format!("members transfer {dead_id}"), 2, "cannot be reached");
    let fields = |path: &str| {
        let client = cluster.client_at(other);
        let path = path.to_owned();
        async move { client.request(Method::Get, &path).send().await.unwrap().json::<Value>().unwrap()["data"].clone() }
    };
    let state = fields("sys/storage/raft/autopilot/state").await;
    assert_eq!((&state["servers"].as_object().unwrap().len().into(), &state["failure_tolerance"]), (&json!(3), &json!(1)));
    tokio::task::block_in_place(|| at(&cluster, other, &format!("raft remove-peer {dead_id}")).run().expect_code(0));
    let configuration = fields("sys/storage/raft/configuration").await;
    assert_eq!(configuration["config"]["servers"].as_array().unwrap().len(), 2, "{configuration}");
}
