//! Consumer groups through different peers.

use std::time::Duration;

use hcube_api::messages::frames::BatchFrame;
use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{TestHypercube, send};

/// A group of topic `t`.
struct Group<'a> {
    cube: &'a TestHypercube,
    path: &'static str,
}

impl Group<'_> {
    async fn post(&self, vertex: usize, action: &str, body: Value) -> Value {
        let received =
            send(self.cube.post(vertex, &format!("{}{action}", self.path)).body(body.to_string())).await;
        assert_eq!(received.status, 200, "{action} {body}: {}", received.text());
        received.json()
    }

    async fn describe(&self, vertex: usize) -> Value {
        send(self.cube.get(vertex, self.path)).await.json()
    }
}

async fn publish(cube: &TestHypercube, partition: u16, values: std::ops::Range<u32>) {
    let line = |value| json!({ "value": format!("{value}"), "partition": partition }).to_string() + "\n";
    let batch = cube.post(0, "/v1/topics/t/messages").header("content-type", "application/x-ndjson");
    let published = send(batch.body(values.map(line).collect::<String>())).await;
    assert_eq!(published.status, 200, "{}", published.text());
}

fn values(pulled: &Value) -> Vec<&str> {
    pulled["messages"].as_array().unwrap().iter().map(|message| message["value"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_share_the_messages_and_each_one_is_finished_once() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 2).await;
    publish(&cube, 0, 0..6).await;
    publish(&cube, 1, 6..12).await;
    let group = Group { cube: &cube, path: "/v1/topics/t/groups/billing" };
    let first = group.post(0, "/pull", json!({ "max": 10 })).await;
    assert_eq!((&first["created"], values(&first).len()), (&json!(true), 6), "{first}");
    let second = group.post(1, "/pull", json!({ "max": 10 })).await;
    assert_eq!((&second["created"], values(&second).len()), (&Value::Null, 6), "{second}");
    assert_ne!(first["messages"][0]["partition"], second["messages"][0]["partition"]);
    assert_eq!(values(&group.post(2, "/pull", json!({ "max": 10 })).await).len(), 0);
    let state = group.describe(2).await;
    assert_eq!(
        (&state["lag"], &state["in_flight"], &state["order"]),
        (&json!(12), &json!(12), &json!("partition"))
    );

    // Acknowledge at other peers: a part, then all.
    let one = &first["messages"][0]["lease"];
    assert_eq!(group.post(2, "/acks", json!({ "done": [one] })).await["lost"], json!([]));
    assert_eq!(group.describe(0).await["lag"], 11);
    let rest = group.post(1, "/pull", json!({ "done": [first["lease"], second["lease"]], "max": 10 })).await;
    assert_eq!((values(&rest).len(), &rest["lost"]), (0, &Value::Null), "{rest}");
    assert_eq!(
        group.post(0, "/acks", json!({ "done": [first["lease"]] })).await["lost"],
        json!([]),
        "repeated"
    );
    assert_eq!(group.describe(1).await["lag"], 0);

    let reset = group.post(0, "/reset", json!({ "to": "4", "partition": 1 })).await;
    assert_eq!((&reset["lag"], &reset["partitions"][1]["position"]), (&json!(2), &json!(4)));
    assert_eq!(values(&group.post(0, "/pull", json!({ "max": 10 })).await), ["10", "11"]);
    assert_eq!(group.post(0, "/reset", json!({ "to": "2020-01-01T00:00:00Z" })).await["lag"], 12);
    assert_eq!(group.post(0, "/reset", json!({ "to": "latest" })).await["lag"], 0);

    assert_eq!(send(cube.request(1, Method::DELETE, group.path)).await.status, 204);
    assert_eq!(send(cube.get(2, group.path)).await.code(), "unknown-group");
    let again = group.post(2, "/pull", json!({})).await;
    assert_eq!((&again["created"], values(&again).len()), (&json!(true), 1), "{again}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_with_many_messages_does_not_hold_up_the_others() {
    let cube = TestHypercube::new(1).await;
    cube.create("t", 2).await;
    publish(&cube, 0, 0..400).await;
    let group = Group { cube: &cube, path: "/v1/topics/t/groups/billing" };
    let mut pulled = group.post(0, "/pull", json!({ "wait": 5000 })).await;
    publish(&cube, 1, 400..401).await;
    for _ in 0..300 {
        pulled = group.post(0, "/pull", json!({ "wait": 5000, "done": [pulled["lease"]] })).await;
        if values(&pulled) == ["400"] {
            return;
        }
    }
    panic!("the message in partition 1 was not delivered: {}", group.describe(0).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_messages_are_delivered_again_until_they_are_dead() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 1).await;
    publish(&cube, 0, 0..4).await;
    let group = Group { cube: &cube, path: "/v1/topics/t/groups/jobs" };
    let settings = json!({ "order": "none", "lease_ms": 1000, "attempts": 2, "backoff_ms": [] }).to_string();
    assert_eq!(send(cube.put(1, group.path).body(settings.clone())).await.status, 201);
    assert_eq!(send(cube.put(2, group.path).body(settings)).await.status, 200);

    let all = group.post(0, "/pull", json!({ "max": 4 })).await;
    assert_eq!((values(&all).len(), &all["messages"][0]["attempt"]), (4, &json!(1)));
    let lease = |index: usize| &all["messages"][index]["lease"];
    let rejected = json!([{ "lease": lease(1), "reason": "bad JSON" }]);
    let outcome = json!({ "done": [lease(3)], "retry": [lease(0)], "dead": rejected });
    assert_eq!(group.post(1, "/acks", outcome).await["lost"], json!([]));
    let again = group.post(2, "/pull", json!({ "max": 4, "wait": 5000 })).await;
    assert_eq!((values(&again), &again["messages"][0]["attempt"]), (vec!["0"], &json!(2)), "{again}");

    // The lease of message 2 ends. Its first consumer can then finish it only until another one receives it.
    let late = group.post(2, "/pull", json!({ "max": 4, "wait": 5000 })).await;
    assert_eq!((values(&late), &late["messages"][0]["attempt"]), (vec!["2"], &json!(2)), "{late}");
    assert_eq!(group.post(0, "/acks", json!({ "done": [lease(2)] })).await["lost"], json!([lease(2)]));
    // Both have failed twice now.
    let failed = json!({ "retry": [again["lease"], late["lease"]] });
    assert_eq!(group.post(0, "/acks", failed).await["lost"], json!([]));
    let state = group.describe(0).await;
    assert_eq!((&state["lag"], &state["dead"]), (&json!(0), &json!(3)), "{state}");
    let dead = send(cube.get(1, &format!("{}/dead", group.path))).await.json();
    assert_eq!((&dead["total"], values(&dead)), (&json!(3), vec!["0", "1", "2"]));
    assert_eq!(dead["messages"][1]["reason"], "bad JSON");

    let discarded = json!({ "messages": [{ "partition": 0, "offset": 1 }] });
    assert_eq!(group.post(0, "/dead/discard", discarded).await["dead"], 2);
    let revived = group.post(0, "/dead/retry", json!({ "all": true })).await;
    assert_eq!((&revived["lag"], &revived["dead"]), (&json!(2), &json!(0)));
    let pulled = group.post(0, "/pull", json!({ "max": 4 })).await;
    assert_eq!((values(&pulled)[0], &pulled["messages"][0]["attempt"]), ("0", &json!(1)), "{pulled}");
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_consumers_receive_new_messages() {
    let cube = TestHypercube::new(3).await;
    for partitions in [1, 4] {
        cube.create("t", partitions).await;
        let group = &Group { cube: &cube, path: "/v1/topics/t/groups/waiting" };
        assert_eq!(send(cube.put(0, group.path).body(r#"{"order":"none"}"#)).await.status, 201);
        let pull = |vertex| async move { group.post(vertex, "/pull", json!({ "wait": 20_000 })).await };
        let consumers = futures_util::future::join_all((0..6).map(|consumer| pull(consumer % 3)));
        let publish = async {
            tokio::time::sleep(Duration::from_millis(300)).await;
            publish(&cube, 0, 0..4).await;
            publish(&cube, partitions - 1, 4..6).await;
        };
        let (pulled, ()) = futures_util::future::join(consumers, publish).await;
        let mut received: Vec<&str> = pulled.iter().flat_map(values).collect();
        received.sort_unstable();
        assert_eq!(received, ["0", "1", "2", "3", "4", "5"]);
        assert_eq!(send(cube.request(0, Method::DELETE, "/v1/topics/t")).await.status, 204);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_group_receives_single_messages_at_once() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 4).await;
    let group = &Group { cube: &cube, path: "/v1/topics/t/groups/idle" };
    assert_eq!(send(cube.put(0, group.path).body(r#"{"order":"none"}"#)).await.status, 201);
    let (sender, mut received) = tokio::sync::mpsc::unbounded_channel();
    let consume = |sender: tokio::sync::mpsc::UnboundedSender<String>| async move {
        let mut done = json!([]);
        loop {
            let pulled = group.post(1, "/pull", json!({ "wait": 20_000, "done": done })).await;
            done = json!([pulled["lease"]]);
            values(&pulled).iter().for_each(|value| sender.send((*value).to_owned()).unwrap());
        }
    };
    let publish_each = async {
        for number in 0..12 {
            publish(&cube, number / 6, u32::from(number)..u32::from(number) + 1).await;
            let next = tokio::time::timeout(Duration::from_secs(5), received.recv()).await;
            assert_eq!(next, Ok(Some(number.to_string())), "message {number} is late");
        }
    };
    tokio::select! {
        _ = futures_util::future::join_all((0..5).map(|_| consume(sender.clone()))) => unreachable!(),
        () = publish_each => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_disconnects_loses_no_message() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 1).await;
    let group = Group { cube: &cube, path: "/v1/topics/t/groups/g" };
    group.post(0, "/pull", json!({})).await;
    let waiting = cube.post(1, &format!("{}/pull", group.path)).body(r#"{"wait":20000}"#);
    let gone = tokio::time::timeout(Duration::from_millis(300), send(waiting)).await;
    assert!(gone.is_err(), "a pull of an empty topic returned");
    publish(&cube, 0, 0..1).await;
    // Long before the lease of the first client would end.
    let pulled =
        tokio::time::timeout(Duration::from_secs(5), group.post(2, "/pull", json!({ "wait": 20_000 }))).await;
    assert_eq!(values(&pulled.unwrap()), ["0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_binary_response_has_the_leased_messages_only() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 1).await;
    publish(&cube, 0, 0..5).await;
    let pull = |body: &str| {
        let request = cube.post(1, "/v1/topics/t/groups/g/pull").body(body.to_owned());
        send(request.header("accept", "application/vnd.hcube.batch"))
    };
    let first = pull(r#"{"max":2}"#).await;
    let lease = first.header("hcube-lease").to_owned();
    assert!(lease.starts_with("l0-") && lease.ends_with("-0-2"), "{lease}");
    assert_eq!(first.header("hcube-attempt"), "1");
    let frames = BatchFrame::all(first.body.into()).unwrap().unwrap();
    assert_eq!((frames[0].base_offset, frames[0].batch.records_count()), (0, 2));
    let second = pull(&json!({ "done": [lease], "max": 9 }).to_string()).await;
    assert!(second.header("hcube-lease").ends_with("-2-5"), "{:?}", second.headers);
    let none = pull("{}").await;
    assert!(none.body.is_empty() && !none.headers.contains_key("hcube-lease"));
}
