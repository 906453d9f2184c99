//! The files in /etc/hcube. None of them is ever overwritten with other content, except the settings.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};

/// The user of the service.
const USER: &str = "hcube";

/// The only directory that the service reads.
pub const DEFAULT_DIR: &str = "/etc/hcube";
/// A file in each data directory.
pub const IDENTITY: &str = "identity";

pub const SETTINGS: &str = "hcube.env";
pub const SECRET: &str = "secret";
pub const TOKEN: &str = "token";
pub const CA: &str = "ca.crt";
pub const CA_KEY: &str = "ca.key";
pub const URL: &str = "url";
/// Only on the server that created the hypercube.
pub const CLUSTER_ID: &str = "cluster-id";

/// All files, the settings last: without them, the service does not start.
const ALL: [&str; 7] = [CLUSTER_ID, SECRET, TOKEN, CA, CA_KEY, URL, SETTINGS];

/// A directory such as /etc/hcube.
#[derive(Debug, Clone)]
pub struct ConfigDir {
    dir: PathBuf,
    /// User and group that own new files. `None` if this process cannot change owners.
    owner: Option<(u32, u32)>,
}

impl ConfigDir {
    pub fn new(dir: &Path) -> Self {
        let is_root = rustix::process::geteuid().is_root();
        let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
        let owner = if is_root { find_user(&users, USER) } else { None };
        // The settings contain it, and the peer may be started from anywhere.
        Self { dir: std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned()), owner }
    }

    pub fn is_default(&self) -> bool {
        let resolved = |dir: &Path| fs::canonicalize(dir).unwrap_or_else(|_| dir.to_owned());
        resolved(&self.dir) == resolved(Path::new(DEFAULT_DIR))
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn has(&self, name: &str) -> bool {
        self.path(name).exists()
    }

    /// The content of a file without white space at its end. `None` if there is no such file.
    pub fn read(&self, name: &str) -> anyhow::Result<Option<String>> {
        match fs::read_to_string(self.path(name)) {
            Ok(text) => Ok(Some(text.trim_end().to_owned())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.explain(error, "read", name)),
        }
    }

    /// Returns the content of a file, which is created first if it does not exist.
    pub fn read_or_create(
        &self,
        name: &str,
        create: impl FnOnce() -> anyhow::Result<String>,
    ) -> anyhow::Result<String> {
        if let Some(text) = self.read(name)? {
            self.give_to_service(name)?;
            return Ok(text);
        }
        let text = create()?;
        self.create(name, &text)?;
        Ok(text.trim_end().to_owned())
    }

    /// Creates a file, or checks that it has this content already.
    pub fn create(&self, name: &str, text: &str) -> anyhow::Result<()> {
        self.create_dir()?;
        if let Some(present) = self.read(name)? {
            if present == text.trim_end() {
                return self.give_to_service(name);
            }
            bail!(
                "{} belongs to another hypercube, and is not overwritten. If this server has left that one, delete {} \
                 and repeat the command",
                self.path(name).display(),
                self.dir.display()
            );
        }
        let temporary = self.write_temporary(name, text)?;
        // Unlike a rename, a link never replaces a file.
        let linked = fs::hard_link(&temporary, self.path(name));
        let removed = fs::remove_file(&temporary);
        linked.and(removed).map_err(|error| self.explain(error, "create", name))
    }

    /// Writes a file that users may change as well. Returns whether its content is new.
    pub fn replace(&self, name: &str, text: &str) -> anyhow::Result<bool> {
        if self.read(name)?.is_some_and(|present| present == text.trim_end()) {
            return Ok(false);
        }
        self.create_dir()?;
        let temporary = self.write_temporary(name, text)?;
        fs::rename(temporary, self.path(name)).map_err(|error| self.explain(error, "write", name))?;
        Ok(true)
    }

    /// Deletes all files that `hcube server` writes, and the directory if it is empty then.
    pub fn remove_all(&self) -> anyhow::Result<()> {
        for name in ALL.iter().rev() {
            match fs::remove_file(self.path(name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(self.explain(error, "delete", name));
                }
                _ => {}
            }
        }
        // Other files may be left.
        let _not_empty = fs::remove_dir(&self.dir);
        Ok(())
    }

    /// Creates the data directory, private and for the user of the service, who cannot create it everywhere.
    pub fn create_data_dir(&self, dir: &Path) -> anyhow::Result<()> {
        let create = || -> io::Result<()> {
            fs::create_dir_all(dir)?;
            if fs::metadata(dir)?.uid() != rustix::process::geteuid().as_raw() {
                return Ok(());
            }
            // The root of a file system is not quite empty.
            if fs::read_dir(dir)?.flatten().any(|entry| entry.file_name() != "lost+found") {
                return Ok(());
            }
            fs::set_permissions(dir, Permissions::from_mode(0o700))?;
            self.owner.map_or(Ok(()), |(user, group)| chown(dir, Some(user), Some(group)))
        };
        create().map_err(|error| explain(&error, "create", dir))
    }

    fn create_dir(&self) -> anyhow::Result<()> {
        if self.dir.is_dir() {
            return Ok(());
        }
        // The service and other users need the files that are not secret. The umask could deny that.
        let create = fs::create_dir_all(&self.dir);
        let create = create.and_then(|()| fs::set_permissions(&self.dir, Permissions::from_mode(0o755)));
        create.map_err(|error| self.explain(error, "create", ""))
    }

    /// Changes the owner of a file that root has copied here.
    fn give_to_service(&self, name: &str) -> anyhow::Result<()> {
        let Some((user, group)) = self.owner else { return Ok(()) };
        let path = self.path(name);
        let is_of_root = fs::metadata(&path).map(|metadata| metadata.uid() == 0);
        let given = is_of_root.and_then(|is_of_root| match is_of_root {
            true => chown(&path, Some(user), Some(group)),
            false => Ok(()),
        });
        given.map_err(|error| self.explain(error, "change the owner of", name))
    }

    fn write_temporary(&self, name: &str, text: &str) -> anyhow::Result<PathBuf> {
        let path = self.path(&format!(".{name}.tmp"));
        let mode = if [SECRET, TOKEN, CA_KEY].contains(&name) { 0o600 } else { 0o644 };
        let write = || {
            match fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&path)?;
            // The umask does not apply here.
            file.set_permissions(Permissions::from_mode(mode))?;
            if let Some((user, group)) = self.owner {
                chown(&path, Some(user), Some(group))?;
            }
            file.write_all(text.trim_end().as_bytes())?;
            file.write_all(b"\n")?;
            file.sync_all()?;
            File::open(&self.dir)?.sync_all()
        };
        write().map_err(|error| self.explain(error, "write", name))?;
        Ok(path)
    }

    fn explain(&self, error: io::Error, what: &str, name: &str) -> anyhow::Error {
        let path = if name.is_empty() { self.dir.clone() } else { self.path(name) };
        explain(&error, what, &path)
    }
}

