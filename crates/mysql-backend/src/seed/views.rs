//! Creates the views, also the invalid ones. The log may still alter or drop those, or make them valid again.

use plimsoll_mysql::server::{self, Session};
use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::Code;

use super::objects::run;
use super::programs::create;
use super::stand_in::{self, StandIn};
use crate::snapshot::{Catalog, Error, Program, ProgramKind, SYSTEM_DATABASES, quoted};

/// A view, and why the server refuses it.
struct Refused<'a> {
    view: &'a Program,
    error: server::Error,
    stand_ins: Vec<StandIn>,
}

impl Refused<'_> {
    fn failure(self) -> Error {
        Error::Statement { action: format!("create {}", self.view.label), source: self.error }
    }
}

pub(super) async fn create_all(session: &mut Session, catalog: &Catalog) -> Result<(), Error> {
    session.execute("SET lc_messages='en_US'").await?;
    let mut left: Vec<&Program> =
        catalog.programs.iter().filter(|one| one.kind == ProgramKind::View).collect();
    let mut created = Vec::new();
    while !left.is_empty() {
        let mut refused = create_each(session, catalog, &left).await?;
        if refused.len() == left.len() {
            let waits = |one: &Refused<'_>| {
                one.stand_ins
                    .iter()
                    .any(|needed| left.iter().any(|view| view.quoted() == needed.object))
            };
            let before = created.len();
            for one in refused.iter_mut().filter(|one| one.view.invalid && !waits(one)) {
                add(session, std::mem::take(&mut one.stand_ins), &mut created).await?;
            }
            if created.len() == before {
                let hopeless =
                    refused.remove(refused.iter().position(|one| !waits(one)).unwrap_or(0));
                leave_out(session, hopeless).await?;
            }
        }
        left = refused.iter().map(|one| one.view).collect();
    }
    for StandIn { remove, object, .. } in created.iter().rev() {
        run(session, remove, &format!("remove what an invalid view needed of {object}")).await?;
    }
    Ok(())
}

async fn create_each<'a>(
    session: &mut Session,
    catalog: &Catalog,
    views: &[&'a Program],
) -> Result<Vec<Refused<'a>>, Error> {
    let mut all = Vec::new();
    for &view in views {
        let Err(error) = Box::pin(create(session, catalog, view)).await else { continue };
        let server::Error::Server { code, message, .. } = &error else {
            return Err(Refused { view, error, stand_ins: Vec::new() }.failure());
        };
        let stand_ins = stand_in::for_error(&view.definition.0, &view.database, *code, message);
        all.push(Refused { view, error, stand_ins });
    }
    Ok(all)
}

/// Creates those that the server accepts. Its own databases stay as they are.
async fn add(
    session: &mut Session,
    wanted: Vec<StandIn>,
    created: &mut Vec<StandIn>,
) -> Result<(), Error> {
    for one in wanted {
        let database = one.object.split('`').nth(1).unwrap_or_default();
        if database == "plimsoll" || SYSTEM_DATABASES.contains(&format!("'{database}'")) {
            continue;
        }
        match session.execute_unbounded(&one.create).await {
            Ok(_) => created.push(one),
            Err(error) if error.class() == ErrorClass::Fatal => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Gives the name of an invalid view to another invalid one.
async fn leave_out(session: &mut Session, refused: Refused<'_>) -> Result<(), Error> {
    if !refused.view.invalid || refused.error.class() != ErrorClass::Fatal {
        return Err(refused.failure());
    }
    let Refused { view, error, .. } = refused;
    tracing::warn!(code = %Code::VIEW_LEFT_OUT, view = view.quoted(), %error, "an invalid view was not copied");
    let table = format!("{}.plimsoll_did_not_copy_this_invalid_view", quoted(&view.database));
    let StandIn { object, create, remove } = StandIn::new("TABLE", table, " (n INT)");
    let sql = format!("{create};CREATE VIEW {} AS SELECT n FROM {object};{remove}", view.quoted());
    run(session, sql, &format!("create {}", view.label)).await
}
