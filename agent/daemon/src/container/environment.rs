//! Turns the variables of the official PostgreSQL image into the weakest layer of the configuration.
//!
//! The layer is a file, so that commands run by `docker exec` see the same settings as the agent.

use super::server_options::parse_options;
use anyhow::{Context, bail, ensure};
use log::warn;
use pgaa_base::config::{Merged, SettingValue, Sources, container_layer};
use pgaa_base::durable;
use pgaa_base::trust::JoinToken;
use pgaa_base::words::strip_byte_order_mark;
use std::fs;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use toml_edit::{Array, DocumentMut, value};

/// The official image's volume is this directory, or its parent from PostgreSQL 18 on.
const VOLUME: &str = "/var/lib/postgresql/data";

/// The private networks of RFC 1918, 6598 and 4193. Roles can log in from them with TLS, unless `postgres.clients` is set. The chart and
/// Compose's proxy have the same list.
const PRIVATE_NETWORKS: [&str; 5] = [
    "10.0.0.0/8",
    "172.16.0.0/12",
    "192.168.0.0/16",
    "100.64.0.0/10",
    "fc00::/7",
];

/// Is the image run as up to release 0.3, with PostgreSQL in another container?
#[must_use]
pub fn is_sidecar(sources: &Sources) -> bool {
    let has_password = ["POSTGRES_PASSWORD", "POSTGRES_PASSWORD_FILE"]
        .iter()
        .any(|it| sources.variable(it).is_some());
    let (stated, _) = Merged::read_all(sources);
    stated.set("postgres.restart_command").is_some()
        || !has_password && stated.set("postgres.database").is_some()
}

/// Writes the layer and the secrets that it names. `server_options` are those of `postgres`.
pub fn write_layer(sources: &Sources, server_options: &[String]) -> anyhow::Result<()> {
    let run_dir = Merged::read_all(sources)
        .0
        .path("paths.run_dir")
        .unwrap_or_default();
    let file = container_layer(&run_dir);
    durable::make_directory(file.parent().unwrap_or(&run_dir), 0o700)?;
    // A restarted container still has the last one.
    durable::remove(&file)?;
    let mut layer = Layer {
        sources,
        stated: Merged::read(sources)?,
        run_dir,
        document: DocumentMut::new(),
    };
    for (name, text) in parse_options(server_options)? {
        layer.document["parameters"][&name] = value(text);
    }
    layer.add_database()?;
    let state_dir = layer.add_directories()?;
    layer.add_cluster(&state_dir)?;
    warn_of_unsupported(sources);
    Ok(durable::write(
        &file,
        layer.document.to_string().as_bytes(),
        0o600,
    )?)
}

struct Layer<'a> {
    sources: &'a Sources,
    /// The user's own layers.
    stated: Merged,
    run_dir: PathBuf,
    document: DocumentMut,
}

