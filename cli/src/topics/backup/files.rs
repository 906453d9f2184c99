//! Files of a backup: the messages of each topic as JSON lines, a manifest, and checksums.
//!
//! `SHA256SUMS` is written last, so a backup without it is incomplete. It has the format of `sha256sum`. People may have
//! edited the files and made the checksums again.

mod runs;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use hcube_api::access::Sha256Hex;
use hcube_api::groups::GroupDescription;
use hcube_api::kafka_groups::KafkaGroupCommits;
use hcube_api::topics::{MessageBytes, Partitioner, RetentionPolicy};
use hcube_cli_common::output::{grouped, message_count};
use hcube_client::Name;
use hcube_core::text;
use hcube_input::ExactMessage;
use indicatif::ProgressBar;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::topics::owners::OwnNames;
use crate::topics::transfer::ReadPartition;
use crate::topics::transfer::groups::rename_groups;

const MANIFEST: &str = "manifest.json";
const CHECKSUMS: &str = "SHA256SUMS";
/// Directory with the messages.
const TOPICS: &str = "topics";
/// Version of the format. Newer fields are optional, so it only changes if older commands would restore wrong data.
const FORMAT: u32 = 1;
/// With topics that have holes, whose groups older commands would move to the wrong message.
const FORMAT_WITH_HOLES: u32 = 2;
/// With groups that a client with a scope has saved. Older commands of that client would add the scope twice.
const FORMAT_WITH_OWNERS: u32 = 3;

/// Content of `manifest.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    pub hcube_version: String,
    /// When the backup began, in RFC 3339 format.
    pub time: String,
    pub messages: u64,
    /// Whether the names of groups include their owners. In older backups, those of the backup's own token do not.
    #[serde(default)]
    pub has_owners: bool,
    /// The topics whose groups of other owners were left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacks_groups: Vec<Name>,
    pub topics: Vec<TopicBackup>,
}

impl Manifest {
    pub fn new(time: String, topics: Vec<TopicBackup>) -> Self {
        let messages = topics.iter().map(TopicBackup::messages).sum();
        let format = if topics.iter().any(TopicBackup::may_have_holes) { FORMAT_WITH_HOLES } else { FORMAT };
        Self {
            format,
            hcube_version: env!("CARGO_PKG_VERSION").to_owned(),
            time,
            messages,
            has_owners: false,
            lacks_groups: Vec::new(),
            topics,
        }
    }

    /// Adds their owners to the names that the groups have for this client.
    pub fn with_owners(mut self, names: &OwnNames, lacks_groups: Vec<Name>) -> Self {
        for TopicBackup { owner, groups, kafka_groups, .. } in &mut self.topics {
            rename_groups(owner, groups, kafka_groups, |owner, name| Some(names.stored(owner, name)));
            if names.has_scope() && groups.len() + kafka_groups.len() > 0 {
                self.format = FORMAT_WITH_OWNERS;
            }
        }
        Self { has_owners: true, lacks_groups, ..self }
    }
}

/// A topic in the manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicBackup {
    pub name: Name,
    /// File with the messages, relative to the directory of the backup.
    pub file: String,
    pub owner: String,
    pub retention: RetentionPolicy,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_message_bytes: Option<MessageBytes>,
    /// Under the names that they have in Kafka.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitioner: Option<Partitioner>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declared_replicas: Option<u8>,
    /// Whether the topic is compacted, or was.
    #[serde(rename = "may_have_holes", default, skip_serializing_if = "std::ops::Not::not")]
    pub was_compacted: bool,
    /// Whether it was never compacted, but has the holes of transactions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_transactions: bool,
    pub read_replicas: u8,
    pub partitions: Vec<ReadPartition>,
    pub groups: Vec<GroupDescription>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kafka_groups: Vec<KafkaGroupCommits>,
}

impl TopicBackup {
    pub fn may_have_holes(&self) -> bool {
        self.was_compacted || self.had_transactions
    }

