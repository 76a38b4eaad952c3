"""The tables of a web shop, and their generated rows: about 900,000 at scale 1.

A larger scale means a longer history, not busier days. A customer, a product and a day have about as many rows at every
scale, so a statement about one of them should take the same time.
"""

import hashlib
import random
import uuid
from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta
from pathlib import Path

from .model import Table, Workload

TABLES = (
    Table("countries", "code CHAR(2), name VARCHAR(40), region VARCHAR(20)", "PRIMARY KEY (code)", None),
    Table("categories", "id INT, parent_id INT NULL, name VARCHAR(40)", "PRIMARY KEY (id), KEY (parent_id)", None),
    Table(
        "customers",
        "id BIGINT, email VARCHAR(120), name VARCHAR(80), country CHAR(2), tier ENUM('basic','silver','gold'), "
        "referrer_id BIGINT NULL, created_at DATETIME",
        "PRIMARY KEY (id), UNIQUE (email), KEY (country), KEY (referrer_id), KEY (created_at)",
        "id",
    ),
    Table(
        "orders",
        "id BIGINT, customer_id BIGINT, number VARCHAR(20), status VARCHAR(12), total DECIMAL(12,2), "
        "note VARCHAR(200) NULL, created_at DATETIME",
        "PRIMARY KEY (id), UNIQUE (number), KEY (customer_id, created_at), KEY (status, created_at), KEY (created_at)",
        "customer_id",
    ),
    Table(
        "order_lines",
        "id BIGINT, order_id BIGINT, customer_id BIGINT, product_id BIGINT, quantity INT, price DECIMAL(10,2)",
        "PRIMARY KEY (id), KEY (order_id), KEY (customer_id), KEY (product_id)",
        "customer_id",
    ),
    Table(
        "products",
        "id BIGINT, sku VARCHAR(20), name VARCHAR(80), category_id INT, price DECIMAL(10,2), stock INT, "
        "active TINYINT, description TEXT, created_at DATETIME",
        "PRIMARY KEY (id), UNIQUE (sku), KEY (category_id, price), KEY (name), KEY (created_at)",
        "id",
    ),
    Table(
        "reviews",
        "id BIGINT, product_id BIGINT, customer_id BIGINT, rating TINYINT, body TEXT, created_at DATETIME",
        "PRIMARY KEY (id), KEY (product_id, created_at), KEY (customer_id), KEY (created_at)",
        "product_id",
    ),
    Table("tags", "id BIGINT, name VARCHAR(40)", "PRIMARY KEY (id), UNIQUE (name)", "id"),
    Table("product_tags", "product_id BIGINT, tag_id BIGINT", "PRIMARY KEY (product_id, tag_id), KEY (tag_id)", "product_id"),
    Table(
        "carts",
        "id CHAR(36), customer_id BIGINT NULL, updated_at DATETIME",
        "PRIMARY KEY (id), KEY (customer_id), KEY (updated_at)",
        "id",
        "xxhash",
    ),
    Table(
        "cart_items",
        "cart_id CHAR(36), product_id BIGINT, quantity INT",
        "PRIMARY KEY (cart_id, product_id), KEY (product_id)",
        "cart_id",
        "xxhash",
    ),
    Table(
        "payments",
        "id BINARY(16), order_id BIGINT, method VARCHAR(12), amount DECIMAL(12,2), created_at DATETIME",
        "PRIMARY KEY (id), KEY (order_id), KEY (created_at)",
        "order_id",
    ),
    Table(
        "refunds",
        "id BIGINT, payment_id BINARY(16), amount DECIMAL(12,2), created_at DATETIME",
        "PRIMARY KEY (id), KEY (payment_id), KEY (created_at)",
        "id",
    ),
    Table(
        "jobs",
        "id BIGINT, queue VARCHAR(20), state VARCHAR(10), attempts INT, payload JSON, run_at DATETIME",
        "PRIMARY KEY (id), KEY (queue, state, run_at), KEY (state, run_at)",
        "id",
    ),
    # These two stay empty. INSERT ... SELECT fills them, and is rolled back.
    Table(
        "order_archive",
        "id BIGINT, customer_id BIGINT, total DECIMAL(12,2), created_at DATETIME",
        "PRIMARY KEY (id)",
        "customer_id",
    ),
    Table(
        "product_sales",
        "product_id BIGINT, source_id BIGINT, quantity INT, amount DECIMAL(14,2)",
        "PRIMARY KEY (product_id, source_id)",
        "product_id",
    ),
)

