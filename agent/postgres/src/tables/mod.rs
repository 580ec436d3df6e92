//! The user's tables: what they look like, and their way into the replication set.
//!
//! Must not decide which tables replicate; never touches rows except to send them.

mod triggers;

use crate::client::error::SqlError;
use crate::client::pool::Pool;
use crate::client::purpose::Purpose;
use crate::client::session::{Session, column, scalar, sql};
use crate::ddl::sequences;
use crate::{USER_SET, module};
use pgaa_core::observed::{ReplicaTrigger, SequenceFacts, TableFacts};
use pgaa_core::schema::unreplicated::{Unreplicated, UnreplicatedKind};
use ring::digest::{Context, SHA256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The facts about tables from the slow part of an observation.
#[derive(Clone, Default)]
pub(crate) struct Structure {
    pub(crate) tables: Arc<[TableFacts]>,
    pub(crate) unreplicated: Vec<Unreplicated>,
    pub(crate) replica_triggers: Vec<ReplicaTrigger>,
    pub(crate) catalog: u64,
    pub(crate) schema_changes: u64,
    pub(crate) has_rows: bool,
}

/// Reads the user's tables. `prepared` says whether pglogical is there, and `migrated` whether our schema is the one of
/// this agent.
pub(crate) async fn read_structure(
    session: &Session,
    excluded: &Vec<String>,
    prepared: bool,
    migrated: bool,
    in_mesh: bool,
) -> Result<Structure, SqlError> {
    let sql = sql!("tables");
    // In one snapshot: nodes that have the same changes compare their tables.
    session.begin_repeatable_read().await?;
    let snapshot = async {
        let rows = session
            .rows(&sql, &[excluded, &(migrated && in_mesh)])
            .await?;
        let replicated = if prepared {
            replicated_oids(session).await?
        } else {
            BTreeSet::new()
        };
        let number = if migrated {
            schema_change_digest(session).await?
        } else {
            0
        };
        Ok::<_, SqlError>((rows, replicated, number))
    };
    let (read, ended) = (snapshot.await, session.commit().await);
    let ((rows, replicated, schema_changes), ()) = (read?, ended?);
    let mut feeding = plain_sequences(session, excluded, migrated).await?;
    let mut tables = Vec::with_capacity(rows.len());
    let mut oids = Vec::with_capacity(rows.len());
    for row in &rows {
        let oid: u32 = column(sql.name, row, "oid")?;
        tables.push(TableFacts {
            name: column(sql.name, row, "name")?,
            structure: column::<i64>(sql.name, row, "structure")?.cast_unsigned(),
            primary_key: column(sql.name, row, "sends_changes")?,
            replicable: column(sql.name, row, "replicable")?,
            replicated: replicated.contains(&oid),
            plain_sequences: feeding.remove(&oid).unwrap_or_default(),
        });
        // Rows that an extension's script has written are not user data.
        if !column::<bool>(sql.name, row, "of_extension")? {
            oids.push(oid);
        }
    }
    let has_rows = any_rows(session, &oids, in_mesh).await?;
    Ok(Structure {
        catalog: tables_digest(&tables),
        schema_changes,
        unreplicated: unreplicated(session, excluded, migrated).await?,
        replica_triggers: replica_triggers(session, excluded).await?,
        tables: tables.into(),
        has_rows,
    })
}

async fn replicated_oids(session: &Session) -> Result<BTreeSet<u32>, SqlError> {
    let sql = sql!("replicated_tables");
    let rows = session.rows(&sql, &[]).await?;
    rows.iter().map(|row| scalar(sql.name, row)).collect()
}

/// A digest of the schema changes that have run here.
async fn schema_change_digest(session: &Session) -> Result<u64, SqlError> {
    let sql = sql!("schema_changes");
    let row = session.row(&sql, &[]).await?;
    Ok(scalar::<i64>(sql.name, &row)?.cast_unsigned())
}

/// Has anything got another owner that the other nodes have not been told of?
pub(crate) async fn new_owners(session: &Session) -> Result<bool, SqlError> {
    let sql = sql!("owners_new");
    scalar(sql.name, &session.row(&sql, &[]).await?)
}

async fn plain_sequences(
    session: &Session,
    excluded: &Vec<String>,
    migrated: bool,
) -> Result<BTreeMap<u32, Vec<SequenceFacts>>, SqlError> {
    let mut feeding: BTreeMap<u32, Vec<SequenceFacts>> = BTreeMap::new();
    for found in sequences::list_key_sequences(session, excluded, migrated).await? {
        if let Some(trouble) = found.problem() {
            feeding.entry(found.table_oid).or_default().push(trouble);
        }
    }
    Ok(feeding)
}

async fn unreplicated(
    session: &Session,
    excluded: &Vec<String>,
    migrated: bool,
) -> Result<Vec<Unreplicated>, SqlError> {
    let sql = sql!("unreplicated");
    let mut found = Vec::new();
    let has_module = module::is_loaded(session).await?;
    let mut shared = Vec::new();
    if migrated {
        shared.extend(crate::ddl::blocks::list_shared(session).await?.into_keys());
    }
    let mut rows = session
        .rows(&sql, &[excluded, &has_module, &shared])
        .await?;
    if migrated {
        rows.extend(session.rows(&sql!("unsent_large_objects"), &[]).await?);
    }
    for row in rows {
        let word: String = column(sql.name, &row, "kind")?;
        let kind = UnreplicatedKind::from_word(&word);
        found.push(Unreplicated {
            kind: kind.ok_or_else(|| SqlError::Unexpected {
                what: sql.name,
                found: format!("{word:?} is no kind of object"),
            })?,
            count: column::<i64>(sql.name, &row, "count")?.unsigned_abs(),
            names: column(sql.name, &row, "names")?,
        });
    }
    found.sort_by_key(|one| one.kind);
    Ok(found)
}

async fn replica_triggers(
    session: &Session,
    excluded: &Vec<String>,
) -> Result<Vec<ReplicaTrigger>, SqlError> {
    let sql = sql!("replica_triggers");
    let rows = session.rows(&sql, &[excluded]).await?;
    let trigger = |row| {
        Ok(ReplicaTrigger {
            name: column(sql.name, row, "name")?,
            command: column(sql.name, row, "command")?,
        })
    };
    rows.iter().map(trigger).collect()
}

async fn any_rows(session: &Session, oids: &Vec<u32>, in_mesh: bool) -> Result<bool, SqlError> {
    for query in session
        .generate_statements(&sql!("rows_query" of columns), &[oids, &in_mesh])
        .await?
    {
        for row in session.query_generated("looking for rows", &query).await? {
            if scalar::<bool>("looking for rows", &row)? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// A number that is equal on two nodes exactly when their tables are: names, structures, keys.
/// Whether they are replicated yet doesn't count. Sorted by name, as `tables` come.
fn tables_digest(tables: &[TableFacts]) -> u64 {
    let mut context = Context::new(&SHA256);
    for table in tables {
        context.update(table.name.as_bytes());
        context.update(&[0, u8::from(table.primary_key), u8::from(table.replicable)]);
        context.update(&table.structure.to_be_bytes());
    }
    let bytes = context.finish();
    bytes
        .as_ref()
        .iter()
        .take(8)
        .fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

/// The users' tables, their replication sets and their triggers.
pub struct Tables {
    pub(crate) pool: Arc<Pool>,
}

impl Tables {
    /// The tables whose inserts, updates and deletes are all replicated, sorted by name.
    pub async fn replicated_in_full(&self) -> Result<Vec<String>, SqlError> {
        let session = self.pool.take(Purpose::Compare).await?;
        let (sql, excluded) = (sql!("tables"), &self.pool.excluded_schemas);
        let rows = session.rows(&sql, &[excluded, &true]).await?;
        let replicated = replicated_oids(&session).await?;
        let mut names = Vec::new();
        for row in &rows {
            let sends_changes: bool = column(sql.name, row, "sends_changes")?;
            let replicable: bool = column(sql.name, row, "replicable")?;
            if sends_changes && replicable && replicated.contains(&column(sql.name, row, "oid")?) {
                names.push(column(sql.name, row, "name")?);
            }
        }
        Ok(names)
    }

    /// Lists the unreplicated objects, by kind.
    pub async fn unreplicated(&self) -> Result<Vec<Unreplicated>, SqlError> {
        let session = self.pool.take(Purpose::Observe).await?;
        unreplicated(&session, &self.pool.excluded_schemas, true).await
    }

    /// Puts a table into the replication set of the user's tables; returns false when it was in
    /// it before. `name` is "schema.table", quoted where needed.
    ///
    /// With `send_existing` the rows that were written here before are sent as well: in one
    /// transaction, with writers locked out, they are taken out of the table before it enters the
    /// set and put back after. Subscribers see inserts alone, never a delete, so that a row which several
    /// nodes hold meets the ordinary insert/insert rule, under which all nodes converge.
    pub async fn add_table(&self, name: &str, send_existing: bool) -> Result<bool, SqlError> {
        let session = self.pool.take(Purpose::Long).await?;
        session.begin().await?;
        let Some((oid, replicated)) = find_table(&session, name).await? else {
            return Err(no_such_table(name));
        };
        if !replicated {
            let enter = sql!("table_into_set");
            let values: crate::client::session::Params<'_> = &[&vec![oid]];
            let separate = session
                .optional_row(&sql!("upgrade_keyless"), &[&oid])
                .await?;
            if send_existing && separate.is_none() {
                session
                    .execute_generated(&sql!("table_lock"), &[&oid])
                    .await?;
                session
                    .execute_generated(&sql!("rows_set_aside"), &[&oid])
                    .await?;
                session.rows(&enter, values).await?;
                session
                    .execute_generated(&sql!("rows_put_back"), &[&oid])
                    .await?;
            } else {
                session.rows(&enter, values).await?;
            }
        }
        session.commit().await?;
        self.pool.note_change();
        Ok(!replicated)
    }

    /// Converts one unlogged table or sequence that predates the mesh or its upgrade to a logged one. Returns its name.
    pub async fn log_older_relation(&self) -> Result<Option<String>, SqlError> {
        let (session, sql) = (
            self.pool.take(Purpose::Copy).await?,
            sql!("unlogged_convert"),
        );
        scalar(sql.name, &session.row(&sql, &[]).await?)
    }

    /// Puts tables into the replication sets that fit them, without sending their rows. Fails if one is missing.
    pub async fn adopt_tables(&self, names: &[&str]) -> Result<(), SqlError> {
        // A transaction locks each table that it adds.
        const BATCH: usize = 100;
        let (session, sql) = (
            self.pool.take(Purpose::Long).await?,
            sql!("tables_outside_set"),
        );
        let mut oids = Vec::new();
        for row in session.rows(&sql, &[&names, &USER_SET]).await? {
            let (name, oid): (&str, Option<u32>) = (
                column(sql.name, &row, "name")?,
                column(sql.name, &row, "oid")?,
            );
            oids.push(oid.ok_or_else(|| no_such_table(name))?);
        }
        for batch in oids.chunks(BATCH) {
            session.rows(&sql!("table_into_set"), &[&batch]).await?;
        }
        self.pool.note_change();
        Ok(())
    }
}

async fn find_table(session: &Session, name: &str) -> Result<Option<(u32, bool)>, SqlError> {
    let sql = sql!("table_find");
    let Some(row) = session.optional_row(&sql, &[&name, &USER_SET]).await? else {
        return Ok(None);
    };
    Ok(Some((
        column(sql.name, &row, "oid")?,
        column(sql.name, &row, "in_set")?,
    )))
}

fn no_such_table(name: &str) -> SqlError {
    SqlError::Unexpected {
        what: "finding the table",
        found: format!("there is no ordinary table {name}; it may have been dropped or renamed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_tables_have_equal_digests() {
        let table = |name: &str, structure| TableFacts {
            name: name.to_owned(),
            structure,
            primary_key: true,
            replicated: false,
            plain_sequences: Vec::new(),
            replicable: true,
        };
        let here = [table("public.a", 1), table("public.b", 2)];
        let mut there = here.clone();
        there[0].replicated = true;
        assert_eq!(tables_digest(&here), tables_digest(&there));
        there[1].structure = 3;
        assert_ne!(tables_digest(&here), tables_digest(&there));
        assert_ne!(tables_digest(&here), tables_digest(&here[..1]));
    }
}