    /// Returns the number of messages.
    pub fn messages(&self) -> u64 {
        self.partitions.iter().map(|partition| partition.messages).sum()
    }
}

/// Returns the file for the messages of a topic. The longest names are cut, because file names have a limit as well.
pub fn file_name(topic: &Name, index: usize) -> String {
    match topic.as_str() {
        name if name.len() > 240 => format!("{TOPICS}/{}-{index}.ndjson", &name[..200]),
        name => format!("{TOPICS}/{name}.ndjson"),
    }
}

/// Like the data of a peer, a backup is only for its owner.
fn private_file() -> fs::OpenOptions {
    let mut options = File::options();
    options.write(true).mode(0o600);
    options
}

/// Writes a backup.
pub struct BackupWriter {
    directory: PathBuf,
    checksums: String,
}

/// A file that is being written.
pub struct FileWriter {
    name: String,
    path: PathBuf,
    file: File,
    sha256: Sha256,
}

impl BackupWriter {
    /// Creates the directory, or uses an empty one.
    pub fn create(directory: &Path) -> anyhow::Result<Self> {
        let shown = directory.display();
        if directory.join(TOPICS).exists() && !directory.join(CHECKSUMS).exists() {
            bail!("{shown} contains an incomplete backup; delete it, or choose another directory");
        }
        if fs::read_dir(directory).is_ok_and(|mut files| files.next().is_some()) {
            bail!("{shown} is not empty; choose a new directory for each backup");
        }
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(directory.join(TOPICS));
        created.with_context(|| format!("cannot create {shown}"))?;
        Ok(Self { directory: directory.to_owned(), checksums: String::new() })
    }

    /// Begins a file, or begins it again.
    pub fn begin(&self, name: &str) -> anyhow::Result<FileWriter> {
        let path = self.directory.join(name);
        let file = private_file()
            .create(true)
            .truncate(true)
            .open(&path)
            .with_context(|| format!("cannot create {}", path.display()))?;
        Ok(FileWriter { name: name.to_owned(), path, file, sha256: Sha256::new() })
    }

    /// Completes a file.
    pub fn add(&mut self, written: FileWriter) -> anyhow::Result<()> {
        let FileWriter { name, path, file, sha256 } = written;
        file.sync_all().with_context(|| format!("cannot write {}", path.display()))?;
        self.checksums += &format!("{}  {name}\n", Sha256Hex(sha256.finalize().into()));
        Ok(())
    }

    /// Removes the file of a topic that is not part of the backup.
    pub fn discard(&self, written: FileWriter) -> io::Result<()> {
        fs::remove_file(written.path)
    }

    /// Completes the backup.
    pub fn finish(mut self, manifest: &Manifest) -> anyhow::Result<()> {
        let mut file = self.begin(MANIFEST)?;
        let mut text = serde_json::to_vec_pretty(manifest)?;
        text.push(b'\n');
        file.write(&text)?;
        self.add(file)?;
        // The directory entries must be on disk before the file that completes the backup.
        let sync = |directory: &Path| File::open(directory)?.sync_all();
        let shown = self.directory.display();
        sync(&self.directory.join(TOPICS)).with_context(|| format!("cannot write {shown}"))?;
        let write = || {
            let mut file = private_file().create_new(true).open(self.directory.join(CHECKSUMS))?;
            file.write_all(self.checksums.as_bytes())?;
            file.sync_all()?;
            sync(&self.directory)
        };
        write().with_context(|| format!("cannot write {shown}/{CHECKSUMS}"))
    }
}

