//! Keeps users' views, indexes and privileges when another table takes a name, or a column changes its type.
//!
//! PostgreSQL ties them to the table, where MySQL ties them to the name. What cannot be recreated blocks that change:
//! nothing is dropped with CASCADE.

use tokio_postgres::Client;

use crate::Error;
use crate::layout::Layout;

/// The views on the tables `$1`, each after those that it reads.
const VIEWS: &str = "WITH RECURSIVE reader(oid, depth) AS (SELECT to_regclass(name)::oid, 0 FROM unnest($1::text[]) name \
    UNION SELECT r.ev_class, depth+1 FROM reader JOIN pg_depend d ON d.refclassid='pg_class'::regclass \
    AND d.refobjid=reader.oid AND d.classid='pg_rewrite'::regclass JOIN pg_rewrite r ON r.oid=d.objid \
    WHERE r.ev_class<>reader.oid AND depth<100) \
    SELECT c.oid::regclass::text, c.relkind='v' AND pg_has_role(c.relowner,'USAGE'), \
    format('CREATE VIEW %s %s AS %s ALTER VIEW %1$s OWNER TO %4$s; COMMENT ON VIEW %1$s IS %5$L', c.oid::regclass, \
    'WITH ('||array_to_string(c.reloptions,',')||')', pg_get_viewdef(c.oid), c.relowner::regrole, obj_description(c.oid,'pg_class')) \
    FROM (SELECT oid, max(depth) AS depth FROM reader WHERE depth>0 GROUP BY oid) found JOIN pg_class c USING (oid) ORDER BY depth";

/// What a relation has that would be lost with it.
const UNMOVABLE: &str = "SELECT 'trigger '||quote_ident(tgname) FROM pg_trigger WHERE tgrelid=to_regclass($1) AND NOT tgisinternal \
    UNION ALL SELECT 'row-level security' FROM pg_class WHERE oid=to_regclass($1) AND relrowsecurity \
    UNION ALL SELECT 'policy '||quote_ident(polname) FROM pg_policy WHERE polrelid=to_regclass($1) \
    UNION ALL SELECT 'constraint '||quote_ident(conname) FROM pg_constraint WHERE conrelid=to_regclass($1) AND contype IN ('c','f','u','x') \
    UNION ALL SELECT 'publication '||quote_ident(pubname) FROM pg_publication_rel r JOIN pg_publication p ON p.oid=r.prpubid \
    WHERE prrelid=to_regclass($1)";

/// Each privilege of others than the owner: its column, the statement that grants it, and one that revokes it.
const PRIVILEGES: &str = "SELECT acl.attname, format('GRANT %s %s ON %s TO %s %s', a.privilege_type, '('||quote_ident(acl.attname)||')', \
    $2::text, grantee.name, CASE WHEN a.is_grantable THEN 'WITH GRANT OPTION' END), format('REVOKE ALL ON %s FROM %s', $2::text, grantee.name) \
    FROM pg_class c, LATERAL (SELECT NULL::text AS attname, c.relacl AS items UNION ALL SELECT attname::text, attacl \
    FROM pg_attribute WHERE attrelid=c.oid AND NOT attisdropped) acl, aclexplode(acl.items) a, \
    LATERAL (SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS name) grantee \
    WHERE c.oid=to_regclass($1) AND a.grantee<>c.relowner";

const INDEXES: &str = "SELECT indexrelid::regclass::text, pg_get_indexdef(indexrelid) FROM pg_index i \
    JOIN pg_class c ON c.oid=i.indexrelid WHERE indrelid=to_regclass($1) AND c.relname::text<>ALL($2::text[])";

/// The comment of a loaded copy that cannot replace its stale table yet. That table's OID follows.
const WAITING: &str = "plimsoll: waits to replace table ";

