//! A peer with TLS behind a fake API server that forwards its ports.

use futures_util::{SinkExt as _, StreamExt as _};
use hcube_api::Code;
use hcube_api::admin::{Bootstrap, BootstrapMember};
use hcube_api::messages::Start;
use hcube_api::topics::CreateTopic;
use hcube_cli_common::admin_pool::AdminPool;
use hcube_client::{Name, Record};
use hcube_core::ids::{ClusterId, Vertex};
use hcube_crd::names::CA_CERTIFICATE_KEY;
use hcube_node::config::Secret as NodeSecret;
use hcube_node::server::{Config as HttpConfig, Server};
use hcube_node::{Config, Node};
use hcube_tls::Authority;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::server::{
    ErrorResponse, Request as Upgrade, Response as Upgraded,
};

use super::*;

const TOKEN: &str = "the administration token of this test";

struct TlsPeer {
    node: Arc<Node>,
    server: Server,
    ca_certificates: String,
    _dir: TempDir,
}

impl TlsPeer {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::new("test").unwrap();
        std::fs::write(dir.path().join("ca.crt"), authority.certificates_pem()).unwrap();
        std::fs::write(dir.path().join("ca.key"), authority.key_pem()).unwrap();
        let secret = |text: &str| NodeSecret::new(text.as_bytes()).unwrap();
        let any = "127.0.0.1:0".parse().unwrap();
        let config = Config {
            peer_listen: any,
            tls_dir: Some(dir.path().to_owned()),
            ..Config::new(dir.path().join("data"), secret("the cluster secret of this test"), secret(TOKEN))
        };
        let node = Arc::new(Node::start(config).await.unwrap());
        let hosts = names().client_hosts().into_iter().chain([names().host(0)]).collect();
        let http = HttpConfig { hosts, ..HttpConfig::default() };
        let server = Server::start(Arc::clone(&node), http, any, any).await.unwrap();
        Self { node, server, ca_certificates: authority.certificates_pem().to_owned(), _dir: dir }
    }

    /// Serves one request to the API server.
    async fn serve(&self, mut stream: TcpStream) {
        // The client sends the head of a request with one write.
        let mut head = vec![0; 4096];
        let length = stream.peek(&mut head).await.unwrap();
        let head = String::from_utf8_lossy(&head[..length]).into_owned();
        let path = head.split(' ').nth(1).unwrap_or_default();
        if let Some((_, port)) = path.split_once("ports=") {
            return self.forward(stream, port.parse().unwrap()).await;
        }
        let answer = if path.ends_with("/configmaps/hcube-demo.shop") {
            json!({"metadata": {}, "data": {CA_CERTIFICATE_KEY: self.ca_certificates}})
        } else if path.contains("/serviceaccounts/default/token") {
            // Peers accept the administration token from clients too.
            let status = json!({"token": TOKEN, "expirationTimestamp": "2030-01-01T00:00:00Z"});
            json!({"metadata": {}, "spec": {"audiences": []}, "status": status})
        } else {
            json!({"apiVersion": "v1", "kind": "PodList", "metadata": {}, "items": [pod("demo-0", true, false)]})
        };
        let answer = answer.to_string();
        let response = format!(
            "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{answer}",
            answer.len()
        );
        stream.write_all(response.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
        // Closing a socket with unread data would reset the connection.
        let _ = stream.read_to_end(&mut Vec::new()).await;
    }

    /// Speaks the protocol of `kubectl port-forward`: the first byte of each message is its channel, 0 for data.
    async fn forward(&self, stream: TcpStream, port: u16) {
        #[expect(clippy::result_large_err, reason = "required by tungstenite")]
        fn accept(_: &Upgrade, mut response: Upgraded) -> Result<Upgraded, ErrorResponse> {
            let protocol = "v4.channel.k8s.io".parse().unwrap();
            response.headers_mut().insert(http::header::SEC_WEBSOCKET_PROTOCOL, protocol);
            Ok(response)
        }
        let mut socket = tokio_tungstenite::accept_hdr_async(stream, accept).await.unwrap();
        for channel in [0, 1] {
            let [low, high] = port.to_le_bytes();
            socket.send(Message::binary(vec![channel, low, high])).await.unwrap();
        }
        let address =
            if port == ADMIN_PORT { self.server.admin_address() } else { self.server.client_address() };
        let mut peer = TcpStream::connect(address).await.unwrap();
        let mut buffer = vec![0; 64 << 10];
        loop {
            tokio::select! {
                message = socket.next() => match message {
                    Some(Ok(Message::Binary(data))) => peer.write_all(&data[1..]).await.unwrap(),
                    _ => return,
                },
                read = peer.read(&mut buffer) => match read {
                    Ok(length @ 1..) => {
                        let data = [&[0], &buffer[..length]].concat();
                        if socket.send(Message::binary(data)).await.is_err() {
                            return;
                        }
                    }
                    _ => return,
                },
            }
        }
    }
}

