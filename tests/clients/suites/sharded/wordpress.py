"""WordPress: its own installer, 25,000 posts, its pages, and writes through its own functions."""

import datetime
import json
import re
from collections.abc import Iterator

from php_site import insert, php, run, serve
from steps import step

POSTS = range(101, 25101)
CATEGORIES, TAGS = range(10, 30), range(30, 130)
PAGES = (
    "/", "/?paged=2", "/?paged=2000", "/?p=12340", "/?name=post-777", "/?cat=12", "/?cat=12&paged=30", "/?tag=tag-7", "/?m=202103",
    "/?author=1&paged=3", "/?s=1234", "/?feed=rss2", "/?feed=comments-rss2", "/?page_id=2", "/?p=99999", "/?sitemap=posts&sitemap-subtype=post&paged=3",
    "/?rest_route=/wp/v2/posts&per_page=5&page=40", "/?rest_route=/wp/v2/comments", "/?rest_route=/wp/v2/categories",
)


def date(number: int) -> datetime.datetime:
    return datetime.datetime.fromisoformat("2020-01-01") + datetime.timedelta(hours=number)


def timeless(page: str) -> str:
    """Without the time of the last change, which is now, and without nonces and random hosts."""
    return re.sub(r"<lastBuildDate>.*|nonce[^\n]*|\d\.gravatar", "", page)


def install() -> Iterator[str]:
    yield php("wordpress.php", "install")
    run("UPDATE wp_posts SET post_date = '2019-01-01' + INTERVAL ID DAY, post_date_gmt = post_date, post_modified = post_date, post_modified_gmt = post_date")
    run("UPDATE wp_comments SET comment_date = '2019-02-01', comment_date_gmt = comment_date")


def fill() -> Iterator[object]:
    terms = [(id, "category", f"category-{id}") for id in CATEGORIES] + [(id, "post_tag", f"tag-{id - TAGS[0]}") for id in TAGS]
    insert("wp_terms", "term_id, name, slug", [(id, name, name) for id, _, name in terms])
    insert("wp_term_taxonomy", "term_taxonomy_id, term_id, taxonomy, count", [(id, id, kind, 250) for id, kind, _ in terms])
    insert(
        "wp_posts",
        "ID, post_author, post_title, post_name, post_content, comment_count, post_date, post_date_gmt, post_modified, post_modified_gmt",
        [(id, 1, f"Post {id}", f"post-{id}", f"Text number {id} on blue glass: é 🪟", int(id % 10 == 0), *[date(id)] * 4) for id in POSTS],
    )
    insert("wp_postmeta", "post_id, meta_key, meta_value", [(id, "colour", "red" if id % 7 == 0 else "blue") for id in POSTS])
    insert("wp_term_relationships", "object_id, term_taxonomy_id", [(id, some[id % len(some)]) for id in POSTS for some in (CATEGORIES, TAGS)])
    insert(
        "wp_comments",
        "comment_ID, comment_post_ID, comment_author, comment_content, comment_date, comment_date_gmt",
        [(id, id, "Reader", f"On {id}", date(id + 1), date(id + 1)) for id in POSTS if id % 10 == 0],
    )
    yield run("SELECT COUNT(*), COUNT(DISTINCT meta_id) FROM wp_posts JOIN wp_postmeta ON post_id = ID")


def main() -> None:
    step(install)
    step(fill)
    with serve("blog.test", "wordpress.php") as site:
        for path in PAGES:
            print(f"== page {path}\n{timeless(site.get(path))}", flush=True)

        @step
        def write() -> Iterator[object]:
            post, comment, *seen = json.loads(php("wordpress.php", "write"))
            yield seen
            for path in ("/", f"/?p={post}", "/?cat=11", "/?p=25000", "/?p=24990"):
                # New ids may have gaps.
                page = timeless(site.get(path)).replace(f"comment-{comment}", "comment-NEW").replace(f'commentid="{comment}"', "")
                yield re.sub(rf"\b{post}\b|replytocom=\d+", "NEW", page)


if __name__ == "__main__":
    main()
