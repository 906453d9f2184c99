//! Tips for commands and options that other tools have, and that `hcube` writes differently.

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory as _, Error};
use hcube_api::Code;

use super::Cli;
use super::position::parse_position;
use crate::topics::backup::args::RESTORE_ARCHIVE;

/// Commands, what users of other tools write after them, and the tip. `*` is any command. The first match wins.
const TIPS: &[(&str, &str, &str)] = &[
    // Commands of kubectl begin with a verb.
    ("hcube", "list ls", "use `hcube topic list`, `hcube group list` or `hcube cluster status`"),
    ("hcube", "create add new", "use `hcube topic create TOPIC`"),
    ("hcube", "describe show", "use `hcube topic describe TOPIC`"),
    (
        "hcube",
        "update upgrade",
        "for a topic, use `hcube topic alter TOPIC`; for hcube itself, see \"Upgrade\" in docs/servers.md or docs/kubernetes.md",
    ),
    ("hcube", "alter edit", "use `hcube topic alter TOPIC`"),
    ("hcube", "delete del remove rm", "use `hcube topic delete TOPIC`, or `hcube unset TOPIC KEY`"),
    (
        "hcube",
        "keys key kv table",
        "use `hcube set TOPIC KEY VALUE`, `hcube get TOPIC` and `hcube unset TOPIC KEY`",
    ),
    (
        "hcube|hcube topic",
        "compact compaction",
        "use `hcube topic alter TOPIC --compact`; peers then compact it by themselves",
    ),
    ("hcube", "stream streams str subject", "use `hcube topic list` and `hcube topic describe TOPIC`"),
    (
        "hcube",
        "queue queues",
        "a work queue is a topic with a group: use `hcube topic create TOPIC` and `hcube group create TOPIC GROUP --order none`",
    ),
    ("hcube|hcube topic|hcube local|hcube server", "scrub repair fsck", "use `hcube cluster scrub`"),
    ("hcube archive", "restore recover import load", RESTORE_ARCHIVE),
    (
        "hcube archive",
        "backup snapshot create start",
        "use `hcube archive enable URL`, and then `hcube archive checkpoint`",
    ),
    ("hcube token", "grant", "use `hcube token alter NAME --add --can VERBS --topics TOPICS`"),
    ("hcube user", "alter update passwd", "use `hcube user create NAME --password-file FILE --replace`"),
    (
        "hcube",
        "txn txns tx abort",
        "see `hcube transaction`; to publish in one, use `hcube publish TOPIC --atomic`",
    ),
    ("hcube|hcube transaction", "begin commit", "use `hcube publish TOPIC --atomic`, or a Kafka client"),
    (
        "hcube|hcube cluster|hcube topic",
        "balance balancer rebalance reassign elect",
        "peers balance themselves; `hcube cluster rebalance` shows the moves",
    ),
    (
        "hcube|hcube k8s",
        "install deploy setup init",
        "on Kubernetes, use `kubectl apply -f deploy/hcube.yaml`; on a server, `hcube server init`; to try it, `hcube local up`",
    ),
    ("hcube", "copy cp mirror", "use `hcube topic copy FROM TO`"),
    ("hcube", "purge truncate trim", "use `hcube topic purge TOPIC`"),
    // Commands of other message brokers.
    ("hcube|hcube topic", "tail watch listen", "use `hcube subscribe TOPIC --follow`"),
    ("hcube topic", "consume subscribe sub read pull view", "use `hcube subscribe TOPIC`"),
    ("hcube topic", "produce publish pub", "use `hcube publish TOPIC`"),
    ("hcube topic", "add-partitions", "use `hcube topic alter TOPIC --partitions 8`, with the new total"),
    ("hcube topic", "alter-config", "use `hcube topic alter TOPIC --config NAME=VALUE`"),
    ("hcube topic", "trim trim-prefix", "use `hcube topic purge TOPIC --before POSITION`"),
    ("hcube|hcube topic", "rename mv", RENAME),
    ("hcube|hcube topic", "search grep find", "use `hcube pull TOPIC --contains TEXT`, or --key KEY"),
    ("hcube topic", "dlq dead dead-letters", "dead messages belong to a group: use `hcube group dead GROUP`"),
    ("hcube topic", "lag groups consumers", "use `hcube group list TOPIC`"),
    ("hcube group", "offsets members", "use `hcube group show GROUP`"),
    (
        "hcube group",
        "redrive requeue replay",
        "use `hcube group retry TOPIC GROUP --all`, or `hcube group reset`",
    ),
    ("hcube group", "consume subscribe sub pull", "use `hcube subscribe TOPIC --group NAME`"),
    ("hcube|hcube topic|hcube group", "next", "use `hcube subscribe TOPIC --group NAME --no-ack`"),
    ("hcube topic|hcube group", "ack", "use `hcube ack TOPIC GROUP LEASE`"),
    ("hcube|hcube topic|hcube group", "nack nak", "use `hcube ack TOPIC GROUP LEASE --retry`"),
    ("hcube", "serve run", "use `hcube local up` to start peers on this machine"),
    ("hcube", "clean", "use `hcube local clean`"),
    ("hcube|hcube local", "restart", "use `hcube local down` and `hcube local up`"),
    ("hcube|hcube local", "kill", "use `hcube local stop PEER --kill`"),
    ("hcube local", "scale", "use `hcube local add` and `hcube local remove`"),
    (
        "hcube|hcube cluster|hcube k8s|hcube server",
        "scale",
        "on Kubernetes, use `kubectl scale hypercube/NAME --replicas=5`; on servers, `hcube server join` and \
         `hcube server leave`; on this machine, `hcube local add` and `hcube local remove`",
    ),
    ("hcube|hcube cluster", "ping check", "use `hcube doctor`"),
    ("*", "stats monitor traffic dashboard", "use `hcube top`"),
    ("*", "metrics prometheus", "use `hcube cluster metrics`"),
    ("*", "clients connections conns who", "use `hcube cluster clients`"),
    ("*", "backup snapshot export dump", "use `hcube backup DIRECTORY --topics TOPIC`"),
    ("*", "restore import load", "use `hcube restore DIRECTORY`"),
    (
        "hcube",
        "whoami role roles",
        "see `hcube token`, `hcube user` and `hcube acl` for clients, and `hcube auth` for rights",
    ),
    (
        "hcube",
        "login logout connect context contexts ctx profile use",
        "select a hypercube with `hcube config set endpoint URL`, HCUBE_ENDPOINT or --endpoint, and on Kubernetes with \
         HCUBE_HYPERCUBE or --hypercube; a token is in the file HCUBE_TOKEN_FILE",
    ),
    (
        "hcube",
        "configure env",
        "see `hcube config` for the defaults of commands, and `hcube cluster settings` for peers",
    ),
    (
        "hcube local|hcube cluster|hcube node|hcube server",
        "config settings get options",
        "use `hcube cluster settings`; the number of replicas is set by `hcube cluster set`",
    ),
    // Options.
    ("hcube pull", "-f --follow", "use `hcube subscribe TOPIC --follow`"),
    ("hcube pull", "-g --group", "use `hcube subscribe TOPIC --group NAME`"),
    (READ, "--all --from-beginning", "messages are read from the earliest one, unless --from is given"),
    (READ, "--new", "for new messages only, use --from latest"),
    (READ, "--offset", "use --from"),
    (READ, "--raw", "use --output raw"),
    (READ, "-r --regex", "end the name with a `*`, such as 'orders.*'"),
    (
        READ,
        "-K --print-key --timestamp --headers",
        "use --output wide for times and keys, or json for everything",
    ),
    ("hcube subscribe", "--ack", "messages are acknowledged unless --no-ack is given"),
    (
        "hcube publish",
        "--json",
        "JSON needs no option; to publish each element of an array, use --format json",
    ),
    ("hcube publish", "--transaction --transactional --transactional-id --txn --tx", "use --atomic"),
    ("hcube publish", "-Z --tombstone --null --delete", "use `hcube unset TOPIC KEY`"),
    ("hcube publish", "--ndjson --jsonl --lines", "use --format ndjson, or --format lines"),
    ("hcube publish", "--no-header --no-headers", "name the columns with --columns NAME,NAME"),
    ("hcube publish", "--stdin --force-stdin", "stdin is read if there is no message in the command"),
    (
        "hcube topic create",
        "-r --replicas --replication --replication-factor",
        "all topics have the same number of replicas: see `hcube cluster set --replication 5`",
    ),
    ("hcube topic alter", "--name", RENAME),
    ("hcube group alter", "--from --to", "use `hcube group reset GROUP --to POSITION`"),
    (
        "hcube token alter",
        "--expires",
        "each secret has its expiry: use `hcube token renew NAME --expires TIME`",
    ),
    (
        "hcube acl create|hcube security acl create",
        "--producer --consumer",
        "use --operation write for a producer, and --operation read with --topic and --group for a consumer",
    ),
    (
        "hcube user create|hcube security user create",
        "-p --password",
        "other accounts can see arguments: use --password-file, with - for stdin",
    ),
    (
        "hcube publish|hcube set",
        "--delay --ttl --expires",
        "a single message has no delay or expiry; topics have --retention-age, and groups --backoff",
    ),
    ("hcube topic purge", "--keep", "use --before -100 to keep the last hundred messages"),
    ("hcube topic purge", "--all", "all messages are deleted, unless --before is given"),
    ("hcube topic delete|hcube group delete", "-f", "the command does not ask, so leave this option out"),
    ("*", "-y --yes --force", "the command does not ask, so leave this option out"),
    ("*", "--json", "use --output json"),
    ("*", "-v --verbose", "use `hcube doctor` to find problems, or --version"),
    // Values.
    (VERBS, "read consume pull", "use subscribe"),
    (VERBS, "write produce", "use publish"),
    // Missing arguments.
    (
        "hcube backup|hcube restore",
        "<DIRECTORY>",
        "write the directory before the topics: `hcube backup DIRECTORY --topics TOPIC`",
    ),
    ("*", "<GROUP>", "a group belongs to a topic: `hcube group list` shows both names"),
    ("hcube local start", "<PEER>", "use `hcube local up` to start all peers"),
    ("hcube local stop", "<PEER>", "use `hcube local down` to stop all peers"),
];