impl Layer<'_> {
    fn is_stated(&self, key: &str) -> bool {
        self.stated.set(key).is_some()
    }

    fn set_path(&mut self, section: &str, key: &str, path: &Path) {
        self.document[section][key] = value(path.display().to_string());
    }

    fn set_secret(&mut self, section: &str, key: &str, secret: &str) -> anyhow::Result<()> {
        let path = self.run_dir.join(key);
        durable::write(&path, secret.as_bytes(), 0o600)?;
        self.set_path(section, key, &path);
        Ok(())
    }

    fn add_database(&mut self) -> anyhow::Result<()> {
        let password = read_variable(self.sources, "POSTGRES_PASSWORD")?;
        let user = read_variable(self.sources, "POSTGRES_USER")?;
        let user = user.or(password.as_ref().map(|_| "postgres".to_owned()));
        if let Some(database) = read_variable(self.sources, "POSTGRES_DB")?.or(user.clone()) {
            self.document["postgres"]["database"] = value(database);
        }
        if let Some(user) = user {
            self.document["postgres"]["owner"] = value(user);
        }
        let Some(password) = password else {
            ensure!(
                self.is_stated("postgres.database"),
                "POSTGRES_PASSWORD is not set: add -e POSTGRES_PASSWORD=... to docker run, or set POSTGRES_PASSWORD_FILE"
            );
            return Ok(());
        };
        ensure!(
            !password.contains(['\r', '\n']),
            "POSTGRES_PASSWORD must be one line"
        );
        // As in the official image, only those who can enter the container need no password.
        let mut rules = Array::from_iter(["local all all trust"]);
        if !self.is_stated("postgres.clients") {
            rules.extend(PRIVATE_NETWORKS.map(|it| format!("hostssl all all {it} scram-sha-256")));
        }
        self.document["postgres"]["access_rules"] = value(rules);
        self.set_secret("postgres", "owner_password_file", &password)
    }

    /// Keeps the database and the node's identity on one volume. Returns the state directory.
    fn add_directories(&mut self) -> anyhow::Result<PathBuf> {
        let volume = Path::new(self.sources.variable("PGDATA").unwrap_or(VOLUME));
        ensure!(
            self.is_stated("postgres.data_dir") || !volume.join("PG_VERSION").exists(),
            "{} has the database of another image: use an empty volume, and move the data in with pg_dump",
            volume.display()
        );
        let stated = self
            .stated
            .path("paths.state_dir")
            .filter(|_| self.is_stated("paths.state_dir"));
        let state_dir = stated.unwrap_or_else(|| volume.join("agent"));
        durable::make_directory(&state_dir, 0o700)
            .context("the volume is not writable: give it to the user ID 999")?;
        self.set_path("paths", "state_dir", &state_dir);
        self.set_path("postgres", "data_dir", &volume.join("server"));
        Ok(state_dir)
    }

    fn add_cluster(&mut self, state_dir: &Path) -> anyhow::Result<()> {
        let has_seeds = matches!(self.stated.set("cluster.seeds"), Some(SettingValue::List(seeds)) if !seeds.is_empty());
        self.document["cluster"]["name"] = value("pgaa");
        self.document["network"]["probes"] = value("0.0.0.0:7434");
        if !has_seeds {
            self.document["cluster"]["bootstrap_expect"] = value(1);
        }
        if let Some(token) = read_variable(self.sources, "PGAA_TOKEN")? {
            JoinToken::parse(&token).context("PGAA_TOKEN")?;
            return self.set_secret("cluster", "token_file", &token);
        }
        let path = match self.stated.path("cluster.token_file") {
            Some(path) => path,
            None if has_seeds || Path::new("/etc/pgaa/token").exists() => return Ok(()),
            None => state_dir.join("token"),
        };
        self.set_path("cluster", "token_file", &path);
        // A member needs none, and the agent of a new node refuses to start.
        if let Err(error) = create_token_once(&path) {
            warn!("{} can't be created: {error:#}", path.display());
        }
        Ok(())
    }
}

/// The value of `name`, or the content of the file that `name_FILE` names. An empty value counts as unset.
fn read_variable(sources: &Sources, name: &str) -> anyhow::Result<Option<String>> {
    let find = |name: &str| sources.variable(name).filter(|it| !it.is_empty());
    match (find(name), find(&format!("{name}_FILE"))) {
        (Some(_), Some(_)) => bail!("both {name} and {name}_FILE are set: remove one"),
        (text, None) => Ok(text.map(str::to_owned)),
        (None, Some(path)) => {
            let text = fs::read_to_string(path)
                .with_context(|| format!("{name}_FILE: {path} can't be read"))?;
            let text = strip_byte_order_mark(&text).trim_end_matches(['\r', '\n']);
            ensure!(!text.is_empty(), "{name}_FILE: {path} is empty");
            Ok(Some(text.to_owned()))
        }
    }
}