/// The stale tables that the views `$1` read, and the clauses that give each the column types of its waiting copy.
const RETYPED: &str = "SELECT stale.oid::regclass::text, string_agg(format('ALTER %I TYPE %s USING %1$I::text::%2$s', \
    old.attname, format_type(new.atttypid, new.atttypmod)), ',') \
    FROM pg_class stale JOIN pg_description note ON note.classoid='pg_class'::regclass AND note.description=$2::text||stale.oid::text \
    JOIN pg_class copy ON copy.oid=note.objoid AND copy.relowner=stale.relowner \
    JOIN pg_attribute old ON old.attrelid=stale.oid AND old.attnum>0 AND NOT old.attisdropped \
    JOIN pg_attribute new ON new.attrelid=copy.oid AND new.attname=old.attname AND new.atttypid<>old.atttypid \
    WHERE stale.oid IN (SELECT d.refobjid FROM pg_depend d JOIN pg_rewrite r ON r.oid=d.objid \
    WHERE d.classid='pg_rewrite'::regclass AND r.ev_class::regclass::text=ANY($1::text[])) \
    AND NOT (stale.oid::regclass::text=ANY(SELECT to_regclass(name)::text FROM unnest($3::text[]) name)) GROUP BY stale.oid";

/// Tells every agent in this database that `copy` waits to replace `stale`; with `None`, that it no longer does.
pub(super) async fn announce(
    client: &Client,
    copy: &Layout,
    stale: Option<&Layout>,
) -> Result<(), Error> {
    let comment = "SELECT format('COMMENT ON TABLE %s IS %L', $1::text, $2::text||to_regclass($3)::oid::text)";
    let row =
        client.query_one(comment, &[&copy.quoted(), &WAITING, &stale.map(Layout::quoted)]).await?;
    Ok(client.batch_execute(row.try_get(0)?).await?)
}

/// The privileges on a relation.
#[derive(Debug)]
pub(super) struct Privileges {
    /// The relation that gets them.
    target: String,
    /// The column if there is one, and the statement.
    grants: Vec<(Option<String>, String)>,
}

impl Privileges {
    /// Both names are quoted.
    pub async fn read(client: &Client, from: &str, target: &str) -> Result<Privileges, Error> {
        let rows = client.query(PRIVILEGES, &[&from, &target]).await?;
        let grants = rows
            .iter()
            .map(|row| Ok((row.try_get(0)?, row.try_get(1)?)))
            .collect::<Result<_, Error>>()?;
        Ok(Privileges { target: target.to_owned(), grants })
    }

    /// Replaces those that the target has by default. `layout` is the target's, if it is a table.
    pub async fn restore(&self, client: &Client, layout: Option<&Layout>) -> Result<(), Error> {
        for row in client.query(PRIVILEGES, &[&self.target, &self.target]).await? {
            client.batch_execute(row.try_get(2)?).await?;
        }
        let exists = |name: &String| {
            layout.is_none_or(|layout| layout.columns.iter().any(|one| one.name == *name))
        };
        for (_, grant) in
            self.grants.iter().filter(|(column, _)| column.as_ref().is_none_or(exists))
        {
            client.batch_execute(grant).await?;
        }
        Ok(())
    }
}

/// Objects that were dropped, to be created again in the same transaction.
#[derive(Debug, Default)]
pub(super) struct Dependents {
    /// Each with its name, its statement and its privileges.
    views: Vec<(String, String, Privileges)>,
    indexes: Vec<(String, String)>,
    tables: Vec<(Layout, Privileges)>,
    /// The rows of [`RETYPED`].
    waiting: Vec<(String, String)>,
}

async fn create(client: &Client, what: &str, sql: &str) -> Result<(), Error> {
    client.batch_execute(sql).await.map_err(|error| match Error::from(error) {
        Error::Server { text, state } if !state.is_empty() => Error::Blocked(format!(
            "{what} does not fit its table's new definition ({text}): change or drop it, or change \
             the other tables that it reads in the same way"
        )),
        other => other,
    })
}

async fn check_movable(client: &Client, relation: &str) -> Result<(), Error> {
    let Some(row) = client.query(UNMOVABLE, &[&relation]).await?.pop() else { return Ok(()) };
    let what: String = row.try_get(0)?;
    Err(Error::Blocked(format!(
        "{relation} must be replaced, which would lose its {what}: remove that for the moment"
    )))
}

