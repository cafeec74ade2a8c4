"""A SQLAlchemy application. Arguments: flask, fastapi or celery, and the driver. checks.py describes its routes."""

import contextlib
import os
import sys

from common import follow_manual, listener, snippet, unseen_insert
from sqlalchemy import create_engine, exc, func, orm, select, update

framework, driver = sys.argv[1:]
url = os.environ["URL"].replace("://", f"+{driver}://")


class Base(orm.DeclarativeBase):
    name: orm.Mapped[str] = orm.mapped_column(primary_key=True)


class Item(Base):
    __tablename__ = "item"


class Located(Base):
    __tablename__ = "located"
    port: orm.Mapped[int]


def read(session, name):
    return [row.port for row in session.scalars(select(Located).filter_by(name=name))]


def late(session, name):
    session.add(Item(name=name))


def plain(session, name):
    session.add(Item(name=name))
    session.commit()


def transaction(session, name):
    read(session, name)
    session.add_all([Item(name=name), Item(name=f"{name}-second")])
    session.commit()


def unseen(session, name):
    unseen_insert(name)


def mixed(session, name):
    plain(session, f"{name}-seen")
    unseen_insert(name)


def semantics(session, name):
    seen = [len(read(session, name))]
    session.add(Item(name=name))
    with contextlib.suppress(KeyError), session.begin_nested():
        session.add(Item(name=f"{name}-savepoint"))
        session.flush()
        raise KeyError
    seen += [len(read(session, name)), session.execute(update(Item).filter_by(name=name).values(name=name)).rowcount]
    session.commit()
    try:
        session.scalar(select(func.add_item(f"{name}-undone")))
        plain(session, name)
    except exc.IntegrityError as error:
        seen.append(str(error).replace(name, ""))
        session.rollback()
    return [*seen, session.query(Item).filter(Item.name.startswith(name)).count()]


def engines(app, create):
    """Returns a function from the route to its engine."""
    engine = reader = create(url)
    follow_manual({"app": app, "engine": engine})
    # Only autocommit brings the reads of a job or a control to a replica.
    if framework == "celery" or not os.environ["SNIPPET"]:
        reader = create(url, isolation_level="AUTOCOMMIT", skip_autocommit_rollback=True)
        if os.environ["SNIPPET"]:
            sys.modules["plimsoll.sqlalchemy"].install(reader)
    return lambda route: reader if route == "read" else engine


def serve_flask():
    import flask
    import waitress

    app = flask.Flask(__name__)
    engine_for = engines(app, create_engine)

    def run(route, name):
        with orm.Session(engine_for(route)) as session:
            return globals()[route](session, name)

    def write_late(name):
        yield "null"
        run("plain", name)

    @app.route("/<route>/<name>", methods=["GET", "POST"])
    def view(route, name):
        if route == "late":
            return write_late(name)
        return flask.jsonify((in_job if route == "read" else run)(route, name))

    with worker(run) if framework == "celery" else contextlib.nullcontext(run) as in_job:
        waitress.serve(app, sockets=[listener()], _quiet=True)


@contextlib.contextmanager
def worker(run):
    """A worker in a thread, which has none of the request's context."""
    from celery import Celery
    from celery.contrib.testing.worker import start_worker

    names = {"Celery": Celery, "app": Celery()}
    exec(os.environ["SNIPPET"] and snippet("Celery", ""), names)
    names["app"].conf.update(broker_url="memory://", result_backend="cache+memory://")
    names["app"].conf.broker_transport_options = {"polling_interval": 0.005}

    @names["app"].task(bind=True)
    def job(task, sent_token, *arguments):
        assert task.request.id and sent_token in ("", token()), sent_token
        return run(*arguments)

    def token():
        return sys.modules["plimsoll"].current().token if os.environ["SNIPPET"] else ""

    with start_worker(names["app"], perform_ping_check=False):
        yield lambda *arguments: job.delay(token(), *arguments).get(interval=0.002, disable_sync_subtasks=False)


def serve_fastapi():
    import fastapi
    import uvicorn
    from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

    app = fastapi.FastAPI()
    engine_for = engines(app, create_async_engine)

    async def committing_session(route):
        """It commits after the response."""
        async with AsyncSession(engine_for(route)) as session:
            yield session
            # A COMMIT runs on the source, which would make the control's next read fresh.
            if os.environ["SNIPPET"]:
                await session.commit()

    @app.api_route("/{route}/{name}", methods=["GET", "POST"])
    async def view(route, name, session=fastapi.Depends(committing_session)):
        return await session.run_sync(globals()[route], name)

    uvicorn.Server(uvicorn.Config(app, log_level="error")).run([listener()])


serve_fastapi() if framework == "fastapi" else serve_flask()
