"""Documents and their ids, read from `_source`."""

import json
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

from local_servers import start_opensearch
from matrix import Batch, Route, Sink, declare, select
from shell import Shell
from values import Value, parse_json


class Index(Sink):
    def __init__(self, url: str, name: str, key: str, refuses: tuple[str, ...] = ()) -> None:
        super().__init__(f"opensearch, {name}", ["opensearch sink"], refuses)
        self.url, self.index = url, name
        self.constraint = f", PRIMARY KEY ({key}) NOT ENFORCED" if key else ""
        # A mapping decides what is searched, and never changes `_source`. Without one, the field can have any type.
        self.request("PUT", "", {"mappings": {"dynamic": False}})

    def request(self, method: str, path: str, body: Any = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self.url}/{self.index}{path}", data, {"Content-Type": "application/json"}, method=method)
        with urllib.request.urlopen(request, timeout=60) as response:
            return parse_json(response.read())

    def options(self, column: str, batch: int) -> str:
        return f"'connector' = 'opensearch', 'hosts' = '{self.url}', 'index' = '{self.index}', 'sink.delivery-guarantee' = 'at-least-once'"

    def read(self) -> Iterator[tuple[int, Value]]:
        self.request("POST", "/_refresh")
        for hit in self.request("GET", "/_search?size=10000")["hits"]["hits"]:
            id = int(hit["_source"]["id"])
            yield id, self.written[id].sql_type.decode(hit["_source"]["v"])


class Updates(Index):
    """The server parses and rewrites a document that is updated."""

    def write(self, shell: Shell, batch: Batch) -> None:
        self.written |= batch
        sql_type = next(iter(batch.values())).sql_type
        if not sql_type.is_interval:
            table = declare(f"batch INT, id INT, v {sql_type.name}{self.constraint}", self.options("", 0))
            query, mode = select(batch)
            shell.run(f"{table} INSERT INTO t SELECT 0, id, v FROM ({query})", mode)
        super().write(shell, batch)


def routes(cleanup: ExitStack) -> Iterator[Route]:
    url = start_opensearch(cleanup)
    yield Index(url, "appends", "")
    yield Updates(url, "updates", "id")
    yield Index(url, "keys", "batch, v", ("Bytes", "Array", "Map", "Multiset", "Row"))
