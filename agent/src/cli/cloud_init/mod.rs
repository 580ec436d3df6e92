//! User-data for the machines of a new mesh, made from the template that we ship.
//!
//! Works without an agent, a configuration and root: on the laptop of whoever makes the machines.

mod args;
mod backups;

pub use args::RenderArgs;

use super::exit::{CommandFailure, Exit};
use super::terminal::print_text;
use crate::config;
use crate::control::READERS_GROUP;
use crate::durable;
use crate::postgres::instance::owner_password::Verifier;
use crate::trust::JoinToken;
use anyhow::Context;
use args::RenderBackupArgs;
use std::io::Write;
use toml_edit::{Array, DocumentMut};

/// The shipped templates, which `make boot-test` boots: for an image that has the package,
const BAKED: &str = include_str!("../../../../cloud-init/user-data");

/// for one that has not,
const INSTALL: &str = include_str!("../../../../cloud-init/user-data-install");

/// and for machines that are handed the token by themselves.
const CREDENTIAL: &str = include_str!("../../../../cloud-init/user-data-credential");

/// The placeholders for the package and its hash.
const NO_PACKAGE: [&str; 2] = ["https://example.org/pgaa-agent.deb", "REPLACE-SHA256"];

/// The placeholder for the join token.
const NO_TOKEN: &str = "pgaa1.REPLACE-ID.REPLACE-SECRET";

/// How far the configuration is indented in the template, below `content: |`.
const INDENT: &str = "      ";

/// `cloud-init render`: the user-data on standard output, what is secret in it on standard error.
pub fn render_user_data(arguments: &RenderArgs) -> Result<Exit, CommandFailure> {
    let token = JoinToken::mint().context("a join token can't be generated")?;
    let text = user_data(arguments, &token.reveal())?;
    if let Some(file) = &arguments.witness_file {
        let witness = of_witness(arguments, &token.reveal())?;
        durable::write(file, witness.as_bytes(), 0o600)
            .with_context(|| format!("{} can't be written", file.display()))?;
    }
    let holder = match &arguments.token_file {
        None => "the join token in it is secret: whoever reads this user-data".to_owned(),
        Some(file) => {
            durable::write(file, format!("{}\n", *token.reveal()).as_bytes(), 0o600)
                .with_context(|| format!("{} can't be written", file.display()))?;
            let file = file.display();
            format!(
                "the join token is not in it; hand {file} to each machine as the credential pgaa.token: \
                 whoever reads that"
            )
        }
    };
    print_text(&text)?;
    let (_, configuration, _) = split_template(&text).context("the template is damaged")?;
    let validity = match config::check_text(&configuration)?.late_joins.as_secs() / 3600 {
        0 => "until all expected machines have".to_owned(),
        hours => format!("for {hours} hours (cluster.late_joins_h)"),
    };
    let _ = writeln!(
        std::io::stderr(),
        "pgaa-agent: {holder} can join the mesh {validity}. Keep it out of logs \
         and repositories; later machines get one of their own from `pgaa-agent token create`"
    );
    for (name, file) in backups::secret_files(arguments) {
        let file = file.display();
        let _ = match arguments.token_file {
            Some(_) => writeln!(
                std::io::stderr(),
                "pgaa-agent: hand {file} to each server as the credential pgaa.{name}"
            ),
            None => writeln!(
                std::io::stderr(),
                "pgaa-agent: the secret of {file} is in it too, and doesn't expire"
            ),
        };
    }
    Ok(Exit::Ok)
}

/// Derives a witness's configuration. A witness gets neither PostgreSQL, nor the owner's password, nor the backups'
/// secrets.
fn of_witness(arguments: &RenderArgs, token: &str) -> Result<String, CommandFailure> {
    let arguments = RenderArgs {
        owner_password_file: None,
        backups: RenderBackupArgs::default(),
        set: arguments
            .set
            .iter()
            .filter(|it| !it.starts_with("backup."))
            .cloned()
            .collect(),
        ..arguments.clone()
    };
    let text = user_data(&arguments, token)?;
    let (cluster, node) = (
        format!("{INDENT}[cluster]\n"),
        format!("{INDENT}[node]\n{INDENT}role = \"witness\"\n\n"),
    );
    Ok(text
        .replacen(&cluster, &format!("{node}{cluster}"), 1)
        .replace("--install-recommends", "--no-install-recommends"))
}

