//! The PostgreSQL type of a column.

use std::fmt;

use plimsoll_node::config::TypeOverride;
use serde::{Deserialize, Serialize};

use crate::schema::Kind;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Type {
    Boolean,
    Smallint,
    Integer,
    Bigint,
    /// With precision and scale, or unconstrained.
    Numeric(Option<(u8, u8)>),
    Real,
    Double,
    Bit(u8),
    Date,
    Time,
    Interval,
    Timestamp,
    Timestamptz,
    Text,
    Bytea,
    Jsonb,
    RealArray,
    Uuid,
    Inet,
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Type::Numeric(Some((precision, scale))) => {
                return write!(f, "numeric({precision},{scale})");
            }
            Type::Bit(bits) => return write!(f, "bit({bits})"),
            Type::Boolean => "boolean",
            Type::Smallint => "smallint",
            Type::Integer => "integer",
            Type::Bigint => "bigint",
            Type::Numeric(None) => "numeric",
            Type::Real => "real",
            Type::Double => "double precision",
            Type::Date => "date",
            Type::Time => "time",
            Type::Interval => "interval",
            Type::Timestamp => "timestamp",
            Type::Timestamptz => "timestamptz",
            Type::Text => "text",
            Type::Bytea => "bytea",
            Type::Jsonb => "jsonb",
            Type::RealArray => "real[]",
            Type::Uuid => "uuid",
            Type::Inet => "inet",
        })
    }
}

impl Type {
    /// The smallest type that holds all ordinary values of a source column.
    pub fn of(kind: &Kind) -> Type {
        match *kind {
            Kind::Integer { bytes, unsigned } => match bytes + u8::from(unsigned) {
                ..=2 => Type::Smallint,
                3..=4 => Type::Integer,
                5..=8 => Type::Bigint,
                _ => Type::Numeric(Some((20, 0))),
            },
            Kind::Decimal { precision, scale } => Type::Numeric(Some((precision, scale))),
            Kind::Float => Type::Real,
            Kind::Double => Type::Double,
            Kind::Bit(bits) => Type::Bit(bits),
            Kind::Year => Type::Smallint,
            Kind::Date => Type::Date,
            Kind::Time(_) => Type::Interval,
            Kind::Datetime(_) => Type::Timestamp,
            Kind::Timestamp(_) => Type::Timestamptz,
            Kind::Text { .. } | Kind::Enum(_) | Kind::Set(_) => Type::Text,
            Kind::Binary { .. } | Kind::Geometry => Type::Bytea,
            Kind::Json => Type::Jsonb,
            Kind::Vector => Type::RealArray,
            Kind::Uuid => Type::Uuid,
            Kind::Inet4 | Kind::Inet6 => Type::Inet,
        }
    }

    /// The type that an operator has asked for, if the converter can check each value against it.
    pub fn overridden(kind: &Kind, wanted: TypeOverride) -> Option<Type> {
        let is_whole = matches!(
            kind,
            Kind::Integer { .. } | Kind::Year | Kind::Bit(_) | Kind::Decimal { scale: 0, .. }
        );
        let is_string = matches!(kind, Kind::Text { .. } | Kind::Binary { .. });
        let is_instant = matches!(kind, Kind::Datetime(_) | Kind::Timestamp(_));
        let (chosen, suits) = match wanted {
            TypeOverride::Text => (
                Type::Text,
                !matches!(kind, Kind::Geometry | Kind::Float | Kind::Double | Kind::Vector),
            ),
            TypeOverride::Bytea => (
                Type::Bytea,
                is_string || matches!(kind, Kind::Enum(_) | Kind::Set(_) | Kind::Json),
            ),
            TypeOverride::Boolean => (Type::Boolean, is_whole),
            TypeOverride::Smallint => (Type::Smallint, is_whole),
            TypeOverride::Integer => (Type::Integer, is_whole),
            TypeOverride::Bigint => (Type::Bigint, is_whole),
            TypeOverride::Numeric => {
                (Type::Numeric(None), is_whole || matches!(kind, Kind::Decimal { .. }))
            }
            TypeOverride::Uuid => (Type::Uuid, is_string),
            TypeOverride::Jsonb => (Type::Jsonb, matches!(kind, Kind::Text { .. })),
            TypeOverride::Inet => (Type::Inet, matches!(kind, Kind::Text { .. })),
            TypeOverride::Time => (Type::Time, matches!(kind, Kind::Time(_))),
            TypeOverride::Timestamp => (Type::Timestamp, is_instant),
            TypeOverride::Timestamptz => (Type::Timestamptz, is_instant),
        };
        (suits || chosen == Type::of(kind)).then_some(chosen)
    }

    /// Whether PostgreSQL's own cast to `other` keeps each value that fits.
    pub(crate) fn casts_exactly_to(self, other: Type) -> bool {
        let scale = |one| match one {
            Type::Smallint | Type::Integer | Type::Bigint => Some(0),
            Type::Numeric(size) => Some(size.map_or(u8::MAX, |(_, scale)| scale)),
            _ => None,
        };
        self == other
            || matches!((scale(self), scale(other)), (Some(old), Some(new)) if old <= new)
            || matches!(
                (self, other),
                (Type::Real, Type::Double) | (Type::Date, Type::Timestamp | Type::Timestamptz)
            )
    }
}
