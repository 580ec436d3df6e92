//! User-data for the machines of a mesh, made from the templates that we ship.
//!
//! `render` works without an agent, a configuration and root: on the laptop of whoever makes the machines.

mod args;
mod backups;
mod current;
mod machine;
mod passphrase;
mod site_passwords;

pub use args::{CurrentArgs, RenderArgs};
pub use current::print_current;

use super::exit::{CommandFailure, Exit};
use super::terminal::print_text;
use anyhow::Context;
use args::RenderBackupArgs;
use machine::Machine;
use pgaa_base::config;
use pgaa_base::durable;
use pgaa_base::trust::JoinToken;
use pgaa_base::user_data::FileEntry;
use pgaa_base::words::strip_byte_order_mark;
use pgaa_postgres::instance::owner_password::{Verifier, Verifiers};
use site_passwords::SitePasswords;
use std::io::Write;
use std::path::Path;
use toml_edit::{Array, DocumentMut};

const OWNER_PASSWORD_FILE: &str = "/etc/pgaa/owner-password";

/// `cloud-init render`: the user-data on standard output, what is secret in it on standard error.
pub fn render_user_data(arguments: &RenderArgs) -> Result<Exit, CommandFailure> {
    let token = JoinToken::mint()
        .context("a join token can't be generated")?
        .reveal();
    let arguments = &with_passphrase(arguments, &token, Path::new("."))?;
    let text = user_data(arguments, &token)?;
    // No file is written unless all can be rendered.
    let mut files = Vec::new();
    let passwords = site_passwords(arguments, &token)?;
    for (site, file) in &arguments.site_file {
        let in_site = in_site(arguments, site);
        files.push((
            file,
            user_data_with_passwords(&in_site, &passwords.verifiers, &token)?,
        ));
    }
    if let Some(file) = &arguments.witness_file {
        files.push((file, of_witness(arguments, &token)?));
    }
    files.extend(
        arguments
            .machine
            .token_file
            .iter()
            .map(|it| (it, format!("{}\n", *token))),
    );
    passwords.write()?;
    for (file, text) in files {
        write_secret(file, &text)?;
    }
    if arguments.site_file.is_empty() {
        print_text(&text)?;
    }
    describe_secrets(arguments, &text)?;
    Ok(Exit::Ok)
}

/// A password for each site's role that the agents will create.
fn site_passwords(arguments: &RenderArgs, token: &str) -> Result<SitePasswords, CommandFailure> {
    let mut passwords = SitePasswords::default();
    let Some(owner) = &arguments.owner else {
        return Ok(passwords);
    };
    for (site, file) in &arguments.site_file {
        let text = user_data(&in_site(arguments, site), token)?;
        let writes = config::check_text(&machine::split_template(&text)?.1)?.writes;
        let role = config::site_login(owner, site);
        if writes.site_logins(owner).any(|it| it == role) {
            passwords.add(role, file)?;
        }
    }
    Ok(passwords)
}

fn with_passphrase(
    arguments: &RenderArgs,
    token: &str,
    directory: &Path,
) -> Result<RenderArgs, CommandFailure> {
    let (_, configuration, _) = machine::split_template(&user_data(arguments, token)?)?;
    let backup = config::check_text(&configuration)?.backup;
    passphrase::add_to_arguments(arguments, &backup, directory)
}

