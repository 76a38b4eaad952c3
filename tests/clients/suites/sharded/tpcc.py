"""TPC-C, small: schema, load, the five transactions, and the specification's consistency conditions at the end. VT_PREPARED=1 prepares
all statements. The same seed gives the same transactions; the figures are no TPC-C results."""

import datetime
import decimal
import os
import random

import mysql.connector

from steps import step

WAREHOUSES, DISTRICTS, CUSTOMERS, ITEMS, TRANSACTIONS = 3, 4, 20, 50, 150
# The share of order lines that name any warehouse. The specification has 1 % for another one.
REMOTE_LINES = 0.1
DAY = datetime.datetime(2026, 1, 31, 12)
PREPARED = os.environ.get("VT_PREPARED") == "1"

SCHEMA = """
CREATE TABLE warehouse (w_id INT NOT NULL, w_name VARCHAR(10), w_tax DECIMAL(4,4), w_ytd DECIMAL(12,2), PRIMARY KEY (w_id));
CREATE TABLE district (d_w_id INT NOT NULL, d_id TINYINT NOT NULL, d_name VARCHAR(10), d_tax DECIMAL(4,4), d_ytd DECIMAL(12,2), d_next_o_id INT,
  PRIMARY KEY (d_w_id, d_id), FOREIGN KEY (d_w_id) REFERENCES warehouse (w_id));
CREATE TABLE customer (c_w_id INT NOT NULL, c_d_id TINYINT NOT NULL, c_id INT NOT NULL, c_first VARCHAR(16), c_last VARCHAR(16), c_credit CHAR(2),
  c_discount DECIMAL(4,4), c_balance DECIMAL(12,2), c_ytd_payment DECIMAL(12,2), c_payment_cnt SMALLINT, c_delivery_cnt SMALLINT, c_data TEXT,
  PRIMARY KEY (c_w_id, c_d_id, c_id), KEY by_name (c_w_id, c_d_id, c_last, c_first), FOREIGN KEY (c_w_id, c_d_id) REFERENCES district (d_w_id, d_id));
CREATE TABLE history (h_c_id INT, h_c_d_id TINYINT, h_c_w_id INT, h_d_id TINYINT, h_w_id INT, h_date DATETIME, h_amount DECIMAL(6,2), h_data VARCHAR(24));
CREATE TABLE orders (o_w_id INT NOT NULL, o_d_id TINYINT NOT NULL, o_id INT NOT NULL, o_c_id INT, o_entry_d DATETIME, o_carrier_id TINYINT, o_ol_cnt TINYINT,
  o_all_local TINYINT, PRIMARY KEY (o_w_id, o_d_id, o_id), UNIQUE KEY by_customer (o_w_id, o_d_id, o_c_id, o_id));
CREATE TABLE new_order (no_w_id INT NOT NULL, no_d_id TINYINT NOT NULL, no_o_id INT NOT NULL, PRIMARY KEY (no_w_id, no_d_id, no_o_id));
CREATE TABLE order_line (ol_w_id INT NOT NULL, ol_d_id TINYINT NOT NULL, ol_o_id INT NOT NULL, ol_number TINYINT NOT NULL, ol_i_id INT, ol_supply_w_id INT,
  ol_delivery_d DATETIME, ol_quantity TINYINT, ol_amount DECIMAL(6,2), ol_dist_info CHAR(24), PRIMARY KEY (ol_w_id, ol_d_id, ol_o_id, ol_number));
CREATE TABLE item (i_id INT NOT NULL, i_name VARCHAR(24), i_price DECIMAL(5,2), i_data VARCHAR(50), PRIMARY KEY (i_id));
CREATE TABLE stock (s_w_id INT NOT NULL, s_i_id INT NOT NULL, s_quantity SMALLINT, s_ytd DECIMAL(8,0), s_order_cnt SMALLINT, s_remote_cnt SMALLINT,
  s_data VARCHAR(50), PRIMARY KEY (s_w_id, s_i_id), FOREIGN KEY (s_i_id) REFERENCES item (i_id))
"""

