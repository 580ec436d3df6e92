//! The tables of one seed. All have the same columns, and no key occurs in two of them, so a key
//! identifies its row across renames. Must not run statements.

use super::model::Key;

/// The size of each table's range of keys.
const KEYS_PER_TABLE: Key = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Table {
    /// Has large values.
    Document,
    /// Has the same name as `Document`, in the other schema.
    Draft,
    /// Has a unique column.
    Account,
    /// Refers to `Account`.
    Purchase,
    /// Has a date as its key, whose text depends on the settings.
    Calendar,
    /// Has a unique index instead of a primary key.
    Member,
    /// Has `REPLICA IDENTITY FULL`, and large values.
    Captured,
}

impl Table {
    pub const ALL: [Table; 7] = [
        Table::Document,
        Table::Draft,
        Table::Account,
        Table::Purchase,
        Table::Calendar,
        Table::Member,
        Table::Captured,
    ];

    pub fn of(key: Key) -> Table {
        Table::ALL[key / KEYS_PER_TABLE]
    }

    pub fn key(self, index: usize) -> Key {
        self as usize * KEYS_PER_TABLE + index
    }
}

/// The texts of a primary key: the canonical one, then those under other date styles.
pub fn spellings(key: Key) -> Vec<String> {
    if Table::of(key) == Table::Calendar {
        vec![format!("{key}-04-03"), format!("03/04/{key}")]
    } else {
        vec![key.to_string()]
    }
}

/// The SQL expression that turns the row `t` into a [`super::model::Row`].
pub const ROW_JSON: &str = "json_build_object(
    'key', split_part(to_json(t.id) #>> '{}', '-', 1)::int, 'version', t.version, 'previous', t.previous,
    'mail', t.mail, 'account', t.account, 'body', ltrim(left(t.body, 10)) || ':' || left(md5(t.body), 8))";

/// The current names of the tables.
pub struct Tables {
    /// The common beginning of the schemas' names.
    pub prefix: String,
    schemas: [String; 2],
    purchase: String,
}

impl Tables {
    pub fn new(seed: u64) -> Tables {
        let prefix = format!("judge_{seed}_");
        Tables {
            schemas: [format!("{prefix}live"), format!("{prefix}next")],
            purchase: "purchase".to_owned(),
            prefix,
        }
    }

    pub fn name(&self, table: Table) -> String {
        let [first, second] = &self.schemas;
        match table {
            Table::Document => format!("{first}.document"),
            Table::Draft => format!("{second}.document"),
            Table::Account => format!("{first}.account"),
            Table::Purchase => format!("{first}.{}", self.purchase),
            Table::Calendar => format!("{first}.calendar"),
            Table::Member => format!("{first}.member"),
            Table::Captured => format!("{first}.captured"),
        }
    }

    /// The table without a key.
    pub fn journal(&self) -> String {
        format!("{}.journal", self.schemas[0])
    }

    /// The schema of the tables that keep their names.
    pub fn fixed_schema(&self) -> String {
        format!("{}fixed", self.prefix)
    }

    /// Each transaction begins by inserting its number here.
    pub fn receipts(&self) -> String {
        format!("{}.receipt", self.fixed_schema())
    }

    /// Transactions end by inserting their number here. The table has no key.
    pub fn traces(&self) -> String {
        format!("{}.trace", self.fixed_schema())
    }

    /// The table whose rows delay streams and show their progress. It is not judged.
    pub fn marker(&self) -> String {
        format!("public.{}marker", self.prefix)
    }

    pub fn create(&self) -> String {
        let [first, second] = &self.schemas;
        let mut sql = format!("create schema {first}; create schema {second};");
        let reference = format!("references {}", self.name(Table::Account));
        for table in Table::ALL {
            let name = self.name(table);
            let (key, unique, reference) = match table {
                Table::Document | Table::Draft | Table::Captured => ("int primary key", "", ""),
                Table::Member => ("int not null unique", "", ""),
                Table::Account => ("int primary key", "unique", ""),
                Table::Purchase => ("int primary key", "", reference.as_str()),
                Table::Calendar => ("date primary key", "", ""),
            };
            sql += &format!(
                "create table {name} (id {key}, version int not null, previous int,
                                      mail text {unique}, account int {reference}, body text);
                 alter table {name} alter body set storage external;"
            );
        }
        sql += &format!(
            "alter table {} replica identity full; create table {} ({});",
            self.name(Table::Captured),
            self.journal(),
            super::journal::COLUMNS
        );
        sql += &format!(
            "create schema {}; create table {} (id int primary key); create table {} (id int);",
            self.fixed_schema(),
            self.receipts(),
            self.traces()
        );
        format!("{sql} create table {} (id int primary key);", self.marker())
    }

    pub fn swap_schemas(&mut self) -> String {
        self.schemas.reverse();
        let [first, second] = &self.schemas;
        format!(
            "alter schema {first} rename to {first}_old; alter schema {second} rename to {first};
             alter schema {first}_old rename to {second}"
        )
    }

    pub fn rename_table(&mut self) -> String {
        let old = self.name(Table::Purchase);
        self.purchase += "_new";
        format!("alter table {old} rename to {}", self.purchase)
    }

    pub fn drop_all(&self) -> String {
        format!(
            "drop schema {}, {} cascade; drop table {}",
            self.schemas.join(", "),
            self.fixed_schema(),
            self.marker()
        )
    }
}