LAST_DAY = datetime.fromisoformat("2024-12-31")
# At scale 1.
DAYS, CUSTOMERS, ORDERS, PRODUCTS, REVIEWS, TAGS, CARTS, JOBS = 1000, 50_000, 200_000, 30_000, 60_000, 1000, 15_000, 30_000
CATEGORIES, TOP_CATEGORIES = 60, 6
# Nothing happens before this hour of a day. A condition relative to NOW() can therefore end in the night, and match the
# same rows in every layout while the clock moves on.
OPENING_HOUR = 6
COUNTRIES = (
    ("US", "United States", "Americas"),
    ("DE", "Germany", "Europe"),
    ("GB", "United Kingdom", "Europe"),
    ("FR", "France", "Europe"),
    ("JP", "Japan", "Asia"),
    ("BR", "Brazil", "Americas"),
    ("IN", "India", "Asia"),
    ("CA", "Canada", "Americas"),
    ("ES", "Spain", "Europe"),
    ("AU", "Australia", "Oceania"),
    ("KE", "Kenya", "Africa"),
    ("NZ", "New Zealand", "Oceania"),
)
ADJECTIVES = ("amber", "bright", "compact", "dark", "folding", "heavy", "light", "plain", "round", "soft", "tall", "wide")
NOUNS = ("basket", "bottle", "chair", "clock", "kettle", "lamp", "mirror", "pillow", "rug", "shelf", "table", "vase")

Row = tuple[object, ...]


def cart_id(number: int) -> str:
    return str(uuid.UUID(bytes=hashlib.sha256(b"cart %d" % number).digest()[:16], version=4))


def payment_id(order: int) -> str:
    return hashlib.sha256(b"payment %d" % order).hexdigest()[:32]


def price_in_cents(product: int) -> int:
    return 199 + product * 7919 % 20_000


def money(cents: int) -> str:
    return f"{cents // 100}.{cents % 100:02}"