# The specification's conditions 1 to 12 (3.3.2), each as a query that finds what contradicts it.
CONDITIONS = {
    1: "SELECT w_id, w_ytd, SUM(d_ytd) AS s FROM warehouse JOIN district ON d_w_id = w_id GROUP BY w_id, w_ytd HAVING w_ytd <> s",
    2: """SELECT d_w_id, d_id FROM district WHERE d_next_o_id - 1 <> (SELECT MAX(o_id) FROM orders WHERE o_w_id = d_w_id AND o_d_id = d_id)
          OR d_next_o_id - 1 < (SELECT MAX(no_o_id) FROM new_order WHERE no_w_id = d_w_id AND no_d_id = d_id)""",
    3: """SELECT no_w_id, no_d_id FROM new_order GROUP BY no_w_id, no_d_id HAVING MAX(no_o_id) - MIN(no_o_id) + 1 <> COUNT(*)""",
    4: """SELECT o.w, o.d, o.n, l.n FROM (SELECT o_w_id w, o_d_id d, SUM(o_ol_cnt) n FROM orders GROUP BY w, d) o
          JOIN (SELECT ol_w_id w, ol_d_id d, COUNT(*) n FROM order_line GROUP BY w, d) l ON l.w = o.w AND l.d = o.d WHERE o.n <> l.n""",
    5: """SELECT o_w_id, o_d_id, o_id FROM orders LEFT JOIN new_order ON no_w_id = o_w_id AND no_d_id = o_d_id AND no_o_id = o_id
          WHERE (o_carrier_id IS NULL) <> (no_o_id IS NOT NULL)""",
    6: """SELECT o_w_id, o_d_id, o_id FROM orders WHERE o_ol_cnt <> (SELECT COUNT(*) FROM order_line WHERE ol_w_id = o_w_id AND ol_d_id = o_d_id AND ol_o_id = o_id)""",
    7: """SELECT ol_w_id, ol_d_id, ol_o_id FROM order_line JOIN orders ON o_w_id = ol_w_id AND o_d_id = ol_d_id AND o_id = ol_o_id
          WHERE (ol_delivery_d IS NULL) <> (o_carrier_id IS NULL)""",
    8: "SELECT w_id FROM warehouse WHERE w_ytd <> (SELECT SUM(h_amount) FROM history WHERE h_w_id = w_id)",
    9: "SELECT d_w_id, d_id FROM district WHERE d_ytd <> (SELECT SUM(h_amount) FROM history WHERE h_w_id = d_w_id AND h_d_id = d_id)",
    10: """SELECT c_w_id, c_d_id, c_id FROM customer WHERE c_balance <>
           (SELECT COALESCE(SUM(ol_amount), 0) FROM orders JOIN order_line ON ol_w_id = o_w_id AND ol_d_id = o_d_id AND ol_o_id = o_id
            WHERE o_w_id = c_w_id AND o_d_id = c_d_id AND o_c_id = c_id AND ol_delivery_d IS NOT NULL)
           - (SELECT COALESCE(SUM(h_amount), 0) FROM history WHERE h_c_w_id = c_w_id AND h_c_d_id = c_d_id AND h_c_id = c_id)""",
    11: """SELECT d_w_id, d_id FROM district WHERE (SELECT COUNT(*) FROM orders WHERE o_w_id = d_w_id AND o_d_id = d_id)
           - (SELECT COUNT(*) FROM new_order WHERE no_w_id = d_w_id AND no_d_id = d_id)
           <> (SELECT COUNT(*) FROM orders WHERE o_w_id = d_w_id AND o_d_id = d_id AND o_carrier_id IS NOT NULL)""",
    12: """SELECT c_w_id, c_d_id, c_id FROM customer WHERE c_balance + c_ytd_payment <>
           (SELECT COALESCE(SUM(ol_amount), 0) FROM orders, order_line WHERE ol_w_id = o_w_id AND ol_d_id = o_d_id AND ol_o_id = o_id
            AND o_w_id = c_w_id AND o_d_id = c_d_id AND o_c_id = c_id AND ol_delivery_d IS NOT NULL)""",
}

connection = None
cursors = {}
dice = random.Random(1)


