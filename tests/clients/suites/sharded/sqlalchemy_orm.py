"""SQLAlchemy: declarative models, the unit of work, core expressions and reflection. VT_DRIVER=mysqlconnector prepares all statements."""

import datetime
import decimal
import os

import sqlalchemy as sa
from sqlalchemy import orm
from sqlalchemy.dialects.mysql import insert
from sqlalchemy.dialects.mysql.mysqlconnector import MySQLExecutionContext_mysqlconnector

from steps import step

DRIVER = os.environ.get("VT_DRIVER", "pymysql")
URL = sa.URL.create(
    f"mysql+{DRIVER}",
    os.environ["VT_USER"],
    os.environ["VT_PASSWORD"],
    os.environ["VT_HOST"],
    int(os.environ["VT_PORT"]),
    os.environ["VT_DATABASE"],
)
DAY = datetime.datetime(2026, 1, 31, 12)


class Prepared(MySQLExecutionContext_mysqlconnector):
    def create_default_cursor(self):
        return self._dbapi_connection.cursor(prepared=True)


engine = sa.create_engine(URL)
if DRIVER == "mysqlconnector":
    engine.dialect.execution_ctx_cls = Prepared


class Base(orm.DeclarativeBase):
    type_annotation_map = {str: sa.String(100), decimal.Decimal: sa.Numeric(10, 2), int: sa.BigInteger}


class Author(Base):
    __tablename__ = "author"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    name: orm.Mapped[str] = orm.mapped_column(index=True)
    born: orm.Mapped[datetime.date | None]
    books: orm.Mapped[list["Book"]] = orm.relationship(back_populates="author", cascade="all, delete-orphan", order_by="Book.title")


class Book(Base):
    __tablename__ = "book"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    author_id: orm.Mapped[int] = orm.mapped_column(sa.ForeignKey("author.id"))
    title: orm.Mapped[str]
    price: orm.Mapped[decimal.Decimal] = orm.mapped_column(default=0)
    version: orm.Mapped[int] = orm.mapped_column()
    kind: orm.Mapped[str] = orm.mapped_column(sa.Enum("novel", "essay", "comic"), server_default="novel")
    author: orm.Mapped[Author] = orm.relationship(back_populates="books")
    tags: orm.Mapped[list["Tag"]] = orm.relationship(
        secondary="book_tag",
        primaryjoin="Book.id == foreign(book_tag.c.book_id)",
        secondaryjoin="Tag.word == foreign(book_tag.c.word)",
        order_by="Tag.word",
    )
    __mapper_args__ = {"version_id_col": version}


class Tag(Base):
    __tablename__ = "tag"
    word: orm.Mapped[str] = orm.mapped_column(primary_key=True)


book_tag = sa.Table(
    "book_tag", Base.metadata, sa.Column("book_id", sa.BigInteger, primary_key=True), sa.Column("word", sa.String(100), primary_key=True)
)


@step
def create_all():
    Base.metadata.create_all(engine)
    Base.metadata.create_all(engine)
    yield sorted(sa.inspect(engine).get_table_names())


@step
def reflection():
    inspector = sa.inspect(engine)
    for table in ("author", "book", "book_tag"):
        yield from ((column["name"], repr(column["type"]), column["nullable"], column["default"]) for column in inspector.get_columns(table))
        yield inspector.get_pk_constraint(table), inspector.get_foreign_keys(table), inspector.get_indexes(
            table
        ), inspector.get_unique_constraints(table)
    reflected = sa.MetaData()
    reflected.reflect(engine)
    yield sorted(reflected.tables), reflected.tables["book"].c.price.type
    yield inspector.has_table("book"), inspector.has_table("nothing"), inspector.default_schema_name