class Generator:
    """Yields each table's rows. The same scale always gives the same rows."""

    def __init__(self, scale: float) -> None:
        self.scale = scale
        self.random = random.Random(1).random
        self.days = [(LAST_DAY - timedelta(days=age)).date().isoformat() for age in reversed(range(self.count(DAYS)))]

    def count(self, at_scale_one: int) -> int:
        return round(at_scale_one * self.scale)

    def pick(self, count: int) -> int:
        return 1 + int(self.random() * count)

    def pick_skewed(self, count: int) -> int:
        """Like `pick`, but 1 is several times as likely as the last numbers."""
        return self.pick(count) if self.random() < 0.5 else min(self.pick(count), self.pick(count), self.pick(count))

    def words(self, count: int) -> str:
        words = ADJECTIVES + NOUNS
        return " ".join(words[self.pick(len(words)) - 1] for _ in range(count))

    def history(self, at_scale_one: int) -> Iterator[tuple[int, str]]:
        """Yields ids with times that rise up to the last day. Times are rounded to ten minutes, so some are equal."""
        count = self.count(at_scale_one)
        slots_per_day = (24 - OPENING_HOUR) * 6
        for index in range(count):
            day, slot = divmod(index * len(self.days) * slots_per_day // count, slots_per_day)
            yield index + 1, f"{self.days[day]} {OPENING_HOUR + slot // 6:02}:{slot % 6}0:00"

    def categories(self) -> Iterator[Row]:
        for number in range(1, CATEGORIES + 1):
            yield number, 1 + number % TOP_CATEGORIES if number > TOP_CATEGORIES else None, f"Category {number}"

    def customers(self) -> Iterator[Row]:
        for number, at in self.history(CUSTOMERS):
            country = COUNTRIES[self.pick_skewed(len(COUNTRIES)) - 1][0]
            tier = "gold" if number % 20 == 7 else "silver" if number % 5 == 1 else "basic"
            referrer = self.pick(number - 1) if number % 4 == 0 else None
            yield number, f"customer{number}@example.com", f"Customer {number}", country, tier, referrer, at

    def sales(self) -> dict[str, list[Row]]:
        """Orders with their lines, payments and refunds."""
        tables: dict[str, list[Row]] = {"orders": [], "order_lines": [], "payments": [], "refunds": []}
        orders, lines, payments, refunds = tables.values()
        customers, products, newest = self.count(CUSTOMERS), self.count(PRODUCTS), self.count(ORDERS)
        for number, at in self.history(ORDERS):
            customer, total = self.pick_skewed(customers), 0
            # Every tenth customer never orders.
            customer -= customer % 10 == 0
            for _ in range(self.pick(3)):
                product, quantity = self.pick_skewed(products), self.pick_skewed(5)
                total += quantity * price_in_cents(product)
                lines.append((len(lines) + 1, number, customer, product, quantity, money(price_in_cents(product))))
            is_open = newest - number < 600 and self.random() < 0.7
            status = ("pending", "paid")[number % 2] if is_open else "cancelled" if self.random() < 0.04 else "shipped"
            note = self.words(6) if number % 8 == 0 else None
            orders.append((number, customer, f"N{number:08}", status, money(total), note, at))
            # The other orders are paid by invoice.
            if number % 4 == 0:
                payments.append((payment_id(number), number, ("card", "wallet", "transfer")[number % 3], money(total), at))
            if number % 60 == 0:
                refunds.append((len(refunds) + 1, payment_id(number), money(total // 2), at))
        return tables

    def products(self) -> Iterator[Row]:
        for number, at in self.history(PRODUCTS):
            name = f"{ADJECTIVES[number % 12]} {NOUNS[number // 12 % 12]} {number}"
            stock = 0 if number % 15 == 0 else self.pick(200)
            price, active = money(price_in_cents(number)), int(number % 11 != 0)
            yield number, f"SKU-{number:06}", name, self.pick(CATEGORIES), price, stock, active, self.words(20), at

    def reviews(self) -> Iterator[Row]:
        for number, at in self.history(REVIEWS):
            product, customer = self.pick_skewed(self.count(PRODUCTS)), self.pick_skewed(self.count(CUSTOMERS))
            yield number, product, customer, 6 - self.pick_skewed(5), self.words(12), at

    def product_tags(self) -> Iterator[Row]:
        for product in range(1, self.count(PRODUCTS) + 1):
            for tag in sorted({self.pick(self.count(TAGS)) for _ in range(self.pick(3))}):
                yield product, tag

    def carts(self) -> Iterator[Row]:
        for number, at in self.history(CARTS):
            yield cart_id(number), number * 3 if number % 3 else None, at

    def cart_items(self) -> Iterator[Row]:
        for number in range(1, self.count(CARTS) + 1):
            for product in sorted({self.pick_skewed(self.count(PRODUCTS)) for _ in range(self.pick(3))}):
                yield cart_id(number), product, self.pick(3)

    def jobs(self) -> Iterator[Row]:
        for number, at in self.history(JOBS):
            state = "ready" if self.count(JOBS) - number < 200 else "failed" if number % 25 == 0 else "done"
            payload = f'{{"order_id": {self.pick(self.count(ORDERS))}}}'
            yield number, ("mail", "export", "webhook")[number % 3], state, int(state != "ready"), payload, at

    def tables(self) -> dict[str, Iterable[Row]]:
        return {
            "countries": COUNTRIES,
            "categories": self.categories(),
            "customers": self.customers(),
            "products": self.products(),
            "reviews": self.reviews(),
            "tags": ((number, f"tag-{number}") for number in range(1, self.count(TAGS) + 1)),
            "product_tags": self.product_tags(),
            "carts": self.carts(),
            "cart_items": self.cart_items(),
            "jobs": self.jobs(),
            "order_archive": (),
            "product_sales": (),
            **self.sales(),
        }


def generate(folder: Path, scale: float) -> None:
    for name, rows in Generator(scale).tables().items():
        with (folder / f"{name}.tbl").open("w") as file:
            file.writelines("|".join([r"\N" if value is None else str(value) for value in row]) + "|\n" for row in rows)


def parameters(scale: float, now: datetime) -> dict[str, object]:
    orders = round(ORDERS * scale)
    night_a_week_ago = LAST_DAY - timedelta(days=6) + timedelta(hours=1)
    return {
        "hours_since_last_week": (now - night_a_week_ago) // timedelta(hours=1),
        "cart": cart_id(100),
        "payment": payment_id(1200),
        "deep_offset": min(10_000, orders // 2),
        "long_listing": min(20_000, orders),
        "three_fifths_of_orders": orders * 3 // 5,
        "product_ids": ", ".join(str(number) for number in range(3, 300, 6)),
    }


WORKLOAD = Workload("shop", TABLES, generate, parameters)