def connect():
    global connection
    cursors.clear()
    connection = mysql.connector.connect(
        host=os.environ["VT_HOST"],
        port=int(os.environ["VT_PORT"]),
        user=os.environ["VT_USER"],
        password=os.environ["VT_PASSWORD"],
        database=os.environ["VT_DATABASE"],
    )


def ask(sql, *values):
    """All rows of the answer, or how many rows were written."""
    # One for each text: a prepared statement lives as long as its cursor.
    cursor = cursors.setdefault(sql, connection.cursor(prepared=True)) if PREPARED else connection.cursor()
    cursor.execute(sql, values)
    return cursor.fetchall() if cursor.description else cursor.rowcount


def insert(table, rows):
    rows = [list(row) for row in rows]
    marks = "(" + ", ".join(["%s"] * len(rows[0])) + ")"
    for at in range(0, len(rows), 50):
        block = rows[at : at + 50]
        ask(f"INSERT INTO {table} VALUES " + ", ".join([marks] * len(block)), *(value for row in block for value in row))


def districts():
    return [(warehouse, district) for warehouse in range(1, WAREHOUSES + 1) for district in range(1, DISTRICTS + 1)]


def last_name(number):
    parts = ("BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING")
    return parts[number // 5 % 10] + parts[number % 5]


def schema():
    for statement in SCHEMA.split(";"):
        with connection.cursor() as cursor:
            cursor.execute(statement)
    yield ask("SHOW TABLES")


def load():
    customers = [(*place, number) for place in districts() for number in range(1, CUSTOMERS + 1)]
    paid = decimal.Decimal(10)
    insert("warehouse", ((at, f"W{at}", at / 100, DISTRICTS * CUSTOMERS * paid) for at in range(1, WAREHOUSES + 1)))
    insert("district", ((*place, f"D{place[1]}", place[1] / 100, CUSTOMERS * paid, 1) for place in districts()))
    insert(
        "customer",
        (
            (*it, f"first {it[2]}", last_name(it[2]), "BC" if it[2] % 10 == 0 else "GC", it[2] / 1000, -paid, paid, 1, 0, "data")
            for it in customers
        ),
    )
    insert("history", ((number, district, warehouse, district, warehouse, DAY, paid, "load") for warehouse, district, number in customers))
    insert("item", ((at, f"item {at}", at % 100 + 0.5, "ORIGINAL" if at % 10 == 0 else "data") for at in range(1, ITEMS + 1)))
    insert("stock", ((warehouse, at, 50, 0, 0, 0, "data") for warehouse in range(1, WAREHOUSES + 1) for at in range(1, ITEMS + 1)))
    connection.commit()
    yield from ((table, ask(f"SELECT COUNT(*) FROM {table}")) for table in ("warehouse", "district", "customer", "history", "item", "stock"))


def new_order(warehouse, district, customer):
    lines = [
        (dice.randint(1, ITEMS), dice.randint(1, 10), dice.randint(1, WAREHOUSES) if dice.random() < REMOTE_LINES else warehouse)
        for _ in range(dice.randint(5, 15))
    ]
    # One in a hundred ends with an item that is not there.
    if dice.random() < 0.03:
        lines[-1] = (ITEMS + 1, 1, warehouse)
    ((discount, _, tax),) = ask(
        "SELECT c_discount, c_last, w_tax FROM customer, warehouse WHERE w_id = %s AND c_w_id = w_id AND c_d_id = %s AND c_id = %s",
        warehouse,
        district,
        customer,
    )
    ((number, more_tax),) = ask("SELECT d_next_o_id, d_tax FROM district WHERE d_w_id = %s AND d_id = %s FOR UPDATE", warehouse, district)
    ask("UPDATE district SET d_next_o_id = d_next_o_id + 1 WHERE d_w_id = %s AND d_id = %s", warehouse, district)
    is_local = all(supplier == warehouse for _, _, supplier in lines)
    ask(
        "INSERT INTO orders (o_id, o_d_id, o_w_id, o_c_id, o_entry_d, o_ol_cnt, o_all_local) VALUES (%s, %s, %s, %s, %s, %s, %s)",
        number,
        district,
        warehouse,
        customer,
        DAY,
        len(lines),
        int(is_local),
    )
    ask("INSERT INTO new_order (no_o_id, no_d_id, no_w_id) VALUES (%s, %s, %s)", number, district, warehouse)
    total = decimal.Decimal(0)
    for at, (item, amount, supplier) in enumerate(lines, 1):
        found = ask("SELECT i_price, i_name, i_data FROM item WHERE i_id = %s", item)
        if not found:
            connection.rollback()
            return "no such item"
        ((left, _),) = ask("SELECT s_quantity, s_data FROM stock WHERE s_i_id = %s AND s_w_id = %s FOR UPDATE", item, supplier)
        left = left - amount if left >= amount + 10 else left - amount + 91
        ask(
            "UPDATE stock SET s_quantity = %s, s_ytd = s_ytd + %s, s_order_cnt = s_order_cnt + 1, s_remote_cnt = s_remote_cnt + %s WHERE s_i_id = %s AND s_w_id = %s",
            left,
            amount,
            int(supplier != warehouse),
            item,
            supplier,
        )
        price = amount * found[0][0]
        total += price
        ask(
            "INSERT INTO order_line (ol_o_id, ol_d_id, ol_w_id, ol_number, ol_i_id, ol_supply_w_id, ol_quantity, ol_amount, ol_dist_info) VALUES (%s, %s, %s, %s, %s, %s, %s, %s, %s)",
            number,
            district,
            warehouse,
            at,
            item,
            supplier,
            amount,
            price,
            "x" * 24,
        )
    connection.commit()
    return number, total * (1 - discount) * (1 + tax + more_tax)


def by_name(warehouse, district, name):
    rows = ask("SELECT c_id FROM customer WHERE c_w_id = %s AND c_d_id = %s AND c_last = %s ORDER BY c_first", warehouse, district, name)
    return rows[len(rows) // 2][0]


def payment(warehouse, district, customer):
    # The customer of another warehouse, now and then.
    home = (dice.randint(1, WAREHOUSES), dice.randint(1, DISTRICTS)) if dice.random() < 0.15 else (warehouse, district)
    amount = decimal.Decimal(dice.randint(100, 500000)) / 100
    ask("UPDATE warehouse SET w_ytd = w_ytd + %s WHERE w_id = %s", amount, warehouse)
    ask("UPDATE district SET d_ytd = d_ytd + %s WHERE d_w_id = %s AND d_id = %s", amount, warehouse, district)
    if dice.random() < 0.6:
        customer = by_name(*home, last_name(customer))
    ((balance, credit),) = ask(
        "SELECT c_balance, c_credit FROM customer WHERE c_w_id = %s AND c_d_id = %s AND c_id = %s FOR UPDATE", *home, customer
    )
    ask(
        "UPDATE customer SET c_balance = c_balance - %s, c_ytd_payment = c_ytd_payment + %s, c_payment_cnt = c_payment_cnt + 1 WHERE c_w_id = %s AND c_d_id = %s AND c_id = %s",
        amount,
        amount,
        *home,
        customer,
    )
    if credit == "BC":
        ask(
            "UPDATE customer SET c_data = LEFT(CONCAT(%s, c_data), 500) WHERE c_w_id = %s AND c_d_id = %s AND c_id = %s",
            f"{customer} {amount}|",
            *home,
            customer,
        )
    ask(
        "INSERT INTO history (h_c_d_id, h_c_w_id, h_c_id, h_d_id, h_w_id, h_date, h_amount, h_data) VALUES (%s, %s, %s, %s, %s, %s, %s, %s)",
        home[1],
        home[0],
        customer,
        district,
        warehouse,
        DAY,
        amount,
        "payment",
    )
    connection.commit()
    return customer, balance - amount


def order_status(warehouse, district, customer):
    customer = by_name(warehouse, district, last_name(customer))
    order = ask(
        "SELECT o_id, o_carrier_id, o_entry_d FROM orders WHERE o_w_id = %s AND o_d_id = %s AND o_c_id = %s ORDER BY o_id DESC LIMIT 1",
        warehouse,
        district,
        customer,
    )
    lines = order and ask(
        "SELECT ol_i_id, ol_quantity, ol_amount, ol_delivery_d FROM order_line WHERE ol_w_id = %s AND ol_d_id = %s AND ol_o_id = %s ORDER BY ol_number",
        warehouse,
        district,
        order[0][0],
    )
    connection.commit()
    return order, lines


def delivery(warehouse, *_):
    done = []
    for district in range(1, DISTRICTS + 1):
        ((number,),) = ask("SELECT MIN(no_o_id) FROM new_order WHERE no_w_id = %s AND no_d_id = %s", warehouse, district)
        if number is None:
            continue
        place = warehouse, district, number
        # Another terminal may have delivered it since this one's snapshot.
        if not ask("DELETE FROM new_order WHERE no_w_id = %s AND no_d_id = %s AND no_o_id = %s", *place):
            continue
        ((customer,),) = ask("SELECT o_c_id FROM orders WHERE o_w_id = %s AND o_d_id = %s AND o_id = %s", *place)
        ask("UPDATE orders SET o_carrier_id = %s WHERE o_w_id = %s AND o_d_id = %s AND o_id = %s", dice.randint(1, 10), *place)
        ask("UPDATE order_line SET ol_delivery_d = %s WHERE ol_w_id = %s AND ol_d_id = %s AND ol_o_id = %s", DAY, *place)
        ((total,),) = ask("SELECT SUM(ol_amount) FROM order_line WHERE ol_w_id = %s AND ol_d_id = %s AND ol_o_id = %s", *place)
        ask(
            "UPDATE customer SET c_balance = c_balance + %s, c_delivery_cnt = c_delivery_cnt + 1 WHERE c_w_id = %s AND c_d_id = %s AND c_id = %s",
            total,
            warehouse,
            district,
            customer,
        )
        done.append((district, number, total))
    connection.commit()
    return done


def stock_level(warehouse, district, _):
    ((number,),) = ask("SELECT d_next_o_id FROM district WHERE d_w_id = %s AND d_id = %s", warehouse, district)
    ((low,),) = ask(
        "SELECT COUNT(DISTINCT s_i_id) FROM order_line, stock WHERE ol_w_id = %s AND ol_d_id = %s AND ol_o_id < %s AND ol_o_id >= %s AND s_w_id = %s AND s_i_id = ol_i_id AND s_quantity < %s",
        warehouse,
        district,
        number,
        number - 20,
        warehouse,
        40,
    )
    connection.commit()
    return low


KINDS = [new_order] * 45 + [payment] * 43 + [order_status] * 4 + [delivery] * 4 + [stock_level] * 4


def transactions():
    for _ in range(TRANSACTIONS):
        kind = dice.choice(KINDS)
        yield kind.__name__, kind(dice.randint(1, WAREHOUSES), dice.randint(1, DISTRICTS), dice.randint(1, CUSTOMERS))


def rows():
    for table, order in (
        ("warehouse", "w_id"),
        ("district", "d_w_id, d_id"),
        ("customer", "c_w_id, c_d_id, c_id"),
        ("stock", "s_w_id, s_i_id"),
        ("new_order", "no_w_id, no_d_id, no_o_id"),
    ):
        yield from ask(f"SELECT * FROM {table} ORDER BY {order}")


def reports():
    yield ask(
        "SELECT i_name, SUM(ol_quantity) AS n FROM order_line JOIN item ON i_id = ol_i_id GROUP BY i_id, i_name ORDER BY n DESC, i_name LIMIT 5"
    )
    yield ask("SELECT w_name, COUNT(DISTINCT o_c_id), COUNT(*) FROM warehouse JOIN orders ON o_w_id = w_id GROUP BY w_name ORDER BY w_name")
    yield ask("SELECT h_w_id, AVG(h_amount), STDDEV(h_amount) > 0 FROM history WHERE h_data = %s GROUP BY h_w_id ORDER BY h_w_id", "payment")


def condition(number, sql):
    def check():
        yield ask(sql)

    check.__name__ = f"condition {number}"
    return check


if __name__ == "__main__":
    connect()
    for work in (schema, load, transactions, rows, reports, *(condition(*it) for it in CONDITIONS.items())):
        step(work)
