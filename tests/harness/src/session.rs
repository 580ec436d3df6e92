//! A persistent, blocking connection to a node. Must not know any workload.

use crate::deadline::scaled;
use crate::node::{APPLICATION, DATABASE, HARNESS, Node};
use anyhow::{Context, Result, anyhow};
use nix::sched::{CloneFlags, setns, unshare};
use nix::{errno::Errno, libc};
use std::env;
use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

const CONNECT_MAX: Duration = Duration::from_secs(10);
const STATEMENT_MAX: Duration = Duration::from_secs(60);

/// Where and how an application connects.
#[derive(Clone)]
pub struct Entrance {
    /// The network namespace in which it runs.
    pub namespace: String,
    /// The server or the load balancer.
    pub address: SocketAddr,
    /// Its role, password and database. A directory as its host means the Unix socket there.
    pub login: Config,
}

impl Entrance {
    /// That of an application on this node.
    #[must_use]
    pub fn of(node: &Node) -> Entrance {
        let mut login = Config::new();
        login.user(APPLICATION).dbname(DATABASE);
        Entrance {
            namespace: node.namespace().to_owned(),
            address: (node.address(), 5432).into(),
            login,
        }
    }

    /// The same for another role.
    #[must_use]
    pub fn as_role(mut self, role: &str) -> Entrance {
        self.login.user(role);
        self
    }
}

/// Dropping it closes the connection.
pub struct Session {
    client: Client,
    /// It is dropped after the client.
    driver: Driver,
    statement_max: Duration,
}

/// Runs the connection's task.
struct Driver(Runtime);

impl Drop for Driver {
    /// Lets the task send `Terminate`. Otherwise the server would count an abandoned session.
    fn drop(&mut self) {
        self.0.block_on(tokio::task::yield_now());
    }
}

impl Session {
    /// Connects as an application on the node: over TCP, as an ordinary role.
    pub fn open(node: &Node) -> Result<Session> {
        Session::open_at(&Entrance::of(node))
    }

    /// Connects as an application at any address.
    pub fn open_at(entrance: &Entrance) -> Result<Session> {
        if let [tokio_postgres::config::Host::Unix(directory)] = entrance.login.get_hosts() {
            let socket = std::os::unix::net::UnixStream::connect(
                directory.join(format!(".s.PGSQL.{}", entrance.address.port())),
            )?;
            socket.set_nonblocking(true)?;
            return Session::start(&entrance.login, || tokio::net::UnixStream::from_std(socket));
        }
        let socket = connect(entrance)?;
        socket.set_nonblocking(true)?;
        socket.set_nodelay(true)?;
        Session::start(&entrance.login, || tokio::net::TcpStream::from_std(socket))
    }

    /// Connects as the superuser, like [`Node::sql`].
    pub fn open_as_admin(node: &Node) -> Result<Session> {
        Session::open_on_socket(&node.socket_directory(), DATABASE)
    }

    /// The same to any database of the server whose socket is in this directory.
    pub fn open_on_socket(directory: &Path, database: &str) -> Result<Session> {
        let socket = connect_locally(directory.to_owned())?;
        socket.set_nonblocking(true)?;
        let mut config = Config::new();
        config
            .dbname(database)
            .user("postgres")
            .application_name(HARNESS)
            .options("-c search_path=\"$user\",public");
        Session::start(&config, || tokio::net::UnixStream::from_std(socket))
    }

    fn start<S>(config: &Config, socket: impl FnOnce() -> std::io::Result<S>) -> Result<Session>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let client = runtime.block_on(async {
            let connecting = config.connect_raw(socket()?, NoTls);
            let (client, connection) = timeout(scaled(CONNECT_MAX), connecting).await??;
            tokio::spawn(connection);
            anyhow::Ok(client)
        })?;
        Ok(Session {
            client,
            driver: Driver(runtime),
            statement_max: STATEMENT_MAX,
        })
    }

    /// Gives its statements an hour.
    #[must_use]
    pub fn for_long_statements(self) -> Session {
        self.with_timeout(Duration::from_secs(3600))
    }

    /// Sets how long it waits for an answer.
    #[must_use]
    pub fn with_timeout(self, statement_max: Duration) -> Session {
        Session {
            statement_max,
            ..self
        }
    }

    /// Returns the rows of all statements. A null is an empty text.
    pub fn rows(&self, statements: &str) -> Result<Vec<Vec<String>>> {
        let answer = async {
            anyhow::Ok(
                timeout(
                    scaled(self.statement_max),
                    self.client.simple_query(statements),
                )
                .await??,
            )
        };
        let mut rows = Vec::new();
        let messages = self.driver.0.block_on(answer);
        for message in messages.with_context(|| statements.to_owned())? {
            if let SimpleQueryMessage::Row(row) = message {
                rows.push(
                    (0..row.len())
                        .map(|at| row.get(at).unwrap_or_default().to_owned())
                        .collect(),
                );
            }
        }
        Ok(rows)
    }

    /// Returns the first column of those rows.
    pub fn query(&self, statements: &str) -> Result<Vec<String>> {
        let rows = self.rows(statements)?.into_iter();
        Ok(rows
            .map(|row| row.into_iter().next().unwrap_or_default())
            .collect())
    }

    /// Returns those rows as `psql -At` prints them.
    pub fn text(&self, statements: &str) -> Result<String> {
        let lines: Vec<String> = self
            .rows(statements)?
            .iter()
            .map(|row| row.join("|"))
            .collect();
        Ok(lines.join("\n").trim_end().to_owned())
    }
}

/// The code of an error that the server has sent.
#[must_use]
pub fn sqlstate(error: &anyhow::Error) -> Option<&str> {
    Some(
        error
            .downcast_ref::<tokio_postgres::Error>()?
            .code()?
            .code(),
    )
}

/// Peer authentication sees the thread that connects, so only a short-lived one takes the servers' account.
#[expect(unsafe_code, reason = "the C library would change all threads")]
fn connect_locally(directory: PathBuf) -> Result<UnixStream> {
    const SOCKET: &str = ".s.PGSQL.5432";
    let connecting = thread::spawn(move || {
        // Only root can follow a path into a booted machine, where the account also has another number.
        unshare(CloneFlags::CLONE_FS)?;
        env::set_current_dir(directory)?;
        let account = fs::metadata(SOCKET)
            .context("the server has no socket")?
            .uid();
        // SAFETY: the call takes only numbers. -1 keeps an ID.
        Errno::result(unsafe { libc::syscall(libc::SYS_setresuid, -1, account, -1) })?;
        anyhow::Ok(UnixStream::connect(SOCKET)?)
    });
    connecting
        .join()
        .map_err(|_| anyhow!("the connecting thread panicked"))?
}

/// A socket stays in the namespace in which it was created, so only a short-lived thread enters it.
fn connect(entrance: &Entrance) -> Result<TcpStream> {
    let namespace = File::open(format!("/run/netns/{}", entrance.namespace))?;
    let address = entrance.address;
    let connecting = thread::spawn(move || {
        setns(namespace, CloneFlags::CLONE_NEWNET)?;
        anyhow::Ok(TcpStream::connect(address)?)
    });
    connecting
        .join()
        .map_err(|_| anyhow!("the connecting thread panicked"))?
}