fn explain(error: &io::Error, what: &str, path: &Path) -> anyhow::Error {
    let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
    let advice = if is_denied { "; run the command as root, for example with sudo" } else { "" };
    anyhow::anyhow!("cannot {what} {}: {error}{advice}", path.display())
}

/// Deletes the content of a data directory. Refuses directories of other programs.
pub fn clear_data(dir: &Path) -> anyhow::Result<()> {
    if !dir.exists() {
        return Ok(());
    }
    let context = || format!("cannot delete the data in {}", dir.display());
    anyhow::ensure!(
        dir.join(IDENTITY).exists() || fs::read_dir(dir).with_context(context)?.next().is_none(),
        "{} has no file `identity`, so it is not the data directory of a peer",
        dir.display()
    );
    // The identity goes last, so that an interrupted deletion can continue.
    let mut entries = fs::read_dir(dir).with_context(context)?.collect::<io::Result<Vec<_>>>()?;
    entries.sort_by_key(|entry| entry.file_name() == IDENTITY);
    for entry in entries {
        let is_dir = entry.file_type().with_context(context)?.is_dir();
        let removed = if is_dir { fs::remove_dir_all(entry.path()) } else { fs::remove_file(entry.path()) };
        removed.with_context(context)?;
    }
    Ok(())
}

/// User and group IDs of a user in the text of /etc/passwd.
fn find_user(users: &str, name: &str) -> Option<(u32, u32)> {
    users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let is_user = fields.next() == Some(name);
        let mut ids = fields.skip(1).map(|field| field.parse().ok());
        if is_user { Some((ids.next()??, ids.next()??)) } else { None }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_private_and_never_overwritten() {
        let parent = tempfile::tempdir().unwrap();
        let dir = ConfigDir::new(&parent.path().join("hcube"));
        assert_eq!(dir.read(SECRET).unwrap(), None);
        dir.create(SECRET, "one").unwrap();
        dir.create(SECRET, "one\n").unwrap();
        assert!(dir.create(SECRET, "two").is_err());
        assert_eq!(dir.read_or_create(SECRET, || unreachable!("it exists")).unwrap(), "one");
        assert_eq!(fs::metadata(dir.path(SECRET)).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(dir.replace(SETTINGS, "A=1").unwrap() && !dir.replace(SETTINGS, "A=1\n").unwrap());
        assert!(dir.replace(SETTINGS, "A=2").unwrap());
        assert_eq!(fs::metadata(dir.path(SETTINGS)).unwrap().permissions().mode() & 0o777, 0o644);
        assert_eq!(fs::read_dir(dir.dir()).unwrap().count(), 2, "no temporary files are left");
        dir.remove_all().unwrap();
        assert!(!dir.dir().exists());
    }

    #[test]
    fn data_directories_are_private_unless_they_are_in_use() {
        let parent = tempfile::tempdir().unwrap();
        let files = ConfigDir { owner: None, ..ConfigDir::new(parent.path()) };
        let mode = |dir: &Path| fs::metadata(dir).unwrap().permissions().mode() & 0o777;
        let (used, new) = (parent.path().join("a"), parent.path().join("a/b"));
        files.create_data_dir(&new).unwrap();
        let before = mode(&used);
        files.create_data_dir(&used).unwrap();
        assert_eq!((mode(&new), mode(&used)), (0o700, before));
    }

    #[test]
    fn only_data_of_a_peer_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        clear_data(&dir.path().join("missing")).unwrap();
        fs::write(dir.path().join("letter"), "").unwrap();
        assert!(clear_data(dir.path()).is_err());
        fs::write(dir.path().join("identity"), "").unwrap();
        fs::create_dir(dir.path().join("log")).unwrap();
        clear_data(dir.path()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn users_are_found_by_their_whole_name() {
        let users =
            "root:x:0:0:root:/root:/bin/bash\nhcube2:x:5:6::/:/bin/sh\nhcube:x:987:988::/:/bin/false\n";
        assert_eq!(find_user(users, "hcube"), Some((987, 988)));
        assert_eq!(find_user(users, "cube"), None);
        assert_eq!(find_user("hcube:x:y", "hcube"), None);
    }
}