@step
def unit_of_work():
    with orm.Session(engine) as session:
        tags = {word: Tag(word=word) for word in ("sea", "war", "love", "Été")}
        for at, name in enumerate(["Ann", "Ben", "Cid", "Dot", "Eve", "Fay", "Guy"]):
            books = [
                Book(
                    title=f"{name}'s book {number}",
                    price=at + number,
                    kind=("novel", "essay", "comic")[number % 3],
                    tags=list(tags.values())[: (at + number) % 5],
                )
                for number in range(at % 4)
            ]
            session.add(Author(name=name, born=DAY.date().replace(year=1950 + at), books=books))
        session.commit()
        yield from ((author.name, [book.title for book in author.books]) for author in session.scalars(sa.select(Author).order_by(Author.name)))


@step
def change_and_flush():
    with orm.Session(engine) as session:
        ben = session.scalars(sa.select(Author).where(Author.name == "Ben")).one()
        dot = session.scalars(sa.select(Author).filter_by(name="Dot")).one()
        ben.books.append(Book(title="A new one", price=decimal.Decimal("9.99")))
        dot.books.pop(0)
        dot.books[0].title = "Renamed"
        dot.books[0].tags.clear()
        yield len(session.dirty), len(session.new)
        session.commit()
        yield [(book.title, book.version, book.kind) for book in dot.books], [book.title for book in ben.books]
        session.delete(session.scalars(sa.select(Author).filter_by(name="Guy")).one())
        session.flush()
        yield session.scalar(sa.select(sa.func.count()).select_from(Book))
        session.rollback()
        yield session.scalar(sa.select(sa.func.count()).select_from(Book))


@step
def move_a_child():
    """Its author decides in which shard a book lies."""
    with orm.Session(engine) as session:
        ben, eve = (session.scalars(sa.select(Author).filter_by(name=name)).one() for name in ("Ben", "Eve"))
        eve.books.append(ben.books[0])
        session.commit()
        yield [book.title for book in ben.books], [(book.title, book.version) for book in eve.books]


@step
def stale_version():
    with orm.Session(engine) as one, orm.Session(engine) as other:
        book = one.scalars(sa.select(Book).filter_by(title="Renamed")).one()
        same = other.get(Book, book.id)
        book.price = 1
        one.commit()
        same.price = 2
        other.commit()


@step
def eager_loading():
    with orm.Session(engine) as session:
        for way in (orm.selectinload, orm.joinedload, orm.subqueryload):
            authors = session.scalars(sa.select(Author).options(way(Author.books).options(way(Book.tags))).order_by(Author.name)).unique().all()
            session.expunge_all()
            yield [(author.name, [(book.title, [tag.word for tag in book.tags]) for book in author.books]) for author in authors]
        first = sa.select(Author).options(orm.joinedload(Author.books)).order_by(Author.name.desc()).limit(2).offset(1)
        yield [(author.name, len(author.books)) for author in session.scalars(first).unique()]


@step
def queries():
    with orm.Session(engine) as session:
        number = sa.func.count(Book.id).label("number")
        yield from session.execute(
            sa.select(Author.name, number, sa.func.sum(Book.price))
            .outerjoin(Author.books)
            .group_by(Author.id)
            .order_by(number.desc(), Author.name)
        )
        yield from session.execute(
            sa.select(Book.kind, sa.func.avg(Book.price), sa.func.max(Book.title)).group_by(Book.kind).having(number > 1).order_by(Book.kind)
        )
        yield session.scalars(sa.select(Author.name).where(Author.books.any(Book.price > 4)).order_by(Author.name)).all()
        yield session.scalars(sa.select(Author.name).where(~Author.books.any()).order_by(Author.name)).all()
        yield session.scalars(
            sa.select(Book.title).where(Book.tags.any(Tag.word == "war"), Book.author.has(Author.name.like("%e%"))).order_by(Book.title)
        ).all()
        yield session.scalars(sa.select(sa.distinct(sa.extract("year", Author.born))).order_by(sa.text("1"))).all()