/// Starts the peer and its API server.
async fn start() -> (Arc<TlsPeer>, kube::Client) {
    let peer = Arc::new(TlsPeer::start().await);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let served = Arc::clone(&peer);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let served = Arc::clone(&served);
            tokio::spawn(async move { served.serve(stream).await });
        }
    });
    (peer, kube::Client::try_from(kube::Config::new(url.parse().unwrap())).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_and_administration_reach_a_peer_with_tls() {
    let (peer, client) = start().await;
    let forward = PortForward::open(client.clone(), names(), "default").await.unwrap();

    let admins = AdminPool::new(&forward.admin_ports(), TOKEN).unwrap();
    let identity = admins.call(async |admin| admin.identity().await).await.unwrap();
    let founder = BootstrapMember {
        incarnation: identity.incarnation,
        vertex: Vertex(0),
        peer_address: peer.node.peer_address().to_string(),
        client_address: names().client_address(0),
        zone: String::new(),
    };
    let bootstrap = Bootstrap { cluster_id: ClusterId(1), slots: 4, replication: 1, founders: vec![founder] };
    admins.call(async |admin| admin.bootstrap(&bootstrap).await).await.unwrap();

    let hcube = forward.connection().client().unwrap();
    let topic: Name = "quakes".parse().unwrap();
    hcube.create_topic(&topic, &CreateTopic::default()).await.unwrap();
    let producer = hcube.producer(&topic).build().await.unwrap();
    let mut consumer = hcube.consumer(&topic).from(Start::Earliest).build().await.unwrap();
    for value in ["one", "two"] {
        producer.send(Record { value: value.into(), ..Record::default() }).await.unwrap();
        assert_eq!(consumer.next().await.unwrap().unwrap().record.value, value);
    }
    let metrics = peer.node.metrics().text();
    let opened = metrics.lines().find(|line| line.contains("open-publish-stream") && line.contains("count"));
    assert!(
        opened.is_some_and(|line| !line.ends_with(" 0")),
        "publish streams work through the proxy: {opened:?}"
    );

    // A client uses the new token as soon as it is renewed.
    let token = RenewableToken::new("expired").unwrap();
    let renewed = Connection { token: Some(Ok(token.clone())), ..forward.connection() }.client().unwrap();
    assert_eq!(renewed.list_topics().await.unwrap_err().code(), Some(Code::Unauthorized));
    let tokens = TokenSource::new(client.clone(), &names(), "default");
    let renewal = tokio::spawn(tokens.renew(token, Duration::from_millis(10)));
    while renewed.list_topics().await.is_err() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    renewal.abort();

    // The same holds for the certificate authorities.
    let ca = RenewableCa::new(Authority::new("old").unwrap().certificates_pem());
    let renewed = Connection { ca: Some(ca.clone()), ..forward.connection() }.client().unwrap();
    let renewal = tokio::spawn(credentials::renew_ca(client, names(), ca, Duration::from_millis(10)));
    renewed.list_topics().await.unwrap();
    renewal.abort();

    let mut connection = forward.connection();
    connection.token = None;
    let refused = connection.client().unwrap().list_topics().await.unwrap_err();
    assert_eq!(refused.code(), Some(Code::Unauthorized));
}
