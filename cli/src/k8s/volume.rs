//! `hcube k8s volume`: the volume with which a client pod finds its hypercube.

use std::collections::BTreeMap;

use hcube_api::paths;
use hcube_cli_common::output::Output;
use hcube_crd::manifest::to_yaml;
use hcube_crd::names::{CA_CERTIFICATE_KEY, CLIENT_DIRECTORY, CLIENT_TOKEN_SECONDS, ObjectNames};
use serde_json::{Value, json};

use crate::k8s::args::KafkaLibrary;

/// Prints the part of a pod that mounts token, certificate authorities and address of the Hypercube.
pub fn run(names: &ObjectNames, namespace: &str, output: &Output) -> anyhow::Result<()> {
    let pod = pod(names);
    if output.is_json() {
        return output.json(&pod);
    }
    output.info(format_args!(
        "add this to the client pods in namespace {namespace}; `Client::from_env` and the hcube command find the volume"
    ));
    output.info(format_args!("for the settings of a Kafka client, add --kafka librdkafka or --kafka java"));
    output.write(to_yaml(&pod).as_bytes())
}

/// Prints the settings of a Kafka client in such a pod, as a properties file.
pub fn print_kafka(names: &ObjectNames, library: KafkaLibrary, output: &Output) -> anyhow::Result<()> {
    let url = names.client_url();
    let authority = format!("{CLIENT_DIRECTORY}/{CA_CERTIFICATE_KEY}");
    let token = format!("{CLIENT_DIRECTORY}/token");
    let mut settings = BTreeMap::from([
        ("bootstrap.servers", url.trim_start_matches("https://").to_owned()),
        ("security.protocol", "SASL_SSL".to_owned()),
        ("sasl.mechanism", "OAUTHBEARER".to_owned()),
    ]);
    let requirement = match library {
        KafkaLibrary::Librdkafka => {
            settings.extend([
                ("ssl.ca.location", authority.clone()),
                ("https.ca.location", authority),
                ("sasl.oauthbearer.method", "oidc".to_owned()),
                ("sasl.oauthbearer.grant.type", "urn:ietf:params:oauth:grant-type:jwt-bearer".to_owned()),
                ("sasl.oauthbearer.assertion.file", token),
                ("sasl.oauthbearer.token.endpoint.url", url + paths::OAUTH_TOKEN),
            ]);
            "librdkafka 2.11 or newer".to_owned()
        }
        KafkaLibrary::Java => {
            let package = "org.apache.kafka.common.security.oauthbearer";
            settings.extend([
                ("ssl.truststore.type", "PEM".to_owned()),
                ("ssl.truststore.location", authority),
                ("sasl.jaas.config", format!("{package}.OAuthBearerLoginModule required;")),
                ("sasl.login.callback.handler.class", format!("{package}.OAuthBearerLoginCallbackHandler")),
                ("sasl.oauthbearer.token.endpoint.url", format!("file://{token}")),
            ]);
            format!(
                "kafka-clients 4.1 or newer, jackson-databind, jose4j, and java -Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file://{token}"
            )
        }
    };
    if output.is_json() {
        return output.json(&settings);
    }
    let lines: String = settings.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    output.write(format!("# Needs {requirement}\n{lines}").as_bytes())
}

/// The volume and its mount, as a part of a pod.
pub fn pod(names: &ObjectNames) -> Value {
    let token = json!({
        "path": "token",
        "audience": names.audience(),
        "expirationSeconds": CLIENT_TOKEN_SECONDS,
    });
    json!({
        "spec": {
            "containers": [{
                "volumeMounts": [{"name": "hcube", "mountPath": CLIENT_DIRECTORY, "readOnly": true}],
            }],
            "volumes": [{
                "name": "hcube",
                "projected": {
                    "sources": [
                        {"serviceAccountToken": token},
                        {"configMap": {"name": names.client_config()}},
                    ],
                },
            }],
        },
    })
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Volume;

    use super::*;
    use crate::k8s::port_forward::pods::tests::names;

    #[test]
    fn volume_has_token_and_settings() {
        let volume: Volume = serde_json::from_value(pod(&names())["spec"]["volumes"][0].clone()).unwrap();
        let sources = volume.projected.unwrap().sources.unwrap();
        let token = sources[0].service_account_token.as_ref().unwrap();
        assert_eq!((token.path.as_str(), token.audience.as_deref()), ("token", Some("demo.shop.svc")));
        assert_eq!(sources[1].config_map.as_ref().unwrap().name, "hcube-demo.shop");
    }
}
