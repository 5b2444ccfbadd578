"""Sends the notes of running jobs. It is separate from the renewals, so a slow or refused note costs no lease."""

from ._attempt import note_arguments
from ._errors import ServerError
from ._group import Group
from ._held import HeldJobs

REPORT_SECONDS = 0.25


class Progress:
    def __init__(self, group: Group, held: HeldJobs) -> None:
        self.group, self.held = group, held

    def report(self) -> None:
        self.held.tick(REPORT_SECONDS)
        changed = {
            each: each.job._notes
            for each in self.held.snapshot()
            if not each.result and each.job._notes != each.reported
        }
        if not changed:
            return
        commands = [self.group.xsettle(["RENEW", *note_arguments(notes)], [each]) for each, notes in changed.items()]
        for (attempt, notes), reply in zip(changed.items(), self.group.send(commands), strict=True):
            if not (isinstance(reply, ServerError) and reply.code == "OOM"):
                attempt.reported = notes