/// Topics have no other name.
const RENAME: &str = "stop its clients, and use `hcube topic copy FROM TO`, then `hcube topic delete FROM`";
/// The commands that print messages.
const READ: &str = "hcube pull|hcube subscribe";
/// The arguments with rights.
const VERBS: &str = "--can <VERBS>|<VERB>";

/// Replaces the tip of a usage error, which is otherwise something with a similar name.
pub fn add_tip(mut error: Error) -> Error {
    let command = command(&error);
    let tip = match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let word = text(&error, ContextKind::InvalidSubcommand);
            if (command.as_str(), word.as_str()) == ("hcube", "version") {
                return Cli::command().try_get_matches_from(["hcube", "--version"]).err().unwrap_or(error);
            }
            let is_code = Code::ALL.iter().any(|code| code.as_str() == word);
            if is_code { Some(format!("use `hcube explain {word}`")) } else { tip(&command, &word) }
        }
        ErrorKind::UnknownArgument => {
            let option = text(&error, ContextKind::InvalidArg);
            // Only a message can begin with a hyphen.
            if command != "hcube publish" {
                error.remove(ContextKind::Suggested);
            }
            tip(&command, &option)
        }
        ErrorKind::MissingRequiredArgument => tip(&command, &text(&error, ContextKind::InvalidArg)),
        ErrorKind::InvalidValue => {
            let (option, value) =
                (text(&error, ContextKind::InvalidArg), text(&error, ContextKind::InvalidValue));
            // `rpk topic consume orders -o start`
            let is_position = option.starts_with("--output ") && parse_position(&value).is_ok();
            if is_position { Some(format!("use --from {value}")) } else { tip(&option, &value) }
        }
        _ => None,
    };
    if let Some(tip) = tip {
        if error.remove(ContextKind::SuggestedArg).is_some() {
            // It shows the similar argument.
            error.remove(ContextKind::Usage);
        }
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedValue);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![StyledStr::from(tip)]));
    }
    error
}

