"""The site's own models. With the new Wagtail it gets one more, so its own migration adds keys too."""

import wagtail
from django.conf import settings
from django.db import models
from django.http import HttpRequest, JsonResponse
from modelcluster.contrib.taggit import ClusterTaggableManager
from modelcluster.fields import ParentalKey
from taggit.models import TaggedItemBase
from wagtail.admin.panels import FieldPanel
from wagtail.models import Page
from wagtail.search.index import SearchField

IS_UPGRADED = wagtail.VERSION[0] > 3


class ArticleTag(TaggedItemBase):
    content_object = ParentalKey("journal.Article", on_delete=models.CASCADE, related_name="tagged_items")


class Article(Page):
    body = models.TextField(blank=True)
    see_also = models.ForeignKey(Page, null=True, blank=True, on_delete=models.SET_NULL, related_name="+")
    tags = ClusterTaggableManager(through=ArticleTag, blank=True)

    content_panels = (*Page.content_panels, FieldPanel("body"), FieldPanel("see_also"), FieldPanel("tags"))
    search_fields = [*Page.search_fields, SearchField("body")]  # noqa: RUF012 - Wagtail adds lists to it

    def serve(self, request: HttpRequest) -> JsonResponse:
        children = self.get_children().live().values_list("title", flat=True)
        return JsonResponse({"title": self.title, "body": self.body[:40], "tags": sorted(self.tags.names()), "children": list(children)})


if IS_UPGRADED:

    class Rating(models.Model):
        article = models.ForeignKey(Article, on_delete=models.CASCADE, related_name="ratings")
        user = models.ForeignKey(settings.AUTH_USER_MODEL, on_delete=models.CASCADE)
        stars = models.PositiveSmallIntegerField()

        class Meta:
            unique_together = (("article", "user"),)
