//! The syntax of statements.

use sqlparser::ast::{self, Ident, ObjectName};
use sqlparser::tokenizer::Token;

use super::alter::{TableChange, alter_table};
use super::cursor::Cursor;
use super::stored::{self, Alteration, Materialized};
use super::table::{self, Declaration, Like};
use crate::script::Statement;
use crate::table::{IcebergCatalog, TableOption};
use crate::{Span, SqlError};

const OBJECTS: [(&str, Object); 8] = [
    ("TABLE", Object::Table),
    ("VIEW", Object::View),
    ("DATABASE", Object::Database),
    ("CATALOG", Object::Catalog),
    ("CONNECTION", Object::Connection),
    ("MATERIALIZED TABLE", Object::MaterializedTable),
    ("FUNCTION", Object::Function),
    ("SYSTEM FUNCTION", Object::Function),
];

const RUST_ONLY: &str = "write the function in Rust, in a project created with `perennial new --sql`; SHOW FUNCTIONS lists the available \
     functions";

pub(crate) enum Command {
    CreateTable(Target, Box<Declaration>, Option<Like>),
    /// With the text of the query.
    CreateTableAs(Target, Box<Declaration>, Box<ast::Query>, String),
    /// With the text after the name.
    CreateView(Target, Vec<Ident>, Box<ast::Query>, String),
    CreateDatabase(Target),
    CreateCatalog(Target, CatalogOptions),
    /// Only the comment and the options are set.
    CreateConnection(Target, Box<Declaration>),
    CreateMaterialized(Target, Box<Materialized>),
    /// Another name for the function that was registered under this one.
    CreateFunction(Target, (String, Span)),
    Alter(Object, ObjectName, Alteration),
    AlterTable(Target, TableChange),
    Drop {
        object: Object,
        target: Target,
        cascade: bool,
    },
    UseCatalog(ObjectName),
    UseDatabase(ObjectName),
    Set(TableOption),
    Reset(Option<String>),
    Show(Listing, Option<Filter>),
    ShowCreate(Object, ObjectName),
    ShowJobs,
    DescribeConnector(String, Span),
    StopJob {
        job: String,
        savepoint: bool,
        drain: bool,
    },
    /// `text` is without `EXPLAIN`.
    Run {
        pipeline: Pipeline,
        text: String,
        explain: bool,
    },
    Help,
    Quit,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Object {
    Table,
    View,
    Database,
    Catalog,
    Connection,
    MaterializedTable,
    Function,
}

pub(crate) struct CatalogOptions {
    pub(crate) default_database: String,
    /// Of an Iceberg catalog: the options that its tables inherit.
    pub(crate) iceberg: Option<Vec<(String, String)>>,
}

/// What is created, altered or dropped.
pub(crate) struct Target {
    pub(crate) name: ObjectName,
    pub(crate) is_temporary: bool,
    /// With `IF EXISTS` or `IF NOT EXISTS`.
    pub(crate) is_conditional: bool,
    /// With `CREATE OR ALTER`.
    pub(crate) replaces: bool,
}

pub(crate) enum Listing {
    Catalogs,
    CurrentCatalog,
    CurrentDatabase,
    Databases(Option<ObjectName>),
    Tables(Option<ObjectName>),
    Views(Option<ObjectName>),
    Columns(ObjectName),
    MaterializedTables(Option<ObjectName>),
    Connections(Option<ObjectName>),
    Functions,
    UserFunctions,
    Options,
}

/// `[NOT] LIKE` or `[NOT] ILIKE` of a listing.
pub(crate) struct Filter {
    pub(crate) pattern: String,
    pub(crate) is_negated: bool,
    pub(crate) ignores_case: bool,
}

pub(crate) enum Pipeline {
    Query(Box<ast::Query>),
    Inserts(Vec<Insert>),
}

pub(crate) struct Insert {
    pub(crate) table: ObjectName,
    pub(crate) span: Span,
    pub(crate) columns: Vec<Ident>,
    pub(crate) partition: Vec<(Ident, ast::Expr)>,
    pub(crate) query: Box<ast::Query>,
    pub(crate) deduplicate: bool,
}

pub(crate) fn parse(statement: &Statement) -> Result<Command, SqlError> {
    if let Some(command) = unquoted_setting(statement) {
        return Ok(command);
    }
    let mut cursor = Cursor::new(statement)?;
    let command = command(&mut cursor)?;
    cursor.end(&Token::EOF)?;
    Ok(command)
}

/// The name of a table, from the value of an option.
pub(crate) fn table_name(text: &str) -> Result<ObjectName, SqlError> {
    let statement = Statement { text: text.to_owned(), span: Span { line: 1, column: 1, length: 0 } };
    let mut cursor = Cursor::new(&statement)?;
    let name = cursor.name()?;
    cursor.end(&Token::EOF)?;
    Ok(name)
}

/// The options in the `OPTIONS` hints of a statement.
pub(crate) fn hinted_options(statement: &Statement) -> Result<Vec<TableOption>, SqlError> {
    if !statement.text.contains("/*+") {
        return Ok(Vec::new());
    }
    super::query::hints::remaining_options(&mut Cursor::new(statement)?.parser)
}

/// `SET key=value` and `RESET key`, the older syntax, whose values are not SQL tokens.
fn unquoted_setting(Statement { text, span }: &Statement) -> Option<Command> {
    let (verb, rest) = text.split_once(char::is_whitespace)?;
    let rest = Some(rest.trim()).filter(|rest| rest.starts_with(char::is_alphabetic) && !rest.contains('\n'))?;
    match (verb.to_ascii_uppercase().as_str(), rest.split_once('=')) {
        ("RESET", None) => Some(Command::Reset(Some(rest.to_owned()))),
        ("SET", Some((key, value))) => {
            let value = value.trim();
            let quoted = value.strip_prefix('\'').and_then(|value| value.strip_suffix('\''));
            let value = quoted.map_or_else(|| value.to_owned(), |value| value.replace("''", "'"));
            Some(Command::Set(TableOption { key: key.trim().to_owned(), value, key_span: *span, value_span: *span }))
        }
        _ => None,
    }
}

fn refuse_unsupported(cursor: &Cursor) -> Result<(), SqlError> {
    let alter = "ALTER VIEW, ALTER, CREATE OR REPLACE, REPLACE TABLE";
    cursor.refuse("", alter, "use DROP, then CREATE; in the catalog `cluster`, use CREATE OR ALTER")?;
    cursor.refuse(
        "",
        "UPDATE, DELETE, MERGE, TRUNCATE, UPSERT",
        "to update rows by key, use INSERT INTO a table with a PRIMARY KEY",
    )?;
    let extensions = "ADD JAR, REMOVE JAR, LOAD MODULE, UNLOAD MODULE, USE MODULES";
    cursor.refuse("", extensions, "remove the statement: connectors, formats and functions are built in")?;
    cursor.refuse("", "COMPILE PLAN, COMPILE AND EXECUTE PLAN, EXECUTE PLAN", "run the INSERT statement directly")?;
    cursor.refuse("", "ANALYZE TABLE, CALL", "remove the statement")
}

fn command(cursor: &mut Cursor) -> Result<Command, SqlError> {
    if cursor.accept("ALTER TABLE") {
        return alter_table(cursor);
    }
    if cursor.accept("ALTER CONNECTION") {
        return stored::alter_connection(cursor).map(|(name, how)| Command::Alter(Object::Connection, name, how));
    }
    if cursor.accept("ALTER MATERIALIZED TABLE") {
        let (name, how) = stored::alter_materialized_table(cursor)?;
        return Ok(Command::Alter(Object::MaterializedTable, name, how));
    }
    refuse_unsupported(cursor)?;
    let parse: fn(&mut Cursor) -> Result<Command, SqlError> = match &*cursor.word(0).unwrap_or("").to_ascii_uppercase()
    {
        "CREATE" => create,
        "DROP" => drop,
        "SHOW" => show,
        "DESCRIBE" | "DESC" => describe,
        "EXPLAIN" => explain,
        "STOP" => stop,
        "USE" => use_namespace,
        "SET" => set,
        "RESET" => |cursor| {
            Ok(Command::Reset((!cursor.is_at(&Token::EOF)).then(|| cursor.string()).transpose()?.map(|(key, _)| key)))
        },
        "HELP" => |_| Ok(Command::Help),
        "QUIT" | "EXIT" => |_| Ok(Command::Quit),
        _ => return cursor.with_text(pipeline).map(|(pipeline, text)| Command::Run { pipeline, text, explain: false }),
    };
    cursor.parser.advance_token();
    parse(cursor)
}

fn use_namespace(cursor: &mut Cursor) -> Result<Command, SqlError> {
    let command = if cursor.accept("CATALOG") { Command::UseCatalog } else { Command::UseDatabase };
    cursor.name().map(command)
}

fn set(cursor: &mut Cursor) -> Result<Command, SqlError> {
    if cursor.is_at(&Token::EOF) {
        Ok(Command::Show(Listing::Options, None))
    } else {
        table::option(cursor).map(Command::Set)
    }
}

fn target(cursor: &mut Cursor, verb: &str, condition: &str) -> Result<(Object, Target), SqlError> {
    let replaces = verb == "CREATE" && cursor.accept("OR ALTER");
    let is_temporary = cursor.accept("TEMPORARY");
    cursor.refuse(verb, "MODEL", RUST_ONLY)?;
    cursor.refuse(verb, "MATERIALIZED VIEW", "use a MATERIALIZED TABLE")?;
    cursor.refuse(verb, "EXTERNAL TABLE", "use CREATE TABLE and INSERT INTO")?;
    let object = cursor
        .accept_one(&OBJECTS)
        .ok_or_else(|| cursor.expected("TABLE, VIEW, MATERIALIZED TABLE, CONNECTION, FUNCTION, DATABASE or CATALOG"))?;
    let is_conditional = cursor.accept(condition);
    Ok((object, Target { name: cursor.name()?, is_temporary, is_conditional, replaces }))
}

fn create(cursor: &mut Cursor) -> Result<Command, SqlError> {
    let (object, target) = target(cursor, "CREATE", "IF NOT EXISTS")?;
    match object {
        Object::Table => {
            let (table, like) = table::table(cursor)?;
            if like.is_some() || !cursor.accept("AS") {
                return Ok(Command::CreateTable(target, Box::new(table), like));
            }
            let (query, text) = cursor.with_text(Cursor::query)?;
            Ok(Command::CreateTableAs(target, Box::new(table), query, text))
        }
        Object::View => {
            let ((columns, query), text) = cursor.with_text(|cursor| {
                let columns = column_list(cursor)?;
                cursor.comment()?;
                cursor.expect("AS")?;
                Ok((columns, cursor.query()?))
            })?;
            Ok(Command::CreateView(target, columns, query, text))
        }
        Object::Database => {
            cursor.comment()?;
            table::options(cursor)?;
            Ok(Command::CreateDatabase(target))
        }
        Object::Catalog => {
            cursor.comment()?;
            Ok(Command::CreateCatalog(target, catalog_options(cursor)?))
        }
        Object::Connection => stored::connection(cursor, target),
        Object::MaterializedTable => stored::materialized_table(cursor, target),
        Object::Function => {
            cursor.expect("AS")?;
            let (name, at) = cursor.string()?;
            if !cursor.accept("LANGUAGE RUST") {
                return Err(SqlError::unsupported(at, "CREATE FUNCTION without LANGUAGE RUST").hint(RUST_ONLY));
            }
            cursor.refuse(
                "CREATE FUNCTION …",
                "USING",
                "user-defined functions are compiled into the job's \
                executable: remove USING, and run the script with the executable that contains the function (see \
                `perennial new --sql`)",
            )?;
            Ok(Command::CreateFunction(target, (name, at)))
        }
    }
}

fn catalog_options(cursor: &mut Cursor) -> Result<CatalogOptions, SqlError> {
    let missing = cursor.expected("WITH ('type' = 'generic_in_memory')");
    let options = table::options(cursor)?;
    let kind = options.iter().find(|option| option.key == "type").ok_or(missing)?;
    let known = ["type", "default-database"];
    let mut others = options.iter().filter(|option| !known.contains(&&*option.key));
    let iceberg = match kind.value.as_str() {
        "iceberg" => {
            IcebergCatalog::of(&options, kind.value_span)?;
            Some(others.map(|option| (option.key.clone(), option.value.clone())).collect())
        }
        "generic_in_memory" => match others.next() {
            Some(TableOption { key, key_span, .. }) => {
                return Err(SqlError::new(
                    *key_span,
                    format!(
                        "a 'generic_in_memory' catalog has no option \
                    `{key}`"
                    ),
                )
                .suggest(key, known));
            }
            None => None,
        },
        other => {
            return Err(SqlError::unsupported(kind.value_span, format!("the catalog type `{other}`")).hint(
                "use 'generic_in_memory' or 'iceberg'; to store table definitions in the cluster, run USE \
                    CATALOG cluster",
            ));
        }
    };
    let database = options.iter().find(|option| option.key == "default-database");
    Ok(CatalogOptions { default_database: database.map_or("default", |option| &option.value).to_owned(), iceberg })
}

fn drop(cursor: &mut Cursor) -> Result<Command, SqlError> {
    let (object, target) = target(cursor, "DROP", "IF EXISTS")?;
    let cascade = object == Object::Database && !cursor.accept("RESTRICT") && cursor.accept("CASCADE");
    Ok(Command::Drop { object, target, cascade })
}

fn show(cursor: &mut Cursor) -> Result<Command, SqlError> {
    let unsupported = "PARTITIONS, PROCEDURES, MODULES, FULL MODULES, MODELS, JARS, CREATE CATALOG";
    cursor.refuse("SHOW", unsupported, "HELP lists the statements")?;
    let definitions = [
        ("CREATE TABLE", Object::Table),
        ("CREATE VIEW", Object::View),
        ("CREATE CONNECTION", Object::Connection),
        ("CREATE MATERIALIZED TABLE", Object::MaterializedTable),
        ("CREATE OR ALTER MATERIALIZED TABLE", Object::MaterializedTable),
    ];
    if let Some(object) = cursor.accept_one(&definitions) {
        return Ok(Command::ShowCreate(object, cursor.name()?));
    }
    let parent =
        |cursor: &mut Cursor| (cursor.accept("FROM") || cursor.accept("IN")).then(|| cursor.name()).transpose();
    let listing = match () {
        () if cursor.accept("JOBS") => return Ok(Command::ShowJobs),
        () if cursor.accept("CATALOGS") => Listing::Catalogs,
        () if cursor.accept("CURRENT CATALOG") => Listing::CurrentCatalog,
        () if cursor.accept("CURRENT DATABASE") => Listing::CurrentDatabase,
        () if cursor.accept("DATABASES") => Listing::Databases(parent(cursor)?),
        () if cursor.accept("TABLES") => Listing::Tables(parent(cursor)?),
        () if cursor.accept("VIEWS") => Listing::Views(parent(cursor)?),
        () if cursor.accept("COLUMNS") => Listing::Columns(parent(cursor)?.ok_or_else(|| cursor.expected("FROM"))?),
        () if cursor.accept("MATERIALIZED TABLES") => Listing::MaterializedTables(parent(cursor)?),
        () if cursor.accept("CONNECTIONS") => Listing::Connections(parent(cursor)?),
        () if cursor.accept("USER FUNCTIONS") => Listing::UserFunctions,
        () if cursor.accept("FUNCTIONS") => Listing::Functions,
        () if cursor.accept("CREATE") => return Err(cursor.expected("TABLE, VIEW, MATERIALIZED TABLE or CONNECTION")),
        () => {
            return Err(cursor.expected_one_of(
                "the kind of object to show",
                "TABLES VIEWS COLUMNS DATABASES CATALOGS CONNECTIONS FUNCTIONS JOBS",
            ));
        }
    };
    let is_negated = cursor.accept("NOT");
    let filter = match cursor.accept_one(&[("LIKE", false), ("ILIKE", true)]) {
        Some(ignores_case) => Some(Filter { pattern: cursor.string()?.0, is_negated, ignores_case }),
        None if is_negated => return Err(cursor.expected("LIKE")),
        None => None,
    };
    Ok(Command::Show(listing, filter))
}

fn describe(cursor: &mut Cursor) -> Result<Command, SqlError> {
    // Alone, each of these keywords is the name of a table.
    if !matches!(cursor.parser.peek_nth_token_ref(1).token, Token::EOF | Token::Period) {
        cursor.refuse(
            "DESCRIBE",
            "CATALOG, DATABASE, FUNCTION, JOB, MODEL",
            "use a SHOW statement instead; HELP lists them",
        )?;
        if cursor.accept("CONNECTOR") {
            let span = cursor.span();
            let mut name = String::new();
            // `upsert-kafka` is three tokens.
            while !cursor.is_at(&Token::EOF) {
                name += cursor.parser.next_token().to_string().trim_matches(['\'', '`']);
            }
            return Ok(Command::DescribeConnector(name, span));
        }
        cursor.accept("MATERIALIZED TABLE");
        cursor.accept("EXTENDED");
    }
    Ok(Command::Show(Listing::Columns(cursor.name()?), None))
}

fn stop(cursor: &mut Cursor) -> Result<Command, SqlError> {
    cursor.expect("JOB")?;
    let (job, _) = cursor.string()?;
    let savepoint = cursor.accept("WITH SAVEPOINT");
    if !savepoint && cursor.peek("WITH") {
        return Err(cursor.expected("WITH SAVEPOINT"));
    }
    Ok(Command::StopJob { job, savepoint, drain: cursor.accept("WITH DRAIN") })
}

fn explain(cursor: &mut Cursor) -> Result<Command, SqlError> {
    // The plan always has the kinds of changes and the warnings.
    while cursor.accept("PLAN FOR") || cursor.accept("CHANGELOG_MODE") || cursor.accept("PLAN_ADVICE") {
        _ = cursor.parser.consume_token(&Token::Comma);
    }
    cursor.refuse(
        "EXPLAIN",
        "ANALYZE, ESTIMATED_COST, JSON_EXECUTION_PLAN, CREATE",
        "use EXPLAIN SELECT or EXPLAIN INSERT",
    )?;
    cursor.with_text(pipeline).map(|(pipeline, text)| Command::Run { pipeline, text, explain: true })
}

fn pipeline(cursor: &mut Cursor) -> Result<Pipeline, SqlError> {
    cursor.accept("EXECUTE");
    if cursor.accept("BEGIN STATEMENT SET") {
        cursor.symbol(&Token::SemiColon)?;
        statement_set(cursor)
    } else if cursor.accept("STATEMENT SET") {
        cursor.expect("BEGIN")?;
        statement_set(cursor)
    } else if cursor.peek("INSERT") {
        Ok(Pipeline::Inserts(vec![insert(cursor)?]))
    } else if starts_query(cursor, 0) {
        cursor.query().map(Pipeline::Query)
    } else {
        Err(cursor.expected_one_of(
            "a statement",
            "SELECT INSERT CREATE ALTER DROP SET RESET SHOW DESCRIBE EXPLAIN USE EXECUTE STOP",
        ))
    }
}

fn starts_query(cursor: &Cursor, ahead: usize) -> bool {
    let word = cursor.word(ahead).unwrap_or_default();
    cursor.parser.peek_nth_token_ref(ahead).token == Token::LParen
        || ["SELECT", "WITH", "VALUES", "TABLE"].iter().any(|keyword| word.eq_ignore_ascii_case(keyword))
}

fn statement_set(cursor: &mut Cursor) -> Result<Pipeline, SqlError> {
    let mut inserts = Vec::new();
    while inserts.is_empty() || !cursor.accept("END") {
        if !cursor.peek("INSERT") {
            return Err(cursor
                .expected("INSERT")
                .hint("a statement set must have one or more INSERT statements, then `END;`"));
        }
        inserts.push(insert(cursor)?);
        cursor.end(&Token::SemiColon)?;
    }
    Ok(Pipeline::Inserts(inserts))
}

fn column_list(cursor: &mut Cursor) -> Result<Vec<Ident>, SqlError> {
    if cursor.is_at(&Token::LParen) && !starts_query(cursor, 1) {
        cursor.list(Cursor::identifier)
    } else {
        Ok(Vec::new())
    }
}

fn insert(cursor: &mut Cursor) -> Result<Insert, SqlError> {
    cursor.refuse("", "INSERT OVERWRITE", "use INSERT INTO, with a table whose directory is empty")?;
    cursor.expect("INSERT INTO")?;
    let span = cursor.span();
    let table = cursor.name()?;
    let mut partition = Vec::new();
    if cursor.accept("PARTITION") {
        partition = cursor.list(|cursor| {
            let column = cursor.identifier()?;
            cursor.symbol(&Token::Eq)?;
            Ok((column, cursor.expr()?))
        })?;
    }
    let columns = column_list(cursor)?;
    let query = cursor.query()?;
    let deduplicate = cursor.accept("ON CONFLICT");
    if deduplicate {
        cursor.refuse(
            "ON CONFLICT",
            "DO NOTHING, DO ERROR, DO UPDATE",
            "use DO DEDUPLICATE, which keeps the latest row of each key",
        )?;
        cursor.expect("DO DEDUPLICATE")?;
    }
    Ok(Insert { table, span, columns, partition, query, deduplicate })
}