fn describe_secrets(arguments: &RenderArgs, user_data: &str) -> Result<(), CommandFailure> {
    let token_file = arguments.machine.token_file.as_ref();
    let holder = match token_file {
        None => "the join token in it is secret: whoever reads this user-data".to_owned(),
        Some(file) => format!(
            "the join token is not in it; hand {} to each machine as the credential pgaa.token: whoever reads that",
            file.display()
        ),
    };
    let (_, configuration, _) = machine::split_template(user_data)?;
    let validity = match config::check_text(&configuration)?.late_joins.as_secs() / 3600 {
        0 => "until all expected machines have".to_owned(),
        hours => format!("while a node is missing, for {hours} hours (cluster.late_joins_h)"),
    };
    print_notice(&format!(
        "{holder} can join the mesh {validity}. Keep it out of logs and repositories. Each run creates another token, \
         so for a running mesh use `pgaa-agent cloud-init current`"
    ));
    for (name, file) in backups::secret_files(arguments) {
        let file = file.display();
        print_notice(&match token_file {
            Some(_) => format!("hand {file} to each server as the credential pgaa.{name}"),
            None => format!("the secret of {file} is in it too, and doesn't expire"),
        });
    }
    Ok(())
}

/// Each site with its role, unless `--set` says who writes where.
fn site_logins(arguments: &RenderArgs) -> impl Iterator<Item = (&str, String)> {
    let is_chosen = |it: &String| {
        let assignment = it.trim_start();
        ["writes.mode", "writes.home_roles", "writes.site_roles."]
            .iter()
            .any(|key| assignment.starts_with(key))
    };
    let has_homes = arguments.site_file.len() > 1 && !arguments.set.iter().any(is_chosen);
    let owner = arguments.owner.as_ref().filter(|_| has_homes);
    let sites = arguments.site_file.iter();
    sites.filter_map(move |(site, _)| Some((site.as_str(), config::site_login(owner?, site))))
}

/// The same arguments for a machine in a site. `--set` can still choose another profile.
fn in_site(arguments: &RenderArgs, site: &str) -> RenderArgs {
    let own = [
        format!("node.site={site}"),
        "network.profile=wan".to_owned(),
    ];
    let homes = site_logins(arguments)
        .map(|(site, role)| format!("writes.site_roles.{site}={}", Array::from_iter([role])));
    RenderArgs {
        set: own
            .into_iter()
            .chain(homes)
            .chain(arguments.set.clone())
            .collect(),
        ..arguments.clone()
    }
}

/// A witness gets neither PostgreSQL, nor the owner's password, nor the backups' secrets.
fn of_witness(arguments: &RenderArgs, token: &str) -> Result<String, CommandFailure> {
    let mut witness = match &arguments.witness_site {
        Some(site) => in_site(arguments, site),
        None if arguments.site_file.is_empty() => arguments.clone(),
        None => {
            return Err(refusal(
                "with --site-file the witness needs --witness-site".to_owned(),
            ));
        }
    };
    // The founders agree on the strictest terms for the token, so the witness needs those of the servers.
    if backups::is_automatic(arguments) {
        witness
            .set
            .insert(0, format!("cluster.late_joins_h={}", backups::LIFETIME_H));
    }
    (witness.owner_password_file, witness.backups) = (None, RenderBackupArgs::default());
    witness.set.retain(|it| !it.starts_with("backup."));
    witness.set.push("node.role=witness".to_owned());
    user_data(&witness, token)
}

fn user_data(arguments: &RenderArgs, token: &str) -> Result<String, CommandFailure> {
    user_data_with_passwords(arguments, &Verifiers::new(), token)
}

fn user_data_with_passwords(
    arguments: &RenderArgs,
    of_sites: &Verifiers,
    token: &str,
) -> Result<String, CommandFailure> {
    let machine = Machine::default().with(&arguments.machine)?;
    let sample = machine.sample_configuration()?;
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
        config::mesh::assign_in_file(&mut document, assignment).map_err(refusal)?;
    }
    let configuration = document.to_string();
    let mut files = backups::file_entries(arguments, &config::check_text(&configuration)?)?;
    if let Some(file) = &arguments.owner_password_file {
        let verifier = Verifier::read(file).map_err(|error| refusal(error.to_string()))?;
        files.push(FileEntry::secret(OWNER_PASSWORD_FILE, verifier.reveal()));
    }
    files.extend(site_passwords::file_entry(of_sites));
    machine.user_data(&configuration, &files, token)
}