fn user_data(arguments: &RenderArgs, token: &str) -> Result<String, CommandFailure> {
    let template = match (&arguments.package_url, &arguments.token_file) {
        (Some(_), _) => INSTALL,
        (None, Some(_)) => CREDENTIAL,
        (None, None) => BAKED,
    };
    let (before, sample, after) = split_template(template).context("the template is damaged")?;
    let mut document: DocumentMut = sample.parse().context("the template is damaged")?;
    document["cluster"]["name"] = toml_edit::value(&arguments.name);
    document["cluster"]["bootstrap_expect"] =
        toml_edit::value(i64::from(arguments.bootstrap_expect));
    let seeds: Array = arguments.seeds.iter().collect();
    document["cluster"]["seeds"] = toml_edit::value(seeds);
    let database = arguments.database.as_ref().unwrap_or(&arguments.name);
    document["postgres"]["database"] = toml_edit::value(database);
    if let Some(owner) = &arguments.owner {
        document["postgres"]["owner"] = toml_edit::value(owner);
    }
    if !arguments.clients.is_empty() {
        let clients: Array = arguments.clients.iter().collect();
        document["postgres"]["clients"] = toml_edit::value(clients);
    }
    backups::configure_backups(&mut document, arguments)?;
    for assignment in &arguments.set {
        config::mesh::assign_in_file(&mut document, assignment)
            .map_err(|why| CommandFailure::new(Exit::Configuration, why))?;
    }
    let configuration = format!("{}\n\n", document.to_string().trim_end());
    let settings = config::check_text(&configuration)?;
    let entries = password_entry(arguments)? + &backups::file_entries(arguments, &settings)?;
    // Placeholders are replaced only in the template, not in what the user has given.
    let after = match (&arguments.package_url, &arguments.package_sha256) {
        (Some(url), Some(sha256)) if arguments.token_file.is_some() => {
            with_package(&without_token(after), url, sha256)?
        }
        (Some(url), Some(sha256)) => with_package(after, url, sha256)?,
        (Some(_) | None, Some(_) | None) => after.to_owned(),
    };
    let install = settings.backup.repository.map_or("", |_| backups::INSTALL);
    let (configuration, after) = (indent_lines(&configuration), after.replace(NO_TOKEN, token));
    let users = status_users(&arguments.status_users)?;
    Ok(format!(
        "{before}{configuration}{entries}{after}{install}{users}"
    ))
}

/// Items of `runcmd`, which come after the package has created the group.
fn status_users(users: &[String]) -> Result<String, CommandFailure> {
    let fits = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let item = |user: &String| {
        if !user.is_empty() && !user.starts_with('-') && user.chars().all(fits) {
            Ok(format!(
                "  - [usermod, --append, --groups, {READERS_GROUP}, \"{user}\"]\n"
            ))
        } else {
            Err(CommandFailure::new(
                Exit::Configuration,
                format!("--status-users: {user:?} is not a valid user name"),
            ))
        }
    };
    users.iter().map(item).collect()
}

fn indent_lines(text: &str) -> String {
    let lines = text.lines().map(|line| match line {
        "" => "\n".to_owned(),
        line => format!("{INDENT}{line}\n"),
    });
    lines.collect()
}

fn without_token(template: &str) -> String {
    let paragraphs = template.split_inclusive("\n\n");
    paragraphs.filter(|it| !it.contains(NO_TOKEN)).collect()
}

/// The entry of `write_files` with the owner's verifier, or nothing.
fn password_entry(arguments: &RenderArgs) -> Result<String, CommandFailure> {
    let Some(file) = &arguments.owner_password_file else {
        return Ok(String::new());
    };
    let verifier = Verifier::read(file)
        .map_err(|error| CommandFailure::new(Exit::Configuration, error.to_string()))?;
    Ok(secret_entry(arguments, "owner-password", verifier.reveal()))
}