/// Containers that share the file's volume all get the token of the first.
fn create_token_once(path: &Path) -> anyhow::Result<()> {
    if path.exists() {
        return Ok(());
    }
    let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    file.write_all(JoinToken::mint()?.reveal().as_bytes())?;
    file.as_file().sync_all()?;
    match file.persist_noclobber(path) {
        Err(failure) if failure.error.kind() != ErrorKind::AlreadyExists => {
            Err(failure.error.into())
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

fn warn_of_unsupported(sources: &Sources) {
    let names = ["POSTGRES_HOST_AUTH_METHOD", "POSTGRES_INITDB_WALDIR"];
    for name in names
        .into_iter()
        .filter(|it| sources.variable(it).is_some())
    {
        warn!("{name} is not supported, and has no effect");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgaa_base::config::{self, MachineFacts, Settings};

    fn sources(root: &Path, variables: &[(&str, &str)]) -> Sources {
        let places = [
            ("PGDATA", root.to_str().unwrap()),
            ("PGAA_PATHS__RUN_DIR", root.to_str().unwrap()),
            ("PGAA_NODE__NAME", "a"),
        ];
        Sources::layered(root, root).with_variables(
            places
                .iter()
                .chain(variables)
                .map(|(name, text)| (name.into(), text.into())),
        )
    }

    fn settings(root: &Path, variables: &[(&str, &str)]) -> anyhow::Result<Settings> {
        let sources = sources(root, variables);
        write_layer(&sources, &[])?;
        Ok(config::load(&sources, &MachineFacts::of_machine(&sources))?.settings)
    }

    #[test]
    fn variables_and_files_configure_a_node_that_keeps_its_token() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("user");
        fs::write(&file, "\u{feff}it's \"me\"\r\n").unwrap();
        let first = settings(root.path(), &[("POSTGRES_PASSWORD", " a#b ")]).unwrap();
        assert_eq!(
            (&*first.policy.database, first.policy.expect),
            ("postgres", 1)
        );
        assert_eq!(
            fs::read(&first.postgres.owner_password_files[0]).unwrap(),
            b" a#b "
        );
        let token = fs::read(&first.token_files[0]).unwrap();
        let second = settings(
            root.path(),
            &[
                ("POSTGRES_PASSWORD", "x"),
                ("POSTGRES_DB", "shop"),
                ("POSTGRES_USER_FILE", file.to_str().unwrap()),
            ],
        )
        .unwrap();
        assert_eq!(
            (&*second.policy.database, second.postgres.owner.as_deref()),
            ("shop", Some("it's \"me\""))
        );
        assert_eq!(fs::read(&second.token_files[0]).unwrap(), token);
    }

    #[test]
    fn other_machines_need_tls_and_a_private_address() {
        let root = tempfile::tempdir().unwrap();
        let rules = |it: &[_]| settings(root.path(), it).unwrap().postgres.access_rules;
        let password = ("POSTGRES_PASSWORD", "x");
        let default = rules(&[password]);
        assert_eq!(default[0], "local all all trust");
        assert_eq!(default[1], "hostssl all all 10.0.0.0/8 scram-sha-256");
        assert!(default[1..].iter().all(|it| it.starts_with("hostssl ")));
        let clients = ("PGAA_POSTGRES__CLIENTS", "203.0.113.0/24");
        assert_eq!(rules(&[password, clients]), ["local all all trust"]);
    }

    #[test]
    fn wrong_variables_are_refused_by_name() {
        let root = tempfile::tempdir().unwrap();
        let error =
            |variables: &[_]| format!("{:#}", settings(root.path(), variables).unwrap_err());
        let password = ("POSTGRES_PASSWORD", "x");
        assert!(error(&[("POSTGRES_PASSWORD", "")]).contains("POSTGRES_PASSWORD is not set"));
        assert!(error(&[password, ("POSTGRES_PASSWORD_FILE", "/x")]).contains("both"));
        assert!(error(&[password, ("PGAA_TOKEN", "x")]).contains("PGAA_TOKEN"));
        assert!(error(&[password, ("PGAA_CLUSTER__SEEDS", "a,b")]).contains("bootstrap_expect"));
        assert!(error(&[("PGAA_POSTGRES__DATABAS", "x")]).contains("did you mean"));
        fs::write(root.path().join("PG_VERSION"), "15").unwrap();
        assert!(error(&[password]).contains("another image"));
    }

    #[test]
    fn configurations_of_earlier_releases_run_only_the_agent() {
        let is = |variables: &[_]| is_sidecar(&sources(Path::new("/nonexistent"), variables));
        let (database, password) = (
            ("PGAA_POSTGRES__DATABASE", "shop"),
            ("POSTGRES_PASSWORD", "x"),
        );
        assert!(
            is(&[database])
                && is(&[
                    database,
                    password,
                    ("PGAA_POSTGRES__RESTART_COMMAND", "true")
                ])
        );
        assert!(!is(&[]) && !is(&[database, password]));
    }
}