fn tip(command: &str, word: &str) -> Option<String> {
    let is_number = word.strip_prefix('-').is_some_and(|text| text.starts_with(|c: char| c.is_ascii_digit()));
    if is_number && READ.split('|').any(|reads| reads == command) {
        return Some("for the last five messages, use --from -5; for the first five, use --limit 5".into());
    }
    if command == "hcube backup" && !word.starts_with(['-', '<']) {
        // `hcube backup create DIRECTORY`
        return Some("use `hcube backup DIRECTORY` and `hcube restore DIRECTORY`".into());
    }
    let found = TIPS.iter().find(|(commands, words, _)| {
        commands.split('|').any(|known| known == command || known == "*")
            && words.split(' ').any(|known| known == word)
    });
    found.map(|(.., tip)| (*tip).to_owned())
}

/// The command in the usage, such as `hcube topic create`.
fn command(error: &Error) -> String {
    let Some(ContextValue::StyledStr(usage)) = error.get(ContextKind::Usage) else { return String::new() };
    let usage = usage.to_string();
    let words = usage.split_whitespace().skip_while(|word| *word != "hcube");
    words.take_while(|word| word.starts_with(char::is_alphabetic)).collect::<Vec<_>>().join(" ")
}

fn text(error: &Error, kind: ContextKind) -> String {
    error.get(kind).map(ToString::to_string).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    fn error(line: &str) -> Error {
        add_tip(Cli::try_parse_from(line.split_whitespace()).expect_err(line))
    }

    #[test]
    fn commands_of_other_tools_lead_to_ours() {
        for (line, expected) in [
            ("hcube pull t -5", "--from -5"),
            ("hcube backup create b", "hcube backup DIRECTORY"),
            ("hcube backup --topics a b", "before the topics"),
            ("hcube topic export a", "hcube backup DIRECTORY"),
            ("hcube pull t -f", "hcube subscribe TOPIC --follow"),
            ("hcube pull t --form -5", "'--from'"),
            ("hcube publish t -5", "-- -5"),
            ("hcube subscribe t --new", "--from latest"),
            ("hcube subscribe t -o start", "--from start"),
            ("hcube -o json topic consume t", "hcube subscribe TOPIC"),
            ("hcube auth can-i consume t", "use subscribe"),
            ("hcube delete topic t", "hcube topic delete TOPIC"),
            ("hcube group create workers", "hcube group list"),
            ("hcube kv put t k v", "hcube set"),
            ("hcube topic compact t", "--compact"),
            ("hcube stream info t", "hcube topic describe"),
            ("hcube publish t --transaction", "--atomic"),
            ("hcube publish t --tombstone", "hcube unset"),
            ("hcube scale 5", "kubectl scale"),
            ("hcube scrub", "hcube cluster scrub"),
            ("hcube queue create jobs", "--order none"),
            ("hcube archive restore s3://b", "--restore"),
            ("hcube backup s3://b", "hcube archive enable"),
            ("hcube token alter t --expires 1d", "hcube token renew"),
            ("hcube txn", "hcube transaction"),
            ("hcube balance", "hcube cluster rebalance"),
            ("hcube install", "kubectl apply"),
            ("hcube k8s install", "kubectl apply"),
            ("hcube local stop", "hcube local down"),
            ("hcube login", "HCUBE_ENDPOINT"),
            ("hcube context add a", "hcube config set endpoint"),
            ("hcube server config", "hcube cluster settings"),
            ("hcube update", "Upgrade"),
            ("hcube topic mv a b", "hcube topic copy"),
            ("hcube help no-leader", "hcube explain no-leader"),
        ] {
            let error = error(line).to_string();
            assert!(error.contains(expected), "{line}: {error}");
        }
        assert_eq!(error("hcube version").kind(), ErrorKind::DisplayVersion);
    }

    #[test]
    fn tips_name_existing_commands() {
        for (.., tip) in TIPS {
            let code = tip.split('`').skip(1).step_by(2);
            for line in code.filter(|code| code.starts_with("hcube ")) {
                let words = line.split_whitespace().take_while(|word| !["|", ">"].contains(word));
                if let Err(error) = Cli::try_parse_from(words) {
                    let kind = error.kind();
                    let is_unknown =
                        matches!(kind, ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument);
                    assert!(!is_unknown, "{tip}: {error}");
                }
            }
        }
    }
}
