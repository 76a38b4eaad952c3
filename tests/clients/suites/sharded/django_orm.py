"""Django's ORM: migrations, and what the views of a shop ask."""

import datetime
import os

import django
from django.conf import settings

from steps import step

settings.configure(
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.mysql",
            "NAME": os.environ["VT_DATABASE"],
            "HOST": os.environ["VT_HOST"],
            "PORT": os.environ["VT_PORT"],
            "USER": os.environ["VT_USER"],
            "PASSWORD": os.environ["VT_PASSWORD"],
        }
    },
    DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions", "shop"],
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    USE_TZ=False,
    SECRET_KEY="for tests",
)
django.setup()

from django.contrib.auth.models import Group, Permission, User  # noqa: E402
from django.contrib.sessions.backends.db import SessionStore  # noqa: E402
from django.core.management import call_command  # noqa: E402
from django.core.paginator import Paginator  # noqa: E402
from django.db import IntegrityError, connection, models, transaction  # noqa: E402
from django.db.models import Avg, Count, Exists, F, Max, OuterRef, Prefetch, Q, Subquery, Sum, Value, Window  # noqa: E402
from django.db.models.functions import Coalesce, Lower, RowNumber, TruncMonth  # noqa: E402
from shop.models import Country, Customer, Line, Order, Product  # noqa: E402

DAY = datetime.datetime(2026, 1, 31, 12)


@step
def migrate():
    call_command("makemigrations", "shop", verbosity=0)
    call_command("migrate", verbosity=0)
    yield from sorted(connection.introspection.table_names())


@step
def migrate_again():
    call_command("migrate", verbosity=1, no_color=True)


@step
def content_types_and_permissions():
    yield Permission.objects.count()
    yield from Permission.objects.filter(content_type__app_label="shop").values_list("codename", "content_type__model").order_by("codename")


@step
def bulk_create():
    Country.objects.bulk_create([Country(code="DE", name="Germany"), Country(code="FR", name="France"), Country(code="IT", name="Italy")])
    names = ["Ann", "bob", "Cleo", "Dan", "Ève", "eva", "Finn", "Gus", "Hal", "Ida", "Jo", "Kim"]
    codes = ["DE", "FR", "IT"]
    Customer.objects.bulk_create(
        Customer(
            name=name,
            email=f"{name}@example.org".lower(),
            country_id=codes[at % 3],
            credit=at * 10,
            since=DAY + datetime.timedelta(days=20 * at),
        )
        for at, name in enumerate(names)
    )
    Product.objects.bulk_create(
        Product(name=f"thing {at}", price=at + 1, stock=10 * at, details={"size": at, "tags": ["a", "b"][: at % 3]}) for at in range(8)
    )
    yield Country.objects.count(), Customer.objects.count(), Product.objects.count()
    yield from Customer.objects.values_list("name", "email", "credit", "since")


@step
def create_with_relations():
    products = list(Product.objects.order_by("name"))
    for at, customer in enumerate(Customer.objects.order_by("email")):
        for number in range(at % 4):
            order = Order.objects.create(customer=customer, placed=DAY + datetime.timedelta(days=at + number), state=number % 3 + 1)
            order.lines.create(product=products[(at + number) % 8], amount=number + 1)
            order.products.add(products[(at + number + 3) % 8], through_defaults={"amount": at + 1})
    yield Order.objects.count(), Line.objects.count()


@step
def get():
    ann = Customer.objects.get(name="Ann")
    yield Customer.objects.get(pk=ann.pk).email, Customer.objects.filter(pk=ann.pk).exists(), ann.orders.count()
    yield Customer.objects.first().name, Customer.objects.last().name, Customer.objects.latest("since").name, Customer.objects.earliest(
        "since"
    ).name
    yield [customer.name for customer in Customer.objects.in_bulk([ann.pk, ann.pk + 1, ann.pk + 2]).values()]
    yield Customer.objects.get(name="nobody")


@step
def get_one_of_many():
    yield Customer.objects.get(country="DE")


@step
def filters():
    yield Customer.objects.filter(name__icontains="A").values_list("name", flat=True)
    yield Customer.objects.filter(name__startswith="e").values_list("name", flat=True)
    yield Customer.objects.exclude(country__name="France").filter(Q(credit__gt=50) | Q(name="Ann")).values_list("name", flat=True)
    yield Customer.objects.filter(since__year=2026, since__month=3).values_list("name", flat=True)
    yield Customer.objects.filter(orders__lines__product__name="thing 3").distinct().values_list("name", flat=True)
    yield Customer.objects.filter(orders__isnull=True).values_list("name", flat=True)
    yield Product.objects.filter(details__size=3).values_list("name", flat=True)
    yield Product.objects.filter(details__tags__contains="a").order_by("name").values_list("name", flat=True)