fn secret_entry(arguments: &RenderArgs, name: &str, secret: &str) -> String {
    // Before the package is installed there is no such group. The package then gives the file to it.
    let owner = match arguments.package_url {
        Some(_) => "root:root",
        None => "root:postgres",
    };
    text_entry(&format!("/etc/pgaa/{name}"), owner, "0640", secret)
}

fn text_entry(path: &str, owner: &str, mode: &str, text: &str) -> String {
    let content = indent_lines(text);
    format!(
        "  - path: {path}\n    owner: {owner}\n    permissions: \"{mode}\"\n    content: |\n{content}\n"
    )
}

/// Fills in where the package is. Both stand in quotes in YAML, and neither has any.
fn with_package(text: &str, url: &str, sha256: &str) -> Result<String, CommandFailure> {
    let wrong = |text: String| Err(CommandFailure::new(Exit::Configuration, text));
    let remote = url.starts_with("https://") || url.starts_with("http://");
    let plain = |c: char| c.is_ascii_graphic() && !matches!(c, '"' | '\\');
    if !remote || !url.chars().all(plain) {
        return wrong(format!("{url:?} is not an http:// or https:// URL"));
    }
    if sha256.len() != 64 || !sha256.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return wrong(format!(
            "{sha256:?} is not a SHA-256 checksum: sha256sum prints 64 hex digits"
        ));
    }
    let [no_url, no_sha256] = NO_PACKAGE;
    Ok(text.replace(no_url, url).replace(no_sha256, sha256))
}

