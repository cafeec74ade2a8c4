//! What the agent needs of its PostgreSQL database.

use std::collections::BTreeSet;

use plimsoll_mysql_backend::doctor::{Finding, Verdict};
use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::PostgresConfig;

use super::tables::Replicated;
use super::{listed, wrong};
use crate::Error;
use crate::connect::Session;
use crate::layout::Layout;
use crate::store::{self, Catalog};

/// [`Session::connect`] has checked the version and the encoding.
pub(super) async fn check(
    session: &Session,
    config: &PostgresConfig,
    member: &MemberName,
    findings: &mut Vec<Finding>,
) -> Result<(), Error> {
    let (database, user) = (&config.database, &config.connection.user);
    findings.push(Finding::good("version", format!("PostgreSQL {} is supported", session.version)));
    findings.push(Finding::good("encoding", format!("database {database} is in UTF8")));
    let facts = "SELECT has_database_privilege(current_database(), 'CREATE'), \
                 format('GRANT CREATE ON DATABASE %I TO %I', current_database(), current_user)";
    let row = session.query_one(facts, &[]).await?;
    findings.push(if row.try_get(0)? {
        Finding::good("privileges", format!("role {user} can create schemas"))
    } else {
        let fix = format!("as the database's owner, run `{}`", row.try_get::<_, &str>(1)?);
        wrong("privileges", format!("role {user} cannot create schemas")).by_hand(fix)
    });
    match store::owner(session).await? {
        Some(owner) if owner.member != member.as_str() => Err(Error::Refused(format!(
            "database {database} is the replica of member {}: choose another database or agent.postgres.schema_prefix",
            owner.member
        ))),
        Some(_) => Ok(()),
        None => {
            let what = format!("the agent has not set database {database} up yet");
            findings.push(Finding::new("database", Verdict::Note, what));
            Ok(())
        }
    }
}

/// Finds foreign objects that have the name of a replicated table, and schemas that the agent may not use.
pub(super) async fn check_names(
    session: &Session,
    tables: &[Replicated],
    findings: &mut Vec<Finding>,
) -> Result<(), Error> {
    let own: BTreeSet<String> = match store::owner(session).await? {
        Some(_) => Catalog::read(session).await?.layouts.values().map(Layout::quoted).collect(),
        None => BTreeSet::new(),
    };
    let new = tables.iter().map(|one| &one.layout).filter(|layout| !own.contains(&layout.quoted()));
    let (schemas, names): (Vec<&str>, Vec<&str>) =
        new.map(|layout| (&*layout.schema, &*layout.name)).unzip();
    let taken = "SELECT format('%I.%I', s, t) FROM unnest($1::text[], $2::text[]) wanted(s, t) \
        JOIN pg_namespace n ON nspname::text=s WHERE EXISTS (SELECT FROM pg_class WHERE relnamespace=n.oid AND relname=t::name) \
        OR EXISTS (SELECT FROM pg_type WHERE typnamespace=n.oid AND typname=t::name AND typelem=0) ORDER BY 1";
    let taken = session.query(taken, &[&schemas, &names]).await?;
    let taken: Vec<String> = taken.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?;
    findings.push(if taken.is_empty() {
        Finding::good("names", "no other object has the name of a replicated table")
    } else {
        wrong(
            "names",
            format!("these exist already, and the agent did not create them: {}", listed(&taken)),
        )
        .by_hand("drop or rename them, or add the source's tables to agent.postgres.exclude")
    });
    let closed = "SELECT nspname::text, format('GRANT USAGE, CREATE ON SCHEMA %I TO %I', nspname, current_user) \
        FROM pg_namespace WHERE (nspname::text=ANY($1::text[]) OR nspname::text=$2||'plimsoll') \
        AND NOT (has_schema_privilege(oid, 'USAGE') AND has_schema_privilege(oid, 'CREATE'))";
    for row in session.query(closed, &[&schemas, &session.prefix]).await? {
        let (schema, grant): (&str, &str) = (row.try_get(0)?, row.try_get(1)?);
        let what = format!("the agent's role cannot create tables in schema {schema}");
        findings.push(
            wrong("privileges", what).by_hand(format!("as the schema's owner, run `{grant}`")),
        );
    }
    Ok(())
}
