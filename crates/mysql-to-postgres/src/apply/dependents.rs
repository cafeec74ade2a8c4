//! Keeps users' views, indexes and privileges when another table takes a name, or a column changes its type.
//!
//! PostgreSQL ties them to the table, where MySQL ties them to the name. What cannot be recreated blocks that change:
//! nothing is dropped with CASCADE.

use tokio_postgres::{Client, Row};

use super::waiting::Waiting;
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

/// The columns that a user has added to a table whose own are `$2`.
const ADDED_COLUMNS: &str = "SELECT 'column '||quote_ident(attname) FROM pg_attribute WHERE attrelid=to_regclass($1) \
    AND attnum>0 AND NOT attisdropped AND attname::text<>ALL($2::text[])";

/// Each privilege of others than the owner: its column, the statement that grants it, and one that revokes it.
const PRIVILEGES: &str = "SELECT acl.attname, format('GRANT %s %s ON %s TO %s %s', a.privilege_type, '('||quote_ident(acl.attname)||')', \
    $2::text, grantee.name, CASE WHEN a.is_grantable THEN 'WITH GRANT OPTION' END), format('REVOKE ALL ON %s FROM %s', $2::text, grantee.name) \
    FROM pg_class c, LATERAL (SELECT NULL::text AS attname, c.relacl AS items UNION ALL SELECT attname::text, attacl \
    FROM pg_attribute WHERE attrelid=c.oid AND NOT attisdropped) acl, aclexplode(acl.items) a, \
    LATERAL (SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS name) grantee \
    WHERE c.oid=to_regclass($1) AND a.grantee<>c.relowner";

const INDEXES: &str = "SELECT indexrelid::regclass::text, pg_get_indexdef(indexrelid) FROM pg_index i \
    JOIN pg_class c ON c.oid=i.indexrelid WHERE indrelid=to_regclass($1) AND c.relname::text<>ALL($2::text[])";

/// Counts the view's casts that can round or refuse a value.
const LOSSY_CASTS: &str = "SELECT count(*) FROM pg_rewrite, \
    regexp_matches(ev_action::text, ':funcid ([0-9]+) |:resulttype ([0-9]+) :resultcollid [0-9]+ :coerceformat', 'g') found \
    WHERE ev_class=to_regclass($1) AND (found[1]::oid IN (SELECT castfunc FROM pg_cast WHERE castcontext<>'i') \
    OR found[2]::oid<>'text'::regtype)";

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
            layout.is_none_or(|layout| {
                layout.columns.iter().any(|one| one.name == *name && one.is_stored())
            })
        };
        for (_, grant) in
            self.grants.iter().filter(|(column, _)| column.as_ref().is_none_or(exists))
        {
            client.batch_execute(grant).await?;
        }
        Ok(())
    }
}

#[derive(Debug)]
struct View {
    name: String,
    create: String,
    privileges: Privileges,
    lossy_casts: i64,
}

async fn lossy_casts(client: &Client, view: &str) -> Result<i64, Error> {
    Ok(client.query_one(LOSSY_CASTS, &[&view]).await?.try_get(0)?)
}

/// Objects that were dropped, to be created again in the same transaction.
#[derive(Debug, Default)]
pub(super) struct Dependents {
    views: Vec<View>,
    indexes: Vec<(String, String)>,
    tables: Vec<(Layout, Privileges)>,
    waiting: Waiting,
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

/// What a replacement of `table` would lose.
async fn unmovable(client: &Client, table: &Layout) -> Result<Vec<Row>, Error> {
    let own: Vec<&str> = table.stored().map(|at| table.columns[at].name.as_str()).collect();
    let sql = format!("{UNMOVABLE} UNION ALL {ADDED_COLUMNS}");
    Ok(client.query(&sql, &[&table.quoted(), &own]).await?)
}

fn check_movable(relation: &str, unmovable: Option<Row>) -> Result<(), Error> {
    let Some(row) = unmovable else { return Ok(()) };
    let what: String = row.try_get(0)?;
    Err(Error::Blocked(format!(
        "{relation} must be replaced, which would lose its {what}: remove that for the moment"
    )))
}

/// Whether nothing but a view that we cannot recreate keeps the table from being replaced.
pub(super) async fn has_only_others_views(client: &Client, table: &Layout) -> Result<bool, Error> {
    let views = client.query(VIEWS, &[&vec![table.quoted()]]).await?;
    Ok(views.iter().any(|view| matches!(view.try_get(1), Ok(false)))
        && unmovable(client, table).await?.is_empty())
}

/// Whether publications name the table, and it has nothing else that a replacement would lose.
pub(super) async fn is_only_published(client: &Client, table: &Layout) -> Result<bool, Error> {
    let named = "SELECT FROM pg_publication_rel WHERE prrelid=to_regclass($1)";
    let count = client.query(named, &[&table.quoted()]).await?.len();
    Ok(count > 0 && unmovable(client, table).await?.len() == count)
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
            check_movable(&view, client.query(UNMOVABLE, &[&view]).await?.pop())?;
            let privileges = Privileges::read(client, &view, &view).await?;
            let (create, lossy_casts) = (row.try_get(2)?, lossy_casts(client, &view).await?);
            taken.views.push(View { name: view, create, privileges, lossy_casts });
        }
        let views: Vec<&String> = taken.views.iter().map(|view| &view.name).collect();
        taken.waiting = Waiting::read(client, &views, &tables).await?;
        for view in views.iter().rev() {
            client.batch_execute(&format!("DROP VIEW {view}")).await?;
        }
        for (old, new) in replaced {
            let name = old.quoted();
            check_movable(&name, unmovable(client, old).await?.pop())?;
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
        if let Some((trial, retype)) = self.waiting.statements()
            && !Box::pin(self.views_fit(client, "")).await?
            && Box::pin(self.views_fit(client, &trial)).await?
        {
            create(client, "a view of several stale tables", &retype).await?;
        }
        self.create_views(client).await
    }

    async fn create_views(&self, client: &Client) -> Result<(), Error> {
        for view in &self.views {
            let name = &view.name;
            create(client, &format!("view {name}"), &view.create).await?;
            // PostgreSQL prints an implicit cast, such as in `COALESCE(price, 0)`, as if the user had written it.
            if lossy_casts(client, name).await? > view.lossy_casts {
                return Err(Error::Blocked(format!(
                    "view {name} would cast a column back to an old type, which can round or refuse its values: drop it, \
                     and create it again afterwards"
                )));
            }
            view.privileges.restore(client, None).await?;
        }
        Ok(())
    }

    /// Whether the views can be created after the statements `first`. Changes nothing.
    async fn views_fit(&self, client: &Client, first: &str) -> Result<bool, Error> {
        client.batch_execute("SAVEPOINT trial").await?;
        let fit =
            client.batch_execute(first).await.is_ok() && self.create_views(client).await.is_ok();
        client.batch_execute("ROLLBACK TO trial; RELEASE trial").await?;
        Ok(fit)
    }
}