/// Whether nothing but a view that we cannot recreate keeps the table from being replaced.
pub(super) async fn has_only_others_views(client: &Client, table: &Layout) -> Result<bool, Error> {
    let views = client.query(VIEWS, &[&vec![table.quoted()]]).await?;
    Ok(views.iter().any(|view| matches!(view.try_get(1), Ok(false)))
        && client.query(UNMOVABLE, &[&table.quoted()]).await?.is_empty())
}

impl Dependents {
    /// `replaced`: the tables that lose their name, and those that take it. `retyped`: quoted names of other tables.
    pub async fn take(
        client: &Client,
        replaced: &[(&Layout, &Layout)],
        retyped: Vec<String>,
    ) -> Result<Dependents, Error> {
        let mut taken = Dependents::default();
        let tables: Vec<String> =
            replaced.iter().map(|(old, _)| old.quoted()).chain(retyped).collect();
        if tables.is_empty() {
            return Ok(taken);
        }
        for row in client.query(VIEWS, &[&tables]).await? {
            let view: String = row.try_get(0)?;
            if !row.try_get(1)? {
                return Err(Error::Blocked(format!(
                    "view {view} reads a table that must be altered or replaced, and the agent cannot recreate it: drop \
                     it for the moment, or if it is not materialized, make the agent's role its owner"
                )));
            }
            check_movable(client, &view).await?;
            let privileges = Privileges::read(client, &view, &view).await?;
            taken.views.push((view, row.try_get(2)?, privileges));
        }
        if !taken.views.is_empty() {
            let views: Vec<&String> = taken.views.iter().map(|(view, ..)| view).collect();
            for row in client.query(RETYPED, &[&views, &WAITING, &tables]).await? {
                taken.waiting.push((row.try_get(0)?, row.try_get(1)?));
            }
        }
        for (view, ..) in taken.views.iter().rev() {
            client.batch_execute(&format!("DROP VIEW {view}")).await?;
        }
        for (old, new) in replaced {
            let name = old.quoted();
            check_movable(client, &name).await?;
            taken.tables.push(((*new).clone(), Privileges::read(client, &name, &name).await?));
            let own: Vec<&str> = old.indexes.iter().map(|index| index.name.as_str()).collect();
            for row in client.query(INDEXES, &[&name, &own]).await? {
                let index: String = row.try_get(0)?;
                client.batch_execute(&format!("DROP INDEX {index}")).await?;
                taken.indexes.push((format!("index {index}"), row.try_get(1)?));
            }
        }
        Ok(taken)
    }

    pub async fn restore(self, client: &Client) -> Result<(), Error> {
        for (layout, privileges) in &self.tables {
            privileges.restore(client, Some(layout)).await?;
        }
        for (what, sql) in &self.indexes {
            create(client, what, sql).await?;
        }
        if !self.waiting.is_empty() {
            Box::pin(self.retype_waiting_tables(client)).await?;
        }
        self.create_views(client).await
    }

    async fn create_views(&self, client: &Client) -> Result<(), Error> {
        for (view, sql, privileges) in &self.views {
            create(client, &format!("view {view}"), sql).await?;
            privileges.restore(client, None).await?;
        }
        Ok(())
    }

    /// A UNION of two shards' tables fits neither's new column type alone, so each copy would wait for the other forever.
    /// If the views fit only with the new types of all, the other stale tables get theirs now. Their copies follow.
    async fn retype_waiting_tables(&self, client: &Client) -> Result<(), Error> {
        let each = |statement: fn(&str, &str) -> String| -> String {
            self.waiting.iter().map(|(table, clauses)| statement(table, clauses)).collect()
        };
        let retype = each(|table, clauses| format!("ALTER TABLE {table} {clauses};"));
        let fits = async |after: &str| {
            client.batch_execute("SAVEPOINT trial").await?;
            let fits = client.batch_execute(after).await.is_ok()
                && self.create_views(client).await.is_ok();
            client.batch_execute("ROLLBACK TO trial; RELEASE trial").await.map(|()| fits)
        };
        // Without rows, the trial rewrites nothing.
        let trial = each(|table, _| format!("TRUNCATE {table};")) + &retype;
        if !fits("").await? && fits(&trial).await? {
            create(client, "a view of several stale tables", &retype).await?;
        }
        Ok(())
    }
}