fn refusal(text: String) -> CommandFailure {
    CommandFailure::new(Exit::Configuration, text)
}

fn print_notice(text: &str) {
    let _ = writeln!(std::io::stderr(), "pgaa-agent: {text}");
}

fn write_secret(file: &Path, text: &str) -> anyhow::Result<()> {
    durable::write(file, text.as_bytes(), 0o600)
        .with_context(|| format!("{} can't be written", file.display()))
}

/// A text that YAML can hold as it is, without a byte order mark and with Unix line ends.
fn read_text(file: &Path) -> Result<String, CommandFailure> {
    let wrong =
        |why: String| CommandFailure::new(Exit::Configuration, format!("{} {why}", file.display()));
    let text =
        std::fs::read_to_string(file).map_err(|error| wrong(format!("can't be read: {error}")))?;
    let text = strip_byte_order_mark(&text).trim().replace("\r\n", "\n");
    let is_odd = |c: char| {
        c.is_control() && !matches!(c, '\n' | '\t') || matches!(c, '\u{2028}' | '\u{2029}')
    };
    if text.is_empty() || text.contains(is_odd) {
        return Err(wrong("is empty, or is not plain text".to_owned()));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::args::MachineArgs;
    use super::machine::{INSTALL_PGBACKREST, split_template};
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
            witness_file: None,
            witness_site: None,
            site_file: Vec::new(),
            set: vec!["backup.repository=off".to_owned()],
            machine: MachineArgs::default(),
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
    fn each_site_gets_a_role_unless_the_writes_are_chosen() {
        let mut arguments = RenderArgs {
            site_file: ["fra", "ams"].map(|it| (it.to_owned(), it.into())).into(),
            witness_site: Some("par".to_owned()),
            ..arguments()
        };
        let logins = |text: String| {
            let settings = config::check_text(&split_template(&text).unwrap().1).unwrap();
            settings.writes.site_logins("reader").collect::<Vec<_>>()
        };
        let of_server = |it: &RenderArgs| user_data(&in_site(it, "fra"), "pgaa1.1.2").unwrap();
        for text in [
            of_server(&arguments),
            of_witness(&arguments, "pgaa1.1.2").unwrap(),
        ] {
            assert_eq!(logins(text), ["reader_ams", "reader_fra"]);
        }
        arguments.set.push("writes.mode=any".to_owned());
        assert!(logins(of_server(&arguments)).is_empty());
    }

    #[test]
    fn machines_can_install_the_package_or_be_handed_the_token() {
        let sha256 = "5e".repeat(32);
        let install = RenderArgs {
            machine: MachineArgs {
                package_url: Some("https://books.example.org/p.deb".to_owned()),
                package_sha256: Some(sha256.clone()),
                ..MachineArgs::default()
            },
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
            machine: MachineArgs {
                token_file: Some("token".into()),
                ..MachineArgs::default()
            },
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
            set: Vec::new(),
            ..arguments()
        };
        let text = user_data(&arguments, "pgaa1.1.2").unwrap();
        let settings = config::check_text(&split_template(&text).unwrap().1).unwrap();
        let at = pgaa_core::restore::Target::Time(1_767_323_106_000_000);
        assert_eq!(
            (settings.restore.target, settings.restore.is_drill),
            (Some(at), true)
        );
        assert!(settings.backup.cipher_required && text.ends_with(INSTALL_PGBACKREST));
        assert!(
            text.contains("|\n      the key\n") && text.contains("|\n      the: phrase #\n"),
            "{text}"
        );
        let witness = of_witness(&arguments, "pgaa1.1.2").unwrap();
        assert!(!witness.contains("backup"), "{witness}");

        arguments.machine.token_file = Some("token".into());
        arguments.machine.package_url = Some("https://books.example.org/p.deb".to_owned());
        arguments.machine.package_sha256 = Some("5e".repeat(32));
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

        (
            arguments.machine.token_file,
            arguments.backups.backup_key_file,
        ) = (None, None);
        let refused = user_data(&arguments, "pgaa1.1.2").unwrap_err();
        assert!(refused.text.contains("--backup-key-file"), "{refused}");
    }

    #[test]
    fn backups_are_encrypted_unless_they_are_declined() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("backup-cipher");
        let render = |set: &[&str], backups: RenderBackupArgs| {
            let set = set.iter().map(ToString::to_string).collect();
            let given = RenderArgs {
                set,
                backups,
                ..arguments()
            };
            with_passphrase(&given, "pgaa1.1.2", directory.path())
                .and_then(|it| user_data(&it, "pgaa1.1.2"))
                .map_err(|failure| failure.text)
        };
        let none = RenderBackupArgs::default;
        let restore = |time: &str, drill| RenderBackupArgs {
            restore: Some(time.to_owned()),
            drill,
            ..none()
        };
        let posix = ["backup.repository=posix", "backup.path=/mnt/backup"];

        assert!(render(&[], none()).unwrap_err().contains("--backup-config"));
        render(&["backup.repository=off"], none()).unwrap();
        for backups in [restore("latest", false), restore("auto", true)] {
            let refusal = render(&posix, backups).unwrap_err();
            assert!(refusal.contains("--backup-cipher-file"), "{refusal}");
        }
        let unencrypted = RenderBackupArgs {
            backup_unencrypted: true,
            ..restore("latest", false)
        };
        assert!(!render(&posix, unencrypted).unwrap().contains("cipher"));
        assert!(!file.exists());

        let first = render(&posix, restore("auto", false)).unwrap();
        let phrase = std::fs::read_to_string(&file).unwrap();
        assert!(phrase.len() > 40 && first.contains(&phrase), "{first}");
        assert!(first.contains("cipher_file = "), "{first}");
        let permissions = file.metadata().unwrap().permissions();
        assert_eq!(
            std::os::unix::fs::PermissionsExt::mode(&permissions) & 0o777,
            0o600
        );
        for backups in [none(), restore("latest", false), restore("latest", true)] {
            assert!(render(&posix, backups).unwrap().contains(&phrase));
        }

        std::fs::write(&file, "").unwrap();
        assert!(render(&posix, none()).unwrap_err().contains("is empty"));
    }

    #[test]
    fn ssh_keys_and_a_volume_are_added_and_kept_for_later() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut arguments = arguments();
        arguments.machine.ssh_keys_file = Some(file.path().into());
        arguments.machine.data_volume = Some("/dev/vdb".to_owned());
        std::fs::write(&file, "# mine\r\nssh-ed25519 AAAAC3 a: \"b\"\r\n").unwrap();
        let text = user_data(&arguments, "pgaa1.1.2").unwrap();
        for part in [
            r#"ssh_authorized_keys: ["ssh-ed25519 AAAAC3 a: \"b\""]"#,
            "/etc/pgaa/data-volume",
            r#""data_volume":"/dev/vdb""#,
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        assert!(
            !of_witness(&arguments, "pgaa1.1.2")
                .unwrap()
                .contains("/etc/pgaa/data-volume")
        );
        std::fs::write(&file, "-----BEGIN OPENSSH PRIVATE KEY-----\nAAAAb3\n").unwrap();
        let refused = user_data(&arguments, "pgaa1.1.2").unwrap_err();
        assert!(refused.text.contains("public keys"), "{refused}");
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
                machine: MachineArgs {
                    package_url: Some("https://x/\", \"".to_owned()),
                    package_sha256: Some("5e".repeat(32)),
                    ..MachineArgs::default()
                },
                ..arguments()
            },
            RenderArgs {
                machine: MachineArgs {
                    package_url: Some("https://x/p.deb".to_owned()),
                    package_sha256: Some("5e".repeat(31)),
                    ..MachineArgs::default()
                },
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
