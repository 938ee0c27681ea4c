//! Joins, and `UNNEST`.

use std::rc::Rc;

use perennial_sql_expr::{DataType, Expr, Field};
use sqlparser::ast::{self, Ident, JoinConstraint, JoinOperator};

use super::block::{Block, Clause};
use super::decorrelate::has_correlation;
use super::from::{self, Factor, Source, UnnestCall};
use super::scope::{Scope, Visible};
use super::{Binder, Result, build, syntax};
use crate::SqlError;
use crate::calls::JoinKind;
use crate::logical::{Node, Relation};

impl Binder<'_> {
    /// Joins the items from left to right. As in Flink, a comma has the precedence of `CROSS JOIN`.
    pub(super) fn from(self, items: &[ast::TableWithJoins]) -> Result<Source> {
        let mut left = None;
        for ast::TableWithJoins { relation, joins } in items {
            left = Some(self.at(from::position(relation)).attach(
                left,
                relation,
                JoinKind::Inner,
                &JoinConstraint::None,
            )?);
            for join in joins {
                let binder = self.at(from::position(&join.relation));
                let (kind, constraint) = binder.join_kind(join)?;
                left = Some(binder.attach(left, &join.relation, kind, constraint)?);
            }
        }
        self.or_unit(left)
    }

    fn or_unit(self, source: Option<Source>) -> Result<Source> {
        source.map_or_else(|| self.unit().map(Source::of), Ok)
    }

    fn join_kind(self, join: &ast::Join) -> Result<(JoinKind, &JoinConstraint)> {
        let ast::Join { relation: _, global, join_operator } = join;
        self.refuse(&[(*global, "GLOBAL JOIN")])?;
        let (kind, constraint) = match join_operator {
            JoinOperator::CrossJoin(constraint) => return Ok((JoinKind::Inner, constraint)),
            JoinOperator::Join(constraint) | JoinOperator::Inner(constraint) => (JoinKind::Inner, constraint),
            JoinOperator::Left(constraint) | JoinOperator::LeftOuter(constraint) => (JoinKind::Left, constraint),
            JoinOperator::Right(constraint) | JoinOperator::RightOuter(constraint) => (JoinKind::Right, constraint),
            JoinOperator::FullOuter(constraint) => (JoinKind::Full, constraint),
            JoinOperator::AsOf { .. } => return Err(self.unsupported("ASOF JOIN").hint("use FOR SYSTEM_TIME AS OF")),
            _ => {
                return Err(self
                    .unsupported("this kind of join")
                    .hint("use an INNER, LEFT, RIGHT or FULL JOIN, or [NOT] EXISTS"));
            }
        };
        if matches!(constraint, JoinConstraint::None) {
            return Err(self.error("the join has no condition").hint("add ON or USING, or write CROSS JOIN"));
        }
        Ok((kind, constraint))
    }

    fn attach(
        self,
        left: Option<Source>,
        factor: &ast::TableFactor,
        kind: JoinKind,
        constraint: &JoinConstraint,
    ) -> Result<Source> {
        let is_lateral = matches!(factor, ast::TableFactor::Derived { lateral: true, .. });
        let factor = self.factor(factor, left.as_ref().map(|left| &left.scope))?;
        match (left, factor) {
            (left, Factor::Unnest(call)) => self.unnest(self.or_unit(left)?, call, kind, constraint),
            (None, Factor::Table { source, as_of: None }) => Ok(*source),
            (None, Factor::Table { .. }) => Err(self
                .unsupported("FOR SYSTEM_TIME AS OF on the first table in FROM")
                .hint("put this table on the right side of a join")),
            (Some(left), Factor::Table { source: right, .. }) if is_lateral && has_correlation(&right.relation) => {
                self.correlated_join(left, *right, kind, constraint)
            }
            (Some(Source { mut relation, scope }), Factor::Table { source: right, as_of }) => {
                let time = as_of.map(|time| self.scalar(time, &scope, "FOR SYSTEM_TIME AS OF")).transpose()?;
                let as_of = time.map(|time| self.materialize_one(&mut relation, time)).transpose()?;
                let ttls = [self.ttl_of(&scope), self.ttl_of(&right.scope)];
                let (scope, condition) =
                    self.constrain(scope, right.scope.shifted(relation.columns.len()), kind, constraint)?;
                let joined = self.join(kind, [relation, right.relation], condition, as_of)?;
                Ok(Source { relation: Relation { ttls, ..joined }, scope })
            }
        }
    }

    /// The scope after a join, and its condition.
    pub(super) fn constrain(
        self,
        mut left: Scope,
        mut right: Scope,
        kind: JoinKind,
        constraint: &JoinConstraint,
    ) -> Result<(Scope, Expr)> {
        if let Some(table) = right.tables().into_iter().find(|table| left.tables().contains(table)) {
            return Err(self
                .error(format!("the name `{}` is used twice in FROM", table.join(".")))
                .hint("give one of the tables an alias with AS"));
        }
        let mut scope = Scope::default();
        let mut conditions = Vec::new();
        for name in self.shared_names(&left, &right, constraint)? {
            let binder = self.at_name(&name);
            let sides = [binder.merge(&mut left, &name)?, binder.merge(&mut right, &name)?];
            conditions.push(binder.call("=", sides.to_vec())?);
            let either = binder.call("COALESCE", sides.to_vec())?;
            let expr = match (kind, sides) {
                (JoinKind::Full, _) => either,
                (JoinKind::Right, [_, side]) | (_, [side, _]) => binder.cast(side, &either.ty)?,
            };
            scope.columns.push(Visible { table: Rc::default(), name: name.value, expr, is_merged: false });
        }
        scope.columns.extend(left.columns.into_iter().chain(right.columns));
        if let JoinConstraint::On(condition) = constraint {
            conditions.push(Block::new(self, &scope, Clause::Scalar("ON")).condition(condition)?);
        }
        Ok((scope, self.and(conditions)?))
    }

    /// The columns of `USING` or `NATURAL`.
    fn shared_names(self, left: &Scope, right: &Scope, constraint: &JoinConstraint) -> Result<Vec<Ident>> {
        match constraint {
            JoinConstraint::On(_) | JoinConstraint::None => Ok(Vec::new()),
            JoinConstraint::Natural => {
                let right = right.within(&[]);
                let shared =
                    left.within(&[]).into_iter().filter(|column| right.iter().any(|other| other.name == column.name));
                Ok(shared.map(|column| Ident::new(&column.name)).collect())
            }
            JoinConstraint::Using(names) => {
                self.refuse(&[(
                    names.iter().any(|name| name.0.len() > 1),
                    "a qualified column name (table.column) in USING",
                )])?;
                Ok(names.iter().flat_map(syntax::path).collect())
            }
            JoinConstraint::UsingAlias(_, alias) => {
                Err(self.at_name(alias).unsupported("an alias after the USING clause").hint("remove it"))
            }
        }
    }

    /// Hides a column of `USING` on one side, and returns it.
    fn merge(self, side: &mut Scope, name: &Ident) -> Result<Expr> {
        let path = std::slice::from_ref(name);
        let found =
            side.find(path).map_err(|error| SqlError { span: self.span, ..error }.hint("join with ON instead"))?;
        let column = self.copy(found.ok_or_else(|| side.unknown(path))?.0)?;
        side.columns.iter_mut().for_each(|column| column.is_merged |= column.name == name.value);
        Ok(column)
    }

    fn unnest(
        self,
        left: Source,
        UnnestCall { function, arguments, alias, with_ordinality }: UnnestCall,
        kind: JoinKind,
        constraint: &JoinConstraint,
    ) -> Result<Source> {
        let arguments = self.positional(arguments)?;
        let (mut collection, at) = match (function, arguments.as_slice()) {
            (Some(name), _) => {
                let bound = arguments.iter().map(|argument| self.scalar(argument, &left.scope, "a table function"));
                (self.call(name, bound.collect::<Result<_>>()?)?, self)
            }
            (None, [argument]) => (self.scalar(argument, &left.scope, "UNNEST")?, self.at_expr(argument)),
            (None, _) => {
                return Err(self.error("UNNEST takes one argument").hint("write one UNNEST for each collection"));
            }
        };
        let mut added = match &collection.ty {
            DataType::Map(key, value) => {
                vec![Field::new("KEY", (**key).clone()), Field::new("VALUE", (**value).clone())]
            }
            DataType::Array(element) | DataType::Multiset(element) => match &**element {
                DataType::Row(fields) => fields.clone(),
                other => vec![Field::new(alias.map_or("EXPR$0", |alias| &alias.name.value), other.clone())],
            },
            other if function.is_some() => {
                let error = at.error(format!("this function returns {other}, so it is not a table function"));
                return Err(error.hint(
                    "call the function in SELECT, or make it a table function by returning a Vec from its Rust code",
                ));
            }
            other => {
                let error = at.error(format!("UNNEST needs an ARRAY, MAP or MULTISET, but this is {other}"));
                return Err(error.hint("use SPLIT to convert a string to an array"));
            }
        };
        if with_ordinality {
            added.push(Field::new("ORDINALITY", DataType::Int));
            collection = self.call("WITH ORDINALITY", vec![collection])?;
        }
        let right = self.alias(Scope::of(&added), alias)?.shifted(left.relation.columns.len());
        added.iter_mut().zip(&right.columns).for_each(|(field, column)| field.name.clone_from(&column.name));
        let (scope, condition) = self.constrain(left.scope, right, kind, constraint)?;
        let outer = kind == JoinKind::Left && condition == build::boolean(true);
        if kind != JoinKind::Inner && !outer {
            return Err(self.unsupported("this outer join with UNNEST").hint("write LEFT JOIN UNNEST(…) AS … ON TRUE"));
        }
        let relation = self.append(left.relation, Node::Unnest { collection, outer }, added)?;
        Ok(Source { relation: self.filter(relation, vec![condition])?, scope })
    }
}
