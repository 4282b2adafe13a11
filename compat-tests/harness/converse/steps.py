"""The steps of a conversation and their text form, which is JSON.

Requests have references to values that differ between the brokers:

    "~name"         a name that no other conversation uses
    "$topic ~name"  the newest id of a topic; `$topic 1 ~name` is the one before
    "$7.MemberId"   a field of the response to step 7; elements of lists have an index: `$7.Members.0.MemberId`
    "$data"         the broker's log dir
    "$cluster"      the id of the broker's cluster

`\\udc80` to `\\udcff` in a string are the bytes 80 to ff, which are malformed UTF-8.
"""

import json
from dataclasses import asdict, dataclass, field


@dataclass(frozen=True)
class Step:
    """A request, with options for sending it."""

    number: int
    api: str
    version: int
    body: dict = field(default_factory=dict)
    #: Number of the connection. The broker responds to the requests of a connection in order.
    connection: int = 0
    #: True if the next step does not wait for this step's response.
    pipelined: bool = False
    #: `Field=value` or `Field!=value`: the request is repeated until its response has this value, or no longer has it.
    until: str = ""
    #: Number of zero bytes to add at the end of the body. A negative number removes bytes.
    stretch: int = 0

    def text(self) -> str:
        """Returns the step as a line that `parse` can read."""
        usual = asdict(Step(self.number, self.api, self.version, self.body))
        extra = {name: value for name, value in asdict(self).items() if value != usual[name]}
        body = json.dumps(self.body, ensure_ascii=False).encode(errors="backslashreplace").decode()
        words = [str(self.number), self.api, str(self.version), body]
        return " ".join(words + ([json.dumps(extra)] if extra else []))

    @classmethod
    def parse(cls, line: str) -> Step:
        """Parses a line of `text`."""
        number, api, version, rest = line.split(" ", 3)
        body, end = json.JSONDecoder().raw_decode(rest)
        return cls(int(number), api, int(version), body, **json.loads(rest[end:].strip() or "{}"))
