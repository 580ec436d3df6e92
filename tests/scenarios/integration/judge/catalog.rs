//! The tables that are migrated and truncated, and their model. Must not run statements.
//!
//! Each step is run by a node that has all earlier steps, so the last visible step determines the rows.

/// The value of the added column in the rows that existed before it.
const STOCK: i32 = 7;

#[derive(Debug, Clone, Copy)]
pub enum Step {
    /// Inserts a row into each table.
    Insert,
    /// Changes a column's type and values, and adds a column. Once in a seed.
    Migrate,
    Truncate,
}

pub struct Catalog {
    schema: String,
    /// The amounts in `price`. Each row's key is its index.
    amounts: Vec<usize>,
    /// The number of rows at the migration.
    migrated: Option<usize>,
    /// The number of rows at the last `TRUNCATE`.
    truncated: usize,
}

impl Catalog {
    pub fn new(schema: String) -> Catalog {
        Catalog {
            schema,
            amounts: Vec::new(),
            migrated: None,
            truncated: 0,
        }
    }

    pub fn create(&self) -> String {
        let schema = &self.schema;
        format!(
            "create table {schema}.price (id int primary key, amount int);
             create table {schema}.cache (id int primary key); create table {schema}.scratch (id int);"
        )
    }

    /// Performs the step on the model, and returns its statements.
    pub fn advance(&mut self, step: Step) -> String {
        let (schema, id) = (&self.schema, self.amounts.len());
        match step {
            Step::Insert => {
                self.amounts.push(5);
                format!(
                    "insert into {schema}.price values ({id}, 5);
                     insert into {schema}.cache values ({id}); insert into {schema}.scratch values ({id});"
                )
            }
            Step::Migrate => {
                self.amounts.iter_mut().for_each(|amount| *amount *= 100);
                self.migrated = Some(id);
                format!(
                    "alter table {schema}.price alter amount type bigint using amount * 100;
                     alter table {schema}.price add stock int default {STOCK};
                     alter table {schema}.price alter stock drop default;"
                )
            }
            Step::Truncate => {
                self.truncated = id;
                format!("truncate {schema}.cache, {schema}.scratch;")
            }
        }
    }

    /// The SQL expression whose value must be [`Catalog::text`].
    pub fn expression(&self) -> String {
        let parts = ["price", "cache", "scratch"].map(|table| {
            format!(
                "(select string_agg('{table}' || t::text, '' order by id) from {}.{table} as t)",
                self.schema
            )
        });
        format!("concat({})", parts.join(", "))
    }

    pub fn text(&self) -> String {
        let mut text = String::new();
        for (id, amount) in self.amounts.iter().enumerate() {
            text += &match self.migrated {
                None => format!("price({id},{amount})"),
                Some(rows) if id < rows => format!("price({id},{amount},{STOCK})"),
                Some(_) => format!("price({id},{amount},)"),
            };
        }
        for table in ["cache", "scratch"] {
            text.extend((self.truncated..self.amounts.len()).map(|id| format!("{table}({id})")));
        }
        text
    }
}
