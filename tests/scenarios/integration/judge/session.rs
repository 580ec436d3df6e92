//! A persistent, blocking connection of an application to its node. Must not know the workload.

use crate::{RECOVERY_MAX, seconds};
use anyhow::{Context, Result, anyhow};
use nix::sched::{CloneFlags, setns};
use pgaa_harness::node::{APPLICATION, DATABASE, Node};
use std::fs::File;
use std::net::TcpStream;
use std::thread;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

/// Dropping it closes the connection.
pub struct Session {
    client: Client,
    runtime: Runtime,
}

impl Session {
    pub fn open(node: &Node) -> Result<Session> {
        let socket = connect(node)?;
        socket.set_nonblocking(true)?;
        socket.set_nodelay(true)?;
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let client = runtime.block_on(async {
            let socket = tokio::net::TcpStream::from_std(socket)?;
            let mut config = Config::new();
            config.user(APPLICATION).dbname(DATABASE);
            let (client, connection) =
                timeout(seconds(10), config.connect_raw(socket, NoTls)).await??;
            tokio::spawn(connection);
            anyhow::Ok(client)
        })?;
        Ok(Session { client, runtime })
    }

    /// Returns the first column of all rows of all statements.
    pub fn query(&self, statements: &str) -> Result<Vec<String>> {
        let answer = async {
            anyhow::Ok(timeout(RECOVERY_MAX, self.client.simple_query(statements)).await??)
        };
        let mut values = Vec::new();
        for message in self
            .runtime
            .block_on(answer)
            .with_context(|| statements.to_owned())?
        {
            if let SimpleQueryMessage::Row(row) = message {
                let first = row.try_get(0).ok().flatten();
                values.push(first.unwrap_or_default().to_owned());
            }
        }
        Ok(values)
    }
}

/// A socket stays in the namespace in which it was created, so only a short-lived thread enters it.
fn connect(node: &Node) -> Result<TcpStream> {
    let namespace = File::open(format!("/run/netns/{}", node.namespace()))?;
    let address = node.address();
    let connecting = thread::spawn(move || {
        setns(namespace, CloneFlags::CLONE_NEWNET)?;
        anyhow::Ok(TcpStream::connect((address, 5432))?)
    });
    connecting
        .join()
        .map_err(|_| anyhow!("the connecting thread panicked"))?
}
