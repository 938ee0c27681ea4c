//! The names of the program's own functions.

use perennial_sql_expr::functions::user;

use super::{Catalog, name_span};
use crate::parse::statement::Target;
use crate::script::{quote_name, quote_string};
use crate::{Span, SqlError, is_reserved_function_name};

fn alias(target: &Target) -> Result<String, SqlError> {
    let name = if let [part] = target.name.0.as_slice() { part.as_ident() } else { None };
    name.map(|name| name.value.to_ascii_uppercase()).ok_or_else(|| {
        SqlError::new(
            name_span(&target.name),
            "a user-defined function belongs to the script, so its name cannot \
            include a catalog or database",
        )
        .hint("write the function name without a catalog or database")
    })
}

fn registered(name: &str) -> Option<&'static str> {
    user::all().iter().map(|function| function.name).find(|known| *known == name)
}

impl Catalog {
    /// The [call name](user::call_name) of the registered function that an upper-case name stands for.
    pub(crate) fn user_function(&self, name: &str) -> Option<&'static str> {
        user::call_name(self.function_aliases.get(name).copied().unwrap_or(name))
    }

    pub(crate) fn user_function_names(&self) -> impl Iterator<Item = &str> {
        user::all().iter().map(|function| function.name).chain(self.function_aliases.keys().map(String::as_str))
    }

    pub(crate) fn create_function(&mut self, target: &Target, function: &str, at: Span) -> Result<(), SqlError> {
        let name = alias(target)?;
        let function = registered(&function.to_ascii_uppercase()).ok_or_else(|| {
            let signatures = Vec::from_iter(user::all().iter().map(|function| function.syntax));
            SqlError::new(
                at,
                format!(
                    "this executable has no function `{function}` compiled into \
                it"
                ),
            )
            .hint(match signatures.len() {
                0 => "user-defined functions are written in Rust: create a project with `perennial new --sql`, \
                     register the function there, and run the script with that project's executable"
                    .to_owned(),
                _ => format!("its functions are {}", signatures.join(", ")),
            })
        })?;
        if is_reserved_function_name(&name) {
            let error = SqlError::new(
                name_span(&target.name),
                format!("`{name}` is a built-in function that cannot be replaced"),
            );
            return Err(error.hint("choose another name"));
        }
        if self.function_aliases.contains_key(&name) {
            return target.already_exists(&name);
        }
        self.function_aliases.insert(name, function);
        Ok(())
    }

    pub(crate) fn drop_function(&mut self, target: &Target) -> Result<(), SqlError> {
        let name = alias(target)?;
        match self.function_aliases.remove(&name) {
            Some(_) => Ok(()),
            None => target.fail(SqlError::new(
                name_span(&target.name),
                format!(
                    "no function `{name}` was created with \
                CREATE FUNCTION, so there is nothing to drop"
                ),
            )),
        }
    }

    pub(super) fn alias_statements(&self) -> Vec<String> {
        let aliases = self.function_aliases.iter();
        aliases
            .map(|(name, to)| format!("CREATE FUNCTION {} AS {} LANGUAGE RUST", quote_name(name), quote_string(to)))
            .collect()
    }
}