/// Deletes the files of an incomplete backup, for example to free a full disk.
pub fn remove_incomplete(directory: &Path) -> io::Result<()> {
    for file in [CHECKSUMS, MANIFEST] {
        match fs::remove_file(directory.join(file)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    fs::remove_dir_all(directory.join(TOPICS))?;
    // Fails if the directory has other files, or is a mount point.
    let _ = fs::remove_dir(directory);
    Ok(())
}

impl FileWriter {
    pub fn write(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        self.sha256.update(bytes);
        self.file.write_all(bytes).with_context(|| format!("cannot write {}", self.path.display()))
    }
}

/// A complete backup.
pub struct BackupReader {
    directory: PathBuf,
    checksums: BTreeMap<String, String>,
    pub manifest: Manifest,
}

impl BackupReader {
    /// Reads the manifest and checks it.
    pub fn open(directory: &Path) -> anyhow::Result<Self> {
        let shown = directory.display();
        fs::read_dir(directory).with_context(|| format!("cannot open {shown}"))?;
        let checksums = match fs::read(directory.join(CHECKSUMS)) {
            Err(_) if directory.join(hcube_archive::CHECKPOINTS).is_dir() => {
                bail!(
                    "{shown} is an archive, which restores a new hypercube: `hcube local up --archive {shown} --restore`"
                )
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                bail!("{shown} has no complete backup: {CHECKSUMS}, which is written last, is missing")
            }
            read => read.with_context(|| format!("cannot read {shown}/{CHECKSUMS}"))?,
        };
        let checksums =
            String::from_utf8_lossy(&text::decode(&checksums)).lines().filter_map(checksum).collect();
        let path = directory.join(MANIFEST);
        let text = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let manifest: Manifest = serde_json::from_slice(&text::decode(&text))
            .with_context(|| format!("{} is damaged or has another format", path.display()))?;
        if manifest.format > FORMAT_WITH_OWNERS {
            let version = &manifest.hcube_version;
            bail!("{shown} was made by hcube {version} in a newer format; restore it with that version");
        }
        let backup = Self { directory: directory.to_owned(), checksums, manifest };
        match backup.damaged([MANIFEST], &ProgressBar::hidden()).as_slice() {
            [] => Ok(backup),
            damaged => bail!("the backup in {shown} is damaged: {}", damaged.join("; ")),
        }
    }

    /// Returns the size of the topics' files.
    pub fn bytes(&self) -> u64 {
        let size =
            |topic: &TopicBackup| fs::metadata(self.directory.join(&topic.file)).map_or(0, |file| file.len());
        self.manifest.topics.iter().map(size).sum()
    }

    /// Compares files with their checksums, and explains which are damaged.
    pub fn damaged<'f>(&self, files: impl IntoIterator<Item = &'f str>, bar: &ProgressBar) -> Vec<String> {
        let check = |name: &str| match sha256(&self.directory.join(name), bar) {
            Ok(sum) => match self.checksums.get(name) {
                Some(expected) if *expected == sum => None,
                Some(_) => Some(format!("{name} does not match its checksum")),
                None => Some(format!("{name} has no checksum in {CHECKSUMS}")),
            },
            Err(error) => Some(format!("{name} cannot be read: {error}")),
        };
        files.into_iter().filter_map(check).collect()
    }

    /// Compares the messages of a topic with the manifest, and explains the first difference.
    pub fn difference(&self, topic: &TopicBackup, bar: &ProgressBar) -> Option<String> {
        let mut found = BTreeMap::<u16, u64>::new();
        let count = |message: anyhow::Result<ExactMessage>| {
            *found.entry(message?.partition).or_default() += 1;
            bar.inc(1);
            anyhow::Ok(())
        };
        if let Err(error) = self.messages(topic).and_then(|mut messages| messages.try_for_each(count)) {
            return Some(format!("{error:#}"));
        }
        let TopicBackup { name, file, partitions, .. } = topic;
        for ReadPartition { partition, messages, .. } in partitions {
            let found = found.remove(partition).unwrap_or_default();
            if found != *messages {
                let path = self.directory.join(file);
                return Some(format!(
                    "{file} has {} in partition {partition} instead of {}; if you changed it, use `hcube publish {name} --file \
                     {}`",
                    message_count(found),
                    grouped(*messages),
                    path.display()
                ));
            }
        }
        let other = found.into_keys().next()?;
        Some(format!("{file} has messages in partition {other}, which the topic did not have"))
    }

    /// Reads the messages of a topic in the order of their leaders' times, and those of each partition in order.
    pub async fn messages_by_time(
        &self,
        topic: &TopicBackup,
    ) -> anyhow::Result<impl Iterator<Item = anyhow::Result<ExactMessage>>> {
        let path = self.directory.join(&topic.file);
        let context = || format!("cannot read {}", path.display());
        let mut merged =
            runs::MergedRuns::new(File::open(&path).with_context(context)?).await.with_context(context)?;
        Ok(std::iter::from_fn(move || merged.take().transpose()))
    }

    /// Reads the messages of a topic, those of each partition in order.
    pub fn messages(
        &self,
        topic: &TopicBackup,
    ) -> anyhow::Result<impl Iterator<Item = anyhow::Result<ExactMessage>>> {
        let path = self.directory.join(&topic.file);
        let shown = path.display().to_string();
        let file = File::open(&path).with_context(|| format!("cannot open {shown}"))?;
        let lines = BufReader::with_capacity(1 << 18, file).split(b'\n').zip(1u64..);
        let is_empty =
            |line: &io::Result<Vec<u8>>| line.as_ref().is_ok_and(|line| line.trim_ascii().is_empty());
        Ok(lines.filter(move |(line, _)| !is_empty(line)).map(move |(line, number)| {
            let line = line.with_context(|| format!("cannot read {shown}"))?;
            let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&line);
            ExactMessage::parse_line(line).with_context(|| format!("{shown}: line {number} is not a message"))
        }))
    }
}