@step
def joins():
    lines = Line.objects.select_related("order__customer__country", "product").order_by(
        "order__customer__name", "order__placed", "product__name"
    )
    for line in lines[:12]:
        yield line.order.customer.name, line.order.customer.country.name, line.order.placed, line.product.name, line.amount


@step
def prefetches():
    orders = Prefetch("orders", Order.objects.order_by("placed").prefetch_related("lines__product"))
    for customer in Customer.objects.prefetch_related(orders):
        yield customer.name, [
            [(line.product.name, line.amount) for line in sorted(order.lines.all(), key=lambda it: it.amount)] for order in customer.orders.all()
        ]


@step
def aggregates():
    yield Customer.objects.aggregate(Count("id"), Sum("credit"), Avg("credit"), Max("since"), countries=Count("country", distinct=True))
    yield Order.objects.aggregate(total=Sum(F("lines__amount") * F("lines__product__price")))
    yield Customer.objects.filter(name="nobody").aggregate(Sum("credit"), Count("id"))


@step
def annotations():
    total = Coalesce(Sum(F("orders__lines__amount") * F("orders__lines__product__price")), Value(0), output_field=models.DecimalField())
    yield from Customer.objects.annotate(number=Count("orders", distinct=True), total=total).values_list("name", "number", "total")
    yield from Country.objects.annotate(number=Count("customer")).filter(number__gt=1).order_by("-number", "code").values_list("name", "number")
    yield from Order.objects.values("state").annotate(number=Count("id")).order_by("state").values_list("state", "number")
    yield from Order.objects.annotate(month=TruncMonth("placed")).values("month").annotate(number=Count("id")).order_by("month").values_list(
        "month", "number"
    )


@step
def subqueries():
    newest = Order.objects.filter(customer=OuterRef("pk")).order_by("-placed", "-pk").values("placed")[:1]
    yield from Customer.objects.annotate(newest=Subquery(newest)).values_list("name", "newest")
    sent = Order.objects.filter(customer=OuterRef("pk"), state=Order.State.SENT)
    yield Customer.objects.filter(Exists(sent)).values_list("name", flat=True)
    yield Customer.objects.filter(pk__in=Order.objects.filter(state=Order.State.PAID).values("customer")).values_list("name", flat=True)


@step
def windows():
    place = Window(RowNumber(), partition_by="country", order_by=F("credit").desc())
    yield from Customer.objects.annotate(place=place).order_by("country", "place").values_list("country", "place", "name")
    yield from Customer.objects.annotate(place=place).filter(place=1).order_by("country").values_list("country", "name")


@step
def unions():
    few, many = Customer.objects.filter(credit__lt=20), Customer.objects.filter(credit__gt=90)
    yield few.union(many).order_by("name").values_list("name", flat=True)
    yield Customer.objects.filter(country="DE").values_list("name").union(Country.objects.values_list("name")).order_by("name")


@step
def pages():
    customers = Customer.objects.select_related("country").filter(Q(name__icontains="a") | Q(email__icontains="a")).order_by("-since", "-pk")
    paginator = Paginator(customers, 3)
    yield paginator.count, paginator.num_pages
    for page in paginator:
        yield [(customer.name, customer.country.name) for customer in page]
    yield Order.objects.dates("placed", "month"), Order.objects.datetimes("placed", "day", order="DESC")[:3]


@step
def updates():
    yield Customer.objects.filter(country="DE").update(credit=F("credit") + 1)
    yield Customer.objects.filter(name="Ann").update(name=Lower("name")), Customer.objects.get(name="ann").name
    yield Customer.objects.filter(orders__state=Order.State.SENT).update(credit=5)
    customers = list(Customer.objects.order_by("email")[:5])
    for customer in customers:
        customer.credit += 100
    yield Customer.objects.bulk_update(customers, ["credit"])
    customers[0].email = "new@example.org"
    customers[0].save(update_fields=["email"])
    yield from Customer.objects.values_list("name", "email", "credit")


@step
def get_or_create():
    for _ in range(2):
        customer, made = Customer.objects.get_or_create(email="lea@example.org", defaults={"name": "Lea", "country_id": "IT", "since": DAY})
        yield customer.name, made
    for credit in (7, 8):
        customer, made = Customer.objects.update_or_create(
            email="max@example.org",
            defaults={"credit": credit},
            create_defaults={"name": "Max", "country_id": "FR", "since": DAY, "credit": credit},
        )
        yield customer.name, customer.credit, made
    yield Customer.objects.filter(since=DAY).values_list("name", "credit")


