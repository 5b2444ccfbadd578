from django.http import HttpRequest, HttpResponse
from django.urls import path
from django.views.decorators.http import require_POST
from pydantic import TypeAdapter, ValidationError

from .tasks import invite


@require_POST
def invites(request: HttpRequest) -> HttpResponse:
    try:
        emails = TypeAdapter(list[str]).validate_json(request.body)
    except ValidationError:
        return HttpResponse("send a JSON list of addresses", status=400)
    for email in emails:
        invite.options(id=f"invite-{email}").add(email)  # With an id, the client can safely repeat its request.
    return HttpResponse(status=202)


urlpatterns = [path("invites", invites)]
