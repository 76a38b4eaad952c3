"""WordPress goes from unsharded to sharded while it serves pages and takes new posts."""

import difflib
import json
import os
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import cycle
from pathlib import Path
from threading import Event

import wordpress
from kit.cluster import Cluster
from kit.expect import equal, expect, until
from kit.workflow import Workflow
from php_site import Site, php, run, serve

from .advice import create_keyspace, suggest

KEYSPACE = "blog"
SCRIPT = Path(wordpress.__file__).with_suffix(".php")


def page(site: Site, path: str) -> str:
    text = site.get(path)
    # wordpress.php prints the errors of the database at the end of a page.
    expect("error: " not in text, f"{path}: {text[text.find('error: '):]:.1000}")
    expect(text.split()[1] in ("200", "301", "404"), f"{text:.1000}")
    return wordpress.timeless(text)


def read(site: Site, stop: Event, served: list[str]) -> None:
    for path in cycle(wordpress.PAGES):
        if stop.is_set():
            return
        page(site, path)
        served.append(path)


def write(stop: Event, written: list[tuple[int, int]]) -> None:
    while not stop.wait(0.5):
        said = php(SCRIPT, "write")
        expect("error: " not in said, f"writing: {said:.1000}")
        post, comment, *_ = json.loads(said)
        written.append((post, comment))


def shard_while_serving(cluster: Cluster, site: Site, written: list[tuple[int, int]]) -> Workflow:
    stop, served = Event(), list[str]()
    with ThreadPoolExecutor() as pool:
        clients: list[Future[None]] = [pool.submit(read, site, stop, served), pool.submit(write, stop, written)]

        def goes_on() -> None:
            pages, posts = len(served) + len(wordpress.PAGES), len(written) + 3
            until("WordPress has served all pages again", lambda: any(it.done() for it in clients) or (len(served) > pages and len(written) > posts))
            for ended in filter(Future.done, clients):
                ended.result()

        try:
            goes_on()
            best, vschema = suggest(cluster, KEYSPACE)
            for table, key in (("wp_posts", "ID"), ("wp_postmeta", "post_id")):
                equal(best["tables"][table].split(",")[0], f"by {key}", table)
            cluster.vtctl("keyspace", "shard", KEYSPACE, "--vschema", str(vschema), "--shards", "16", "--switch")
            goes_on()
        finally:
            stop.set()
    for client in clients:
        client.result()
    print(f"{len(served)} pages and {len(written)} posts meanwhile, without an error", flush=True)
    return Workflow(cluster, KEYSPACE)


def play(cluster: Cluster) -> None:
    create_keyspace(cluster, KEYSPACE)
    os.chdir(SCRIPT.parent)
    equal(list(wordpress.install()), ["installed\n"], "the installer's output")
    list(wordpress.fill())
    written = list[tuple[int, int]]()
    with serve("blog.test", "-q", SCRIPT) as site:
        workflow = shard_while_serving(cluster, site, written)
        stored = run("SELECT ID, comment_ID FROM wp_posts JOIN wp_comments ON comment_post_ID = ID WHERE post_content LIKE 'Changed through%'")
        equal(sorted(stored), sorted(written), "the new posts and their comments")
        # They all have one date, and the order of equal rows is undefined.
        run(f"UPDATE wp_posts SET post_date = post_date + INTERVAL ID SECOND, post_date_gmt = post_date WHERE ID > {wordpress.POSTS[-1]}")
        run(f"UPDATE wp_comments SET comment_date_gmt = comment_date + INTERVAL comment_ID SECOND WHERE comment_post_ID > {wordpress.POSTS[-1]}")
        sharded = [page(site, it) for it in wordpress.PAGES]
        workflow.do("back")
        for path, wanted in zip(wordpress.PAGES, sharded, strict=True):
            lines = difflib.unified_diff(wanted.splitlines(), page(site, path).splitlines(), n=0)
            equal([f"{it:.200}" for it in lines], [], f"the differences of {path} on the unsharded tables")
        workflow.switch_and_complete()
        equal([page(site, it) for it in wordpress.PAGES], sharded, "the pages at the end")
    del os.environ["VT_PASSWORD"]