/// Parses a line of `sha256sum`, also with `--binary` or `--tag`, or with the digits and separators of Windows. Returns the
/// name and the checksum.
fn checksum(line: &str) -> Option<(String, String)> {
    let (sum, name) = match line.trim().strip_prefix("SHA256 (") {
        Some(tagged) => tagged.rsplit_once(") = ").map(|(name, sum)| (sum, name))?,
        None => line.trim().split_once(char::is_whitespace)?,
    };
    let name = name.trim_start_matches([' ', '*']).replace('\\', "/");
    Some((name.trim_start_matches("./").to_owned(), sum.to_ascii_lowercase()))
}

fn sha256(path: &Path, bar: &ProgressBar) -> io::Result<String> {
    let (mut file, mut sha256, mut buffer) = (File::open(path)?, Sha256::new(), vec![0; 1 << 18]);
    loop {
        let read = file.read(&mut buffer)?;
        if read == 0 {
            return Ok(Sha256Hex(sha256.finalize().into()).to_string());
        }
        sha256.update(&buffer[..read]);
        bar.inc(read as u64);
    }
}

#[cfg(test)]
mod tests {
    use hcube_client::Message;
    use hcube_core::record::Record;

    use super::*;

    fn topic(name: &str) -> TopicBackup {
        let partitions = vec![ReadPartition { partition: 0, first_offset: 7, messages: 2 }];
        let (file, name) = (format!("{TOPICS}/{name}.ndjson"), name.parse().unwrap());
        let (owner, retention) = (String::new(), RetentionPolicy::default());
        TopicBackup {
            name,
            file,
            owner,
            retention,
            max_message_bytes: None,
            settings: BTreeMap::new(),
            kafka_groups: Vec::new(),
            partitioner: None,
            declared_replicas: None,
            was_compacted: false,
            had_transactions: false,
            read_replicas: 0,
            partitions,
            groups: Vec::new(),
        }
    }

