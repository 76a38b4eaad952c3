"""Sends requests to Wagtail, and prints a line for each step. Turn 3 follows the upgrade."""

import itertools
import json
from collections.abc import Callable
from typing import Any

from bs4 import BeautifulSoup
from django.contrib.auth.models import Group, User
from django.contrib.contenttypes.models import ContentType
from django.db import IntegrityError, transaction
from django.db.models import Avg, Count
from django.test import Client
from taggit.models import Tag
from wagtail.contrib.redirects.models import Redirect
from wagtail.models import (
    Comment,
    CommentReply,
    Page,
    PageLogEntry,
    PageSubscription,
    Site,
)
from wagtail.users.models import UserProfile

from . import models
from .models import IS_UPGRADED, Article
from .steady import STEADY

WORDS = ("kettle", "ladder", "window", "bicycle", "lantern")
EDITORS = 4
NO_COMMENTS = {"comments-TOTAL_FORMS": 0, "comments-INITIAL_FORMS": 0}


def post(client: Client, path: str, **fields: object) -> str:
    answer = client.post(f"/admin/{path}", fields)
    if answer.status_code != 302:
        raise RuntimeError(f"{path}: status {answer.status_code}, {answer.content[:200]!r}")
    return answer.url


def text(client: Client, path: str) -> str:
    answer = client.get(f"/admin/{path}")
    if answer.status_code != 200:
        raise RuntimeError(f"{path}: status {answer.status_code}")
    main = BeautifulSoup(answer.content, "html.parser").find("main")
    # The choices of these filters come from queries without ORDER BY.
    for choices in main.select("div#id_owner, div#id_edited_by"):
        choices.string = " ".join(sorted(choices.stripped_strings))
    return " ".join(main.get_text(" ").split())


def refused(write: Callable[[], object]) -> int:
    try:
        with transaction.atomic():
            write()
    except IntegrityError as error:
        return error.args[0]
    raise RuntimeError("the write was accepted")


def article(slug: str) -> Article:
    return Article.objects.get(slug=slug)


