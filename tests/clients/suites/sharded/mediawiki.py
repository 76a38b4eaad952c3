"""MediaWiki: its own installer, 25,000 pages, its views, and edits, moves and deletions through its own scripts."""

import datetime
import os
import pathlib
import re
import secrets
from collections.abc import Iterator

from php_site import SHARE, insert, php, run, serve
from steps import step

WIKI = SHARE / "mediawiki"
FOLDER = pathlib.Path.cwd()
PAGES = range(101, 25101)
VIEWS = (
    "index.php?title=Page_12340", "index.php?title=Page_777&action=history", "index.php?title=Page_777&action=raw", "index.php?title=No_such_page",
    "index.php?title=Category:Group_7", "index.php?title=Special:AllPages&from=Page_2", "index.php?title=Special:WhatLinksHere/Page_500",
    "index.php?title=Special:Contributions/Editor&end=2022-01-01", "index.php?title=Special:PrefixIndex&prefix=Page_123",
    "api.php?format=json&action=query&list=allpages&apfrom=Page_9&aplimit=50",
    "api.php?format=json&action=query&titles=Page_200|Page_300&prop=revisions|categories|links&rvprop=content|comment|user&rvslots=main",
)
AFTER_WRITES = (
    "index.php?title=New_page&action=raw", "index.php?title=Page_300&action=raw", "index.php?title=Page_400&action=raw",
    "api.php?format=json&action=query&titles=Page_200|Moved_page&prop=revisions|categories|links&rvprop=content|comment&rvslots=main&formatversion=2",
    "api.php?format=json&action=query&list=recentchanges|logevents&rcprop=title|comment|sizes&leprop=title|type",
    "api.php?format=json&action=query&list=categorymembers&cmtitle=Category:Fresh&cmprop=title",
)
SETTINGS = f"""
$wgServer = 'http://wiki.test';
$wgEnableEmail = $wgPingback = $wgUseInstantCommons = false;
$wgJobRunRate = 0;
$wgCacheDirectory = '{FOLDER}/cache';
$wgDBerrorLog = '{FOLDER}/errors';
$wgEnableParserLimitReporting = false;
"""


def script(name: str, *arguments: object, stdin: str = "") -> str:
    return php(WIKI / "maintenance" / f"{name}.php", *arguments, stdin=stdin)


def timeless(page: str) -> str:
    """Without the ids of requests and new pages, which may have gaps, and without times."""
    page = re.sub(r'<!--.*?-->|"wgRequestId":\s*"[^"]*"|"wgBackendResponseTime":\s*\d+|"pageid":\d+', "", page, flags=re.DOTALL)
    return re.sub(r"\b20(2[6-9]|[3-9]\d)[\d-]+", "TODAY", page)


@step
def install() -> Iterator[object]:
    env = os.environ
    for name, password in (("database", env["VT_PASSWORD"]), ("editor", secrets.token_hex())):
        (FOLDER / name).touch(mode=0o600)
        (FOLDER / name).write_text(password)
    script(
        "install", f"--dbserver={env['VT_HOST']}:{env['VT_PORT']}", f"--dbname={env['VT_DATABASE']}", f"--dbuser={env['VT_USER']}",
        f"--dbpassfile={FOLDER}/database", f"--passfile={FOLDER}/editor", f"--confpath={FOLDER}", "--scriptpath=", "--skins=Vector", "Glass", "Editor",
    )
    with (FOLDER / "LocalSettings.php").open("a") as settings:
        settings.write(SETTINGS)
    os.environ["MW_CONFIG_FILE"] = str(FOLDER / "LocalSettings.php")
    yield run("SHOW TABLES")


@step
def fill() -> Iterator[object]:
    def time(id: int) -> str:
        return (datetime.datetime.fromisoformat("2020-01-01") + datetime.timedelta(hours=id)).strftime("%Y%m%d%H%M%S")

    texts = {id: f"Text {id}: é. See [[Page {id + 1}]]. [[Category:Group {id % 50}]]".encode() for id in PAGES}
    [(actor,)] = run("SELECT actor_id FROM actor WHERE actor_name = 'Editor'")
    insert("text", "old_id, old_text, old_flags", [(id, texts[id], "utf-8") for id in PAGES])
    insert("content", "content_id, content_size, content_sha1, content_model, content_address", [(id, len(texts[id]), id, 1, f"tt:{id}") for id in PAGES])
    insert("slots", "slot_revision_id, slot_role_id, slot_content_id, slot_origin", [(id, 1, id, id) for id in PAGES])
    insert("comment", "comment_id, comment_hash, comment_text", [(id, id, f"Wrote {id}") for id in PAGES])
    insert("revision_comment_temp", "revcomment_rev, revcomment_comment_id", [(id, id) for id in PAGES])
    insert("revision", "rev_id, rev_page, rev_actor, rev_timestamp, rev_len, rev_parent_id, rev_sha1", [(id, id, actor, time(id), len(texts[id]), 0, id) for id in PAGES])
    insert(
        "page",
        "page_id, page_namespace, page_title, page_random, page_touched, page_latest, page_len, page_content_model",
        [(id, 0, f"Page_{id}", id / 30000, time(id), id, len(texts[id]), "wikitext") for id in PAGES],
    )
    insert("pagelinks", "pl_from, pl_namespace, pl_title", [(id, 0, f"Page_{id + 1}") for id in PAGES])
    insert("categorylinks", "cl_from, cl_to, cl_sortkey, cl_collation", [(id, f"Group_{id % 50}", f"PAGE {id}", "uppercase") for id in PAGES])
    run(f"UPDATE site_stats SET ss_total_pages = ss_total_pages + {len(PAGES)}, ss_good_articles = {len(PAGES)}")
    yield run("SELECT COUNT(*) FROM page JOIN revision ON rev_page = page_id")


with serve("wiki.test", "-t", WIKI) as site:
    for view in VIEWS:
        print(f"== view {view}\n{timeless(site.get('/' + view))}", flush=True)

    @step
    def write() -> Iterator[str]:
        yield script("edit", "--user=Editor", "--summary=New", "New page", stdin="Links to [[Page 200]]. [[Category:Fresh]]")
        yield script("edit", "--user=Editor", "--summary=Shorter", "Page 200", stdin="Changed. [[Category:Fresh]]")
        yield script("moveBatch", "--u=Editor", stdin="Page 300|Moved page\n")
        yield script("deleteBatch", "--u=Editor", stdin="Page 400\n")
        script("runJobs")
        for view in AFTER_WRITES:
            yield timeless(site.get("/" + view))


@step
def database_errors() -> list[str]:
    log = FOLDER / "errors"
    return log.read_text().splitlines() if log.exists() else []