@step
def core():
    author, book = Author.__table__, Book.__table__
    with engine.connect() as connection:
        dear = sa.select(book.c.author_id, sa.func.sum(book.c.price).label("total")).group_by(book.c.author_id).cte("dear")
        yield from connection.execute(
            sa.select(author.c.name, dear.c.total).join(dear, dear.c.author_id == author.c.id).order_by(dear.c.total.desc(), author.c.name)
        )
        rank = sa.func.rank().over(partition_by=book.c.kind, order_by=(book.c.price.desc(), book.c.title))
        yield from connection.execute(sa.select(book.c.kind, book.c.title, rank).order_by(book.c.kind, rank))
        few, many = (sa.select(book.c.title).where(found) for found in (book.c.price < 3, book.c.price > 6))
        yield connection.scalars(sa.union_all(few, many).order_by("title").limit(5)).all()
        size = sa.case((book.c.price < 3, "small"), (book.c.price < 6, "middle"), else_="big")
        yield from connection.execute(sa.select(size, sa.func.count()).group_by(size).order_by(size))
        other = author.alias()
        yield from connection.execute(
            sa.select(author.c.name, other.c.name).join(other, author.c.born < other.c.born).order_by(author.c.name, other.c.name).limit(4)
        )
        yield connection.execute(sa.select(sa.literal("ä"), sa.func.now() > DAY, sa.null(), sa.literal(1.5))).one()


@step
def core_writes():
    author, book, tag = Author.__table__, Book.__table__, Tag.__table__
    with engine.begin() as connection:
        made = connection.execute(author.insert().values(name="Hugo"))
        yield made.rowcount, connection.scalar(sa.select(author.c.name).where(author.c.id == made.inserted_primary_key[0]))
        yield connection.execute(author.insert(), [{"name": f"Many {number}"} for number in range(10)]).rowcount
        yield connection.execute(author.update().where(author.c.name.like("Many%")).values(born=DAY)).rowcount
        yield connection.execute(author.delete().where(author.c.name.in_(["Many 1", "Many 2", "Nobody"]))).rowcount
        upsert = insert(tag).values([{"word": "sea"}, {"word": "sky"}])
        yield connection.execute(upsert.on_duplicate_key_update(word=upsert.inserted.word)).rowcount
        dear = sa.select(book.c.author_id).where(book.c.price > 5)
        yield connection.execute(author.update().where(author.c.id.in_(dear)).values(name=author.c.name + "!")).rowcount
        yield connection.execute(
            book.insert().from_select(
                ["author_id", "title", "price", "version"], sa.select(author.c.id, author.c.name, 3, 1).where(author.c.born == DAY.date())
            )
        ).rowcount
        yield connection.scalars(sa.select(author.c.name).order_by(author.c.name)).all()


@step
def transactions():
    with orm.Session(engine) as session:
        session.add(Author(name="Outer"))
        with session.begin_nested():
            session.add(Author(name="Inner"))
        nested = session.begin_nested()
        session.add(Author(name="Undone"))
        session.flush()
        nested.rollback()
        yield session.scalars(sa.select(Author.name).where(Author.name.in_(["Outer", "Inner", "Undone"])).order_by(Author.name)).all()
        yield session.scalars(sa.select(Author).where(Author.name == "Ann").with_for_update()).one().name
        yield [book.title for book in session.scalars(sa.select(Book).order_by(Book.title).limit(2).with_for_update(skip_locked=True))]
        session.rollback()
    with engine.connect().execution_options(isolation_level="SERIALIZABLE") as connection:
        yield connection.get_isolation_level(), connection.scalar(
            sa.select(sa.func.count()).select_from(Author.__table__).where(Author.name == "Outer")
        )


@step
def errors():
    with orm.Session(engine) as session:
        for wrong in (Tag(word="sea"), Tag(word="SEA"), Book(title="x", author_id=-1), Author(name=None), Author(name="x" * 101)):
            try:
                session.add(wrong)
                session.commit()
            except sa.exc.DBAPIError as error:
                session.rollback()
                yield type(error).__name__, error.orig.args[0]


@step
def streaming():
    with engine.connect() as connection:
        rows = connection.execution_options(stream_results=True).execute(sa.select(Book.title).order_by(Book.title))
        yield rows.fetchmany(2)
        rows.close()
        yield connection.scalar(sa.select(sa.func.count()).select_from(Tag))


@step
def drop_all():
    Base.metadata.drop_all(engine)
    yield sa.inspect(engine).get_table_names()