    #[test]
    fn only_complete_and_undamaged_backups_are_restored() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b");
        let mut writer = BackupWriter::create(&path).unwrap();
        let record = Record { key: Some(b"\xff"[..].into()), value: "one\ntwo".into(), ..Record::default() };
        let message = Message { partition: 0, offset: 7, timestamp_ms: 5, record };
        let (orders, bills) = (topic("orders"), topic("bills"));
        for topic in [&orders, &bills] {
            let mut file = writer.begin(&topic.file).unwrap();
            file.write(format!("{}\n", serde_json::to_string(&message).unwrap()).as_bytes()).unwrap();
            writer.add(file).unwrap();
        }
        assert!(BackupReader::open(&path).is_err(), "it has no checksums yet");
        let manifest = Manifest::new("2026-12-17T08:00:00Z".into(), vec![orders.clone(), bills.clone()]);
        writer.finish(&manifest).unwrap();
        assert!(BackupWriter::create(&path).is_err(), "nothing is overwritten");

        let backup = BackupReader::open(&path).unwrap();
        assert_eq!((&backup.manifest, backup.manifest.messages), (&manifest, 4));
        let read: Vec<Message> =
            backup.messages(&orders).unwrap().map(|read| read.unwrap().to_message()).collect();
        assert_eq!(read, [message]);
        let damaged = |names: [&str; 2]| backup.damaged(names, &ProgressBar::hidden()).len();
        assert_eq!(damaged([&orders.file, &bills.file]), 0);
        fs::write(path.join(&orders.file), "").unwrap();
        fs::remove_file(path.join(&bills.file)).unwrap();
        assert_eq!(damaged([&orders.file, &bills.file]), 2);

        let text = fs::read_to_string(path.join(MANIFEST)).unwrap();
        fs::write(path.join(MANIFEST), text.replace("\"first_offset\": 7", "\"first_offset\": 8")).unwrap();
        assert!(BackupReader::open(&path).is_err(), "the manifest has a checksum as well");
        remove_incomplete(&path).unwrap();
        assert!(!path.exists());
    }

    #[test]
    fn checksums_made_by_other_commands_are_the_same() {
        let expected = Some(("topics/a.ndjson".to_owned(), "0a1b".to_owned()));
        for line in [
            "0a1b  topics/a.ndjson",
            "0a1b *topics/a.ndjson",
            "0A1B  ./topics/a.ndjson\r",
            "0A1B *.\\topics\\a.ndjson",
            "SHA256 (topics/a.ndjson) = 0a1b",
        ] {
            assert_eq!(checksum(line), expected, "{line}");
        }
        assert_eq!(checksum(""), None);
    }

    #[test]
    fn changed_files_are_complete_or_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        let mut writer = BackupWriter::create(&path).unwrap();
        let bills = topic("bills");
        let message = Message { partition: 0, offset: 7, timestamp_ms: 5, record: Record::default() };
        let line = serde_json::to_string(&message).unwrap();
        writer.add(writer.begin(&bills.file).unwrap()).unwrap();
        writer.finish(&Manifest::new("2026-12-17T08:00:00Z".into(), vec![bills.clone()])).unwrap();
        let backup = BackupReader::open(&path).unwrap();
        for (content, is_complete) in [
            (format!("{line}\n{line}\n"), true),
            (format!("\u{feff}{line}\r\n\r\n{line}\r\n\n"), true),
            (format!("{line}\n"), false),
            (format!("{line}\n{line}\n{line}\n"), false),
            (format!("{line}\n{}\n", line.replace("\"partition\":0", "\"partition\":1")), false),
            (format!("{line}\n{{\n"), false),
        ] {
            fs::write(path.join(&bills.file), &content).unwrap();
            let difference = backup.difference(&bills, &ProgressBar::hidden());
            assert_eq!(difference.is_none(), is_complete, "{content}: {difference:?}");
        }
    }

    #[test]
    fn the_longest_topic_has_a_valid_file_name() {
        let name: Name = "a".repeat(255).parse().unwrap();
        assert!(file_name(&name, 99_999).len() <= TOPICS.len() + 1 + 255);
        assert_ne!(file_name(&name, 1), file_name(&name, 2));
    }
}
