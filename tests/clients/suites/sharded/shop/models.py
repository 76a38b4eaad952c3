"""A small shop, written as for a database on one server."""

from django.contrib.auth.models import User
from django.db import models


class Country(models.Model):
    code = models.CharField(max_length=2, primary_key=True)
    name = models.CharField(max_length=50)


class Customer(models.Model):
    name = models.CharField(max_length=100)
    email = models.EmailField(max_length=100)
    country = models.ForeignKey(Country, models.PROTECT)
    account = models.OneToOneField(User, models.SET_NULL, null=True, db_constraint=False)
    credit = models.DecimalField(max_digits=10, decimal_places=2, default=0)
    since = models.DateTimeField()

    class Meta:
        ordering = ["name", "pk"]


class Product(models.Model):
    name = models.CharField(max_length=100, db_index=True)
    price = models.DecimalField(max_digits=10, decimal_places=2)
    stock = models.PositiveIntegerField(default=0)
    details = models.JSONField(default=dict)


class Order(models.Model):
    class State(models.IntegerChoices):
        OPEN = 1
        PAID = 2
        SENT = 3

    customer = models.ForeignKey(Customer, models.CASCADE, related_name="orders")
    state = models.SmallIntegerField(choices=State, default=State.OPEN)
    placed = models.DateTimeField()
    # Products lie in shards of their own: no server could check the key.
    products = models.ManyToManyField(Product, through="Line")


class Line(models.Model):
    order = models.ForeignKey(Order, models.CASCADE, related_name="lines", db_constraint=False)
    product = models.ForeignKey(Product, models.PROTECT, db_constraint=False)
    amount = models.PositiveIntegerField()

    class Meta:
        constraints = [models.UniqueConstraint(fields=["order", "product"], name="one_line_each")]