@step
def upserts():
    Country.objects.bulk_create(
        [Country(code="DE", name="Deutschland"), Country(code="ES", name="Spain")], update_conflicts=True, update_fields=["name"]
    )
    Country.objects.bulk_create([Country(code="DE", name="?"), Country(code="PT", name="Portugal")], ignore_conflicts=True)
    yield from Country.objects.order_by("code").values_list("code", "name")


@step
def transactions():
    with transaction.atomic():
        ann = Customer.objects.select_for_update().get(name="ann")
        ann.credit = 1000
        ann.save()
        try:
            with transaction.atomic():
                Customer.objects.filter(name="bob").update(credit=0)
                raise ValueError
        except ValueError:
            yield "the inner one is undone"
        yield Customer.objects.select_for_update(skip_locked=True).filter(country="DE").values_list("name", flat=True)
        yield Customer.objects.select_for_update(of=("self",)).select_related("country").filter(name="Cleo").values_list("name", "country__name")
    yield Customer.objects.filter(name__in=["ann", "bob"]).values_list("name", "credit")
    try:
        with transaction.atomic():
            Customer.objects.update(credit=0)
            Order.objects.all().delete()
            raise ValueError
    except ValueError:
        yield Customer.objects.filter(credit=0).count(), Order.objects.count()


@step
def integrity():
    line = Line.objects.order_by("order__customer__name", "order__placed", "amount").first()
    try:
        with transaction.atomic():
            Line.objects.create(order=line.order, product=line.product, amount=1)
    except IntegrityError as error:
        yield error.args[0]
    try:
        Customer.objects.create(name="Zoe", email="", country_id="XX", since=DAY)
    except IntegrityError as error:
        yield error.args[0]
    try:
        Country.objects.get(code="DE").delete()
    except models.ProtectedError as error:
        yield len(error.protected_objects)


@step
def deletes():
    yield Customer.objects.get(name="Dan").delete()
    yield Order.objects.filter(state=Order.State.OPEN).delete()
    yield Line.objects.filter(amount__gt=5).delete()
    yield Customer.objects.count(), Order.objects.count(), Line.objects.count()


@step
def accounts():
    ann = User.objects.create_user("ann", "ann@example.org", "secret")
    User.objects.create_superuser("root", "root@example.org", "secret")
    editors = Group.objects.create(name="editors")
    editors.permissions.set(Permission.objects.filter(codename__startswith="change"))
    ann.groups.add(editors)
    ann = User.objects.get(username="ann")
    yield ann.has_perm("shop.change_order"), ann.has_perm("shop.delete_order"), ann.check_password("secret"), sorted(ann.get_all_permissions())
    customer = Customer.objects.get(name="ann")
    customer.account = ann
    customer.save()
    yield User.objects.filter(customer__country="DE").values_list("username", flat=True)
    yield User.objects.create_user("ann")


@step
def sessions():
    session = SessionStore()
    session["cart"] = [1, 2]
    session.save()
    again = SessionStore(session.session_key)
    yield again["cart"], again.exists(session.session_key)
    again["cart"] = []
    again.save()
    yield SessionStore(session.session_key)["cart"]
    again.flush()
    yield again.exists(session.session_key)


@step
def later_migrations():
    note = models.CharField(max_length=20, default="-", null=False)
    note.set_attributes_from_name("note")
    with connection.schema_editor() as editor:
        editor.add_field(Customer, note)
        editor.add_index(Customer, models.Index(fields=["country", "name"], name="by_country"))
    with connection.cursor() as cursor:
        cursor.execute("SELECT name, note FROM shop_customer ORDER BY name LIMIT 2")
        yield cursor.fetchall()
        for column in connection.introspection.get_table_description(cursor, "shop_customer"):
            yield column.name, column.type_code, column.null_ok, column.default, column.collation
        yield connection.introspection.get_relations(cursor, "shop_customer")
        yield connection.introspection.get_primary_key_columns(cursor, "shop_customer")
        for name, constraint in sorted(connection.introspection.get_constraints(cursor, "shop_customer").items()):
            yield name, constraint
    longer = models.CharField(max_length=200, default="", null=True)
    longer.set_attributes_from_name("note")
    with connection.schema_editor() as editor:
        editor.alter_field(Customer, note, longer)
        editor.remove_field(Customer, longer)
    yield Customer.objects.count()


@step
def inspectdb():
    call_command("inspectdb", "shop_order", "shop_line", no_color=True)


@step
def flush():
    call_command("flush", interactive=False, verbosity=0)
    yield Customer.objects.count(), Permission.objects.count() > 0
