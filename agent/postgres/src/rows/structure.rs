//! Reads this node's schema objects, with their hashes and definitions.
//!
//! Must not know what they are compared with.

use super::Rows;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{column, sql};
use pgaa_core::verify::{Definition, ObjectName, ObjectPage, RowHash};
use std::collections::BTreeMap;
use tokio_postgres::Row;

/// The maximum number of objects in a page, and the total length of their names in bytes: a message has 4 MiB at most.
const PAGE_MAX: usize = 20_000;
const PAGE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The maximum length of a returned definition, in characters of up to four bytes.
const CHARACTERS_MAX: u32 = 500_000;

/// Definitions together are cut to this, in bytes.
const TEXTS_BYTES_MAX: usize = 3 * 1024 * 1024;

type Objects = BTreeMap<ObjectName, RowHash>;

/// The objects after the last page that was returned. They are cached, because the query computes all objects for any page.
pub(super) struct RemainingObjects {
    tables: Vec<String>,
    after: ObjectName,
    objects: Objects,
}

impl Rows {
    /// Reads the next page of schema objects, of these tables or, where none is named, of everything; and whether there
    /// are more.
    pub async fn schema_objects(
        &self,
        tables: &[String],
        after: Option<&ObjectName>,
    ) -> Result<ObjectPage, SqlError> {
        let kept = self.remaining_objects.lock().take();
        let mut objects = match kept.filter(|it| it.tables == tables && Some(&it.after) == after) {
            Some(kept) => kept.objects,
            None => match self.read_objects(tables).await {
                // The query fails if an object is dropped while its definition is printed.
                Err(error) if error.is_transient() => self.read_objects(tables).await?,
                read => read?,
            },
        };
        objects.retain(|object, _| Some(object) > after);
        let page = take_page(&mut objects);
        let has_more = !objects.is_empty();
        let last = page.keys().next_back().filter(|_| has_more);
        *self.remaining_objects.lock() = last.map(|after| RemainingObjects {
            tables: tables.to_vec(),
            after: after.clone(),
            objects,
        });
        Ok((page, has_more))
    }

    async fn read_objects(&self, tables: &[String]) -> Result<Objects, SqlError> {
        let session = self.pool.take(Purpose::Compare).await?;
        let sql = sql!("structure");
        let tables = (!tables.is_empty()).then_some(tables);
        let none: Option<Vec<String>> = None;
        let (excluded, mesh) = (&self.pool.excluded_schemas, &self.pool.mesh_role);
        let rows = session
            .rows(&sql, &[excluded, &tables, &none, &none, &0, mesh])
            .await?;
        if tables.is_none() {
            // Close the session, or its backend would keep about 15 MB and a cache of the whole catalog.
            session.mark_dirty();
        }
        rows.iter().map(|row| read_object(sql.name, row)).collect()
    }

    /// Reads those of these objects that exist, with the first `characters` of their definitions.
    pub async fn definitions(
        &self,
        objects: &[ObjectName],
        characters: u32,
    ) -> Result<BTreeMap<ObjectName, Definition>, SqlError> {
        match self.definitions_once(objects, characters).await {
            Err(error) if error.is_transient() => self.definitions_once(objects, characters).await,
            read => read,
        }
    }

    async fn definitions_once(
        &self,
        objects: &[ObjectName],
        characters: u32,
    ) -> Result<BTreeMap<ObjectName, Definition>, SqlError> {
        let session = self.pool.take(Purpose::Compare).await?;
        let sql = sql!("structure");
        let all: Option<Vec<String>> = None;
        let kinds: Vec<&str> = objects.iter().map(|object| object.kind.as_str()).collect();
        let names: Vec<&str> = objects.iter().map(|object| object.name.as_str()).collect();
        let characters = i32::try_from(characters.min(CHARACTERS_MAX)).unwrap_or(0);
        let (excluded, mesh) = (&self.pool.excluded_schemas, &self.pool.mesh_role);
        let rows = session
            .rows(&sql, &[excluded, &all, &kinds, &names, &characters, mesh])
            .await?;
        let (mut defined, mut bytes) = (BTreeMap::new(), 0);
        for row in &rows {
            let (object, hash) = read_object(sql.name, row)?;
            let mut text: String = column(sql.name, row, "text")?;
            bytes += text.len();
            if bytes > TEXTS_BYTES_MAX {
                text.clear();
            }
            let definition = Definition {
                hash,
                text,
                within: column(sql.name, row, "within")?,
            };
            defined.insert(object, definition);
        }
        Ok(defined)
    }
}

fn read_object(what: &'static str, row: &Row) -> Result<(ObjectName, RowHash), SqlError> {
    let (kind, name) = (column(what, row, "kind")?, column(what, row, "name")?);
    let hash = [
        column(what, row, "first_hash")?,
        column(what, row, "second_hash")?,
    ];
    Ok((ObjectName { kind, name }, hash))
}

/// Removes the first objects, as many as fit into a message.
fn take_page(objects: &mut Objects) -> Objects {
    let (mut page, mut bytes) = (Objects::new(), 0);
    while page.len() < PAGE_MAX
        && let Some(first) = objects.first_entry()
    {
        bytes += first.key().kind.len() + first.key().name.len();
        if bytes > PAGE_BYTES_MAX {
            break;
        }
        page.extend([first.remove_entry()]);
    }
    page
}