/// The template around its configuration, and the configuration without its indentation.
fn split_template(template: &str) -> Option<(&str, String, &str)> {
    let start = template.find("content: |\n")? + "content: |\n".len();
    let (before, rest) = template.split_at(start);
    let belongs = |line: &&str| line.starts_with(INDENT) || line.trim().is_empty();
    let length = rest
        .split_inclusive('\n')
        .take_while(belongs)
        .map(str::len)
        .sum();
    let (inside, after) = rest.split_at(length);
    let lines = inside
        .lines()
        .map(|line| line.strip_prefix(INDENT).unwrap_or(""));
    Some((
        before,
        lines.map(|line| format!("{line}\n")).collect(),
        after,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments() -> RenderArgs {
        RenderArgs {
            name: "books".to_owned(),
            bootstrap_expect: 2,
            seeds: vec!["10.1.2.3".to_owned(), "db.example.org".to_owned()],
            database: None,
            owner: Some("reader".to_owned()),
            owner_password_file: None,
            clients: vec!["10.0.1.0/24".to_owned()],
            package_url: None,
            package_sha256: None,
            token_file: None,
            witness_file: None,
            set: Vec::new(),
            status_users: Vec::new(),
            backups: RenderBackupArgs::default(),
        }
    }

    #[test]
    fn everything_that_was_asked_for_is_in_it() {
        let token = JoinToken::mint().unwrap();
        let text = user_data(&arguments(), &token.reveal()).unwrap();
        assert!(text.starts_with("#cloud-config\n"), "{text}");
        for line in [
            "      name = \"books\"\n",
            "      bootstrap_expect = 2\n",
            "      seeds = [\"10.1.2.3\", \"db.example.org\"]\n",
            "      database = \"books\"\n",
            "      owner = \"reader\"\n",
            "      clients = [\"10.0.1.0/24\"]\n",
            "  - path: /etc/pgaa/token\n",
        ] {
            assert!(text.contains(line), "{line:?} is not in {text}");
        }
        assert!(text.contains(token.reveal().as_str()));
        assert!(
            !text.contains("REPLACE") && !text.contains("shop"),
            "{text}"
        );
    }

    #[test]
    fn machines_can_install_the_package_or_be_handed_the_token() {
        let sha256 = "5e".repeat(32);
        let install = RenderArgs {
            package_url: Some("https://books.example.org/p.deb".to_owned()),
            package_sha256: Some(sha256.clone()),
            ..arguments()
        };
        let text = user_data(&install, "pgaa1.1.2").unwrap();
        for part in [
            "https://books.example.org/p.deb",
            &sha256,
            "pgaa1.1.2",
            "\"books\"",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        assert!(
            !text.contains("REPLACE") && !text.contains("//example.org"),
            "{text}"
        );
        let handed = RenderArgs {
            token_file: Some("token".into()),
            ..arguments()
        };
        let text = user_data(&handed, "pgaa1.1.2").unwrap();
        assert!(
            text.contains("\"books\"") && !text.contains("pgaa1.1"),
            "{text}"
        );
    }

    #[test]
    fn the_secrets_of_the_backups_go_where_the_token_goes() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            std::fs::write(directory.path().join(name), text).unwrap();
            Some(directory.path().join(name))
        };
        let section = "\u{feff}[backup]\r\nrepository = \"s3\"\r\nbucket = \"b\"\r\nendpoint = \"e\"\r\nkey_id = \"i\"";
        let backups = RenderBackupArgs {
            backup_config: file("backup.toml", section),
            backup_key_file: file("key", "the key\r\n"),
            backup_cipher_file: file("cipher", "the: phrase #"),
            restore: Some("2026-01-02T04:05:06+01".to_owned()),
            drill: true,
            ..RenderBackupArgs::default()
        };
        let mut arguments = RenderArgs {
            backups,
            ..arguments()
        };
        let text = user_data(&arguments, "pgaa1.1.2").unwrap();
        let settings = config::check_text(&split_template(&text).unwrap().1).unwrap();
        let at = pgaa_core::restore::Target::Time(1_767_323_106_000_000);
        assert_eq!(
            (settings.restore.target, settings.restore.is_drill),
            (Some(at), true)
        );
        assert!(settings.backup.cipher_required && text.ends_with(backups::INSTALL));
        assert!(
            text.contains("|\n      the key\n") && text.contains("|\n      the: phrase #\n"),
            "{text}"
        );
        let witness = of_witness(&arguments, "pgaa1.1.2").unwrap();
        assert!(!witness.contains("backup"), "{witness}");

        arguments.token_file = Some("token".into());
        arguments.package_url = Some("https://books.example.org/p.deb".to_owned());
        arguments.package_sha256 = Some("5e".repeat(32));
        let text = user_data(&arguments, "pgaa1.1.2").unwrap();
        assert!(
            !["the key", "phrase #", "pgaa1.1.2"]
                .iter()
                .any(|it| text.contains(it)),
            "{text}"
        );
        assert!(
            text.contains("/pgaa.backup-cipher") && text.contains("create_main_cluster"),
            "{text}"
        );

        (arguments.token_file, arguments.backups.backup_key_file) = (None, None);
        let refused = user_data(&arguments, "pgaa1.1.2").unwrap_err();
        assert!(refused.text.contains("--backup-key-file"), "{refused}");
    }

    #[test]
    fn what_the_agent_would_refuse_is_refused_here() {
        let wrong = [
            RenderArgs {
                name: "No Name".to_owned(),
                ..arguments()
            },
            RenderArgs {
                bootstrap_expect: 0,
                ..arguments()
            },
            RenderArgs {
                seeds: vec!["exec:relative".to_owned()],
                ..arguments()
            },
            RenderArgs {
                database: Some("a\nb".to_owned()),
                ..arguments()
            },
            RenderArgs {
                clients: vec!["10.0.1.0".to_owned()],
                ..arguments()
            },
            RenderArgs {
                package_url: Some("https://x/\", \"".to_owned()),
                package_sha256: Some("5e".repeat(32)),
                ..arguments()
            },
            RenderArgs {
                package_url: Some("https://x/p.deb".to_owned()),
                package_sha256: Some("5e".repeat(31)),
                ..arguments()
            },
        ];
        for arguments in wrong {
            let refused = user_data(&arguments, "pgaa1.0.0");
            let exit = refused.map_err(|failure| failure.exit).unwrap_err();
            assert_eq!(exit, Exit::Configuration, "{arguments:?}");
        }
    }
}
