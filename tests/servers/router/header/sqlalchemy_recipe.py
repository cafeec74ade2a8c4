"""SQLAlchemy on `plimsoll.Connection`. Arguments: two routers' URLs. The replica must be stalled."""

import contextlib
import sys
import time

import plimsoll
from sqlalchemy import Integer, String, create_engine, event, orm, select, text, update


class Base(orm.DeclarativeBase):
    pass


class Item(Base):
    __tablename__ = "item"
    id = orm.mapped_column(Integer, primary_key=True)
    v = orm.mapped_column(String(20))


def recipe(url):
    engines = create_engine(url), create_engine(url, isolation_level="AUTOCOMMIT")
    for each in engines:
        event.listen(each, "do_connect", lambda dialect, record, args, options: plimsoll.Connection(*args, **options))
    return engines


def request(handler, *arguments, token=""):
    """Returns the handler's result and the response's token."""
    headers, results = {}, []

    def application(environ, start_response):
        results.append(handler(*arguments))
        start_response("200 OK", [])
        return [b""]

    environ = {"HTTP_PLIMSOLL_TIMESTAMP": token}
    list(plimsoll.WSGIMiddleware(application)(environ, lambda status, sent: headers.update(sent)))
    return results[0], headers.get(plimsoll.HEADER)


def write(engine, key):
    """Only the row `key` may stay. Returns the row count of an UPDATE that changes nothing, and the rows."""
    with contextlib.suppress(KeyError), orm.Session(engine) as session, session.begin():
        session.add(Item(id=key + 1, v="rolled back"))
        session.flush()
        raise KeyError
    with orm.Session(engine) as session:
        session.add(Item(id=key, v="kept"))
        with contextlib.suppress(KeyError), session.begin_nested():
            session.add(Item(id=key + 2, v="savepoint"))
            session.flush()
            raise KeyError
        session.commit()
        count = session.execute(update(Item).where(Item.id == key).values(v="kept")).rowcount
        session.commit()
        session.add(Item(id=key + 3, v="never committed"))
        session.flush()
    with orm.Session(engine) as session:
        return count, read(session, key)


def read(session, key):
    return session.scalars(select(Item.v).where(Item.id >= key)).all()


# It stays open: after the pool's ROLLBACK, which runs on the source, a read is fresh even without a token.
reader = orm.Session(recipe(sys.argv[2])[1])
while read(reader, 0) or dict(reader.execute(text("SHOW PLIMSOLL STATUS")).all())["last_statement_at"] != "s2":
    time.sleep(0.05)

stock = create_engine(sys.argv[1])
with stock.begin() as connection:
    connection.execute(text("INSERT INTO t VALUES (-1)"))  # The replica waits for its lock on this table.
assert write(stock, 10) == (1, ["kept"])

result, token = request(write, recipe(sys.argv[1])[0], 20)
assert result == (1, ["kept"]), result
assert request(read, reader, 20)[0] == [], "without the token, the stalled replica must answer"
assert request(read, reader, 20, token=token)[0] == ["kept"]