class Turn:
    def __init__(self, number: int) -> None:
        self.number = number
        self.steps = itertools.count()
        self.clients: dict[str, Client] = {}

    def step(self, title: str, action: Callable[..., object], /, *arguments: Any, **fields: Any) -> None:
        STEADY.begin(self.number, next(self.steps))
        try:
            print(f"{title}: {json.dumps(action(*arguments, **fields), default=str)}")
        except Exception as error:  # noqa: BLE001 - the later steps may show other faults
            print(f"FAILED {title}: {error!r:.700}")

    def log_in(self, name: str, *groups: str) -> int:
        # The list of users is sorted by last name.
        user = User.objects.create_user(name, f"{name}@example.org", "oak-and-ash", last_name=name, is_superuser=not groups)
        # Wagtail would create profiles in the order of a query without ORDER BY.
        UserProfile.get_for_user(user)
        user.groups.set(Group.objects.filter(name__in=groups).order_by("id"))
        self.clients[name] = Client()
        post(self.clients[name], "login/", username=name, password="oak-and-ash")
        return user.pk

    def write(self, user: str, slug: str, parent: str = "home", /, action: str = "publish", **more: object) -> str:
        """Creates the article, or edits it."""
        known = Page.objects.filter(slug=slug).first()
        path = f"pages/{known.pk}/edit/" if known else f"pages/add/journal/article/{Page.objects.get(slug=parent).pk}/"
        word = slug.split("-")[0]
        fields = {"title": slug.replace("-", " "), "slug": slug, "body": f"{user} has mended the {word} in turn {self.number}. " * 80, "tags": word}
        return post(self.clients[user], path, **{**fields, **NO_COMMENTS, f"action-{action}": "1", **more})

    def act(self, user: str, slug: str, action: str, **fields: object) -> str:
        return post(self.clients[user], f"pages/{article(slug).pk}/{action}/", **fields)

    def fill_section(self, editor: str) -> None:
        self.step(f"{editor} logs in", self.log_in, editor, "Moderators")
        self.step(f"{editor} opens a section", self.write, editor, section := f"section-{editor}")
        for word in WORDS:
            slug = f"{word}-{editor}"
            self.step(f"{slug} is drafted", self.write, editor, slug, section, action="save")
            self.step(f"{slug} is published", self.write, editor, slug, tags=f"{word}, turn{self.number}", see_also=Page.objects.get(slug=section).pk)
            self.step(f"{slug} is read", lambda slug=slug: Client().get(f"/{section}/{slug}/").json())
        self.step(f"{editor} comments", self.comment, editor, f"kettle-{editor}")

    def comment(self, name: str, slug: str) -> list[int]:
        user, page = User.objects.get(username=name), article(slug)
        comment = Comment.objects.create(page=page, user=user, text="Is it mended?", contentpath="body", revision_created=page.get_latest_revision())
        return [comment.pk, CommentReply.objects.create(comment=comment, user=user, text="It is.").pk]

    def moderate(self, chief: str, slug: str) -> None:
        author = f"author{self.number}"
        self.step(f"{author} logs in", self.log_in, author, "Editors")
        self.step(f"{slug} is submitted", self.write, author, slug, action="submit")
        self.step("the dashboard shows it", text, self.clients[chief], "")

        def approve() -> list[object]:
            state = article(slug).current_workflow_task_state
            post(self.clients[chief], f"pages/workflow/action/{article(slug).pk}/approve/{state.pk}/")
            return [article(slug).live, article(slug).current_workflow_state]

        self.step(f"{slug} is approved", approve)

    def rearrange(self, chief: str, editors: list[str]) -> None:
        first, second, third, last = editors
        self.step("a page is unpublished", self.act, chief, f"window-{first}", "unpublish")
        self.step("a page moves", lambda: self.act(chief, f"ladder-{first}", f"move/{article(f'section-{second}').pk}/confirm"))
        self.step("a section is renamed", self.write, chief, f"section-{third}", slug=f"renamed-{third}")
        copy = {"new_title": "Copy", "new_slug": f"copy-{first}", "publish_copies": "on"}
        # It has one revision. Wagtail reads several without ORDER BY, so their copies would get ids in any order.
        self.step("a page is copied", lambda: self.act(chief, f"section-{first}", "copy", new_parent_page=article(f"section-{second}").pk, **copy))
        self.step("a section is deleted", self.act, chief, f"section-{last}", "delete")
        path = "users/delete/{}/" if IS_UPGRADED else "users/{}/delete/"
        self.step("an editor is deleted", lambda: post(self.clients[chief], path.format(User.objects.get(username=second).pk)))

    def break_keys(self, editor: str) -> None:
        user, page = User.objects.get(username=editor), article(f"kettle-{editor}")
        writes = {
            "a user's name is taken": lambda: User.objects.create(username=editor.upper()),
            "a tag is taken": lambda: Tag.objects.create(name="kettle", slug="other"),
            "a place in the tree is taken": lambda: Page.objects.filter(pk=page.pk).update(path=page.get_parent().path),
            "a page is subscribed to twice": lambda: PageSubscription.objects.create(user=user, page=page, comment_notifications=True),
            "a missing page is subscribed to": lambda: PageSubscription.objects.create(user=user, page_id=10**6, comment_notifications=True),
            "a content type in use is deleted": lambda: ContentType.objects.filter(pk=page.content_type_id)._raw_delete("default"),
        }
        for title, write in writes.items():
            self.step(title, refused, write)

    def rate(self) -> None:
        users, pages = User.objects.order_by("id")[:3], Article.objects.filter(slug__startswith="kettle").order_by("id")
        for user, page in itertools.product(users, pages):
            self.step(f"{user} rates {page.slug}", lambda user=user, page=page: page.ratings.create(user=user, stars=(user.pk + page.pk) % 5).pk)
        self.step("a page is rated twice", refused, lambda: pages[0].ratings.create(user=users[0], stars=1))
        self.step("a missing user rates", refused, lambda: pages[0].ratings.create(user_id=10**6, stars=1))
        means = models.Rating.objects.values_list("article__slug").annotate(mean=Avg("stars"))
        self.step("the best pages", list, means.order_by("-mean", "article__slug"))

    def look_around(self, chief: str, editor: str) -> None:
        section, page = article(f"section-{editor}").pk, article(f"kettle-{editor}").pk
        paths = ["", f"pages/{section}/", f"pages/{section}/?ordering=title", f"pages/{page}/history/", "reports/site-history/", "reports/workflow/"]
        for path in (*paths, "users/", "redirects/"):
            self.step(f"/admin/{path} is opened", text, self.clients[chief], path)
        queries = {
            "a search": lambda: sorted(it.slug for it in Article.objects.live().search("kettle")),
            "the tags": lambda: list(Tag.objects.annotate(uses=Count("journal_articletag_items")).order_by("-uses", "name").values_list("name", "uses")),
            "a tag's pages": lambda: list(Article.objects.filter(tags__name="ladder").order_by("-last_published_at").values_list("slug")[:6]),
            "the actions": lambda: list(PageLogEntry.objects.values_list("action").annotate(count=Count("id")).order_by("action")),
            "the redirects": lambda: [(it.old_path, it.link) for it in Redirect.objects.order_by("old_path")],
            "the tree's problems": Page.find_problems,
        }
        for title, query in queries.items():
            self.step(title, query)


def main(number: int) -> None:
    turn, chief = Turn(number), f"chief{number}"
    editors = [f"editor{number}{it}" for it in range(EDITORS)]
    turn.step("the site gets its name", Site.objects.update, hostname="testserver")
    turn.step(f"{chief} logs in", turn.log_in, chief)
    for editor in editors:
        turn.fill_section(editor)
    if number > 1:
        turn.step("an old page is edited", turn.write, chief, "bicycle-editor10")
    turn.moderate(chief, f"letter-{number}")
    turn.break_keys(editors[0])
    if IS_UPGRADED:
        turn.rate()
        turn.step("an old section is deleted", turn.act, chief, "section-editor20", "delete")
    turn.rearrange(chief, editors)
    turn.look_around(chief, editors[0])
