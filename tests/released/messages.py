#!/usr/bin/env python3
"""Extracts the messages of a release from a log of strace, for the programs in `writers`.

    messages.py control TRACE DIR         an executor's connections, and the leader's messages to its TaskManager
    messages.py relay TRACE DIR BLOBS     a request of each kind with its answer, checked against the blob store
    messages.py verifier TRACE DIR        the connections of a source and a sink to `perennial chaos`

Each fails if the log lacks what the fixture is for. The formats are decoded here from their documentation, without the product's code.
"""

import json
import re
import struct
import sys
import zlib
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

CALL = re.compile(r"\d+ +(\w+)\(\d+<((?:TCP|UNIX).*?\])>, (.*)\) += (\d+)")
STRING = re.compile(r'"((?:\\x..)*)"')
UPLOAD_MARK = 2**64 - 1
BATCH_MARK = 2**64 - 2


@dataclass
class Socket:
    """One end of a connection."""

    # The path at which a Unix socket was accepted, or `LOCAL->REMOTE`.
    name: str = ""
    sent: bytearray = field(default_factory=bytearray)
    received: bytearray = field(default_factory=bytearray)
    is_truncated: bool = False


def strings(text: str) -> bytes:
    return bytes.fromhex("".join(STRING.findall(text)).replace("\\x", ""))


def sockets(trace: Path) -> list[Socket]:
    """The sockets whose data is complete, in the order of their first use. The log needs the options `-z -yy -xx`."""
    found: defaultdict[str, Socket] = defaultdict(Socket)
    with trace.open() as lines:
        for call in filter(None, map(CALL.match, lines)):
            function, description, arguments, length = call.groups()
            protocol, address = description[:-1].split(":[", 1)
            # A Unix socket loses its peer when the peer closes, so only the inode identifies it.
            socket = found[address if protocol == "TCP" else re.split("[-,]", address)[0]]
            socket.name = socket.name or (address if protocol == "TCP" else strings(address).decode())
            data = strings(arguments)[: int(length)]
            socket.is_truncated |= len(data) < int(length)
            (socket.received if function == "recvfrom" else socket.sent).extend(data)
    return [socket for socket in found.values() if not socket.is_truncated]


def require(condition: object, problem: str) -> None:
    if not condition:
        sys.exit(problem)


def frames(stream: bytes, header: str) -> Iterator[bytes]:
    """The messages of a stream in which a header with the length precedes each."""
    while stream:
        start = struct.calcsize(header)
        end = start + struct.unpack_from(header, stream)[0]
        require(end <= len(stream), "a stream ends within a message")
        yield stream[start:end]
        stream = stream[end:]


def http2_bodies(connection: bytes) -> dict[int, bytes]:
    """The payload of the DATA frames that a server has sent, by stream."""
    bodies: defaultdict[int, bytes] = defaultdict(bytes)
    while connection:
        length, kind, stream = int.from_bytes(connection[:3], "big"), connection[3], int.from_bytes(connection[5:9], "big")
        if kind == 0:
            bodies[stream] += connection[9 : 9 + length]
        connection = connection[9 + length :]
    return bodies


def varint(data: bytes) -> tuple[int, bytes]:
    length = 1 + next(index for index, byte in enumerate(data) if byte < 0x80)
    return sum((byte & 0x7F) << 7 * index for index, byte in enumerate(data[:length])), data[length:]


def fields(message: bytes, *path: int) -> Iterator[bytes]:
    """The values at a path of field numbers in a protobuf message. A varint gives an empty value."""
    while message:
        tag, message = varint(message)
        length = {1: 8, 5: 4}.get(tag & 7)
        if length is None:
            number, message = varint(message)
            length = number if tag & 7 == 2 else 0
        value, message = message[:length], message[length:]
        if tag >> 3 == path[0]:
            yield from fields(value, *path[1:]) if path[1:] else [value]


def is_compact(deploy: bytes) -> bool:
    """Whether a `Deploy` has `placement_runs`, `repeats_union_list` and `repeats_broadcast`."""
    return all(list(fields(deploy, *path)) for path in [(5,), (1, 4, 3, 7), (1, 4, 3, 8)])


def control(trace: Path, to: Path) -> None:
    found = sockets(trace)
    first, second = [socket for socket in found if socket.name.endswith("/socket")]
    deploys = [deploy for command in frames(bytes(first.received), "<I") for deploy in fields(command, 3)]
    require(any(map(is_compact, deploys)), "the executor has received no compact deployment")
    for name, socket in [("started", first), ("adopted", second)]:
        (to / f"to-{name}-executor").write_bytes(socket.received)
        (to / f"from-{name}-executor").write_bytes(socket.sent)
    # Only the stream of commands has the artifact's arguments.
    (leader,) = [socket for socket in found if "->" in socket.name and b"--keys" in socket.received]
    (body,) = http2_bodies(bytes(leader.received)).values()
    deploys = [deploy for message in frames(body, ">xI") for deploy in fields(message, 5, 5)]
    require(any(map(is_compact, deploys)), "the TaskManager has received no compact deployment")
    (to / "from-leader").write_bytes(body)


def relay(trace: Path, to: Path, blobs: Path) -> None:
    found: dict[str, tuple[Socket, dict[str, object]]] = {}
    for socket in sockets(trace):
        if not socket.name.endswith("/relay") or len(socket.sent) < 2 or socket.sent[0] != 0:
            continue
        request, answer = bytes(socket.received), bytes(socket.sent[1:])
        lease_ms, _, start, end = struct.unpack_from("<4Q", request, 16)
        digest = (answer if start == UPLOAD_MARK else request[:32]).hex()
        blob = blobs / digest[:2] / digest
        if not blob.exists():
            continue
        content = blob.read_bytes()
        values: dict[str, object]
        if start == UPLOAD_MARK:
            kind = "upload"
            values = {"path": request[48:].decode(), "bytes": len(content), "crc": zlib.crc32(content), "lease_ms": lease_ms}
        else:
            kind = "batch" if start == BATCH_MARK else "range"
            ranges = list(struct.iter_unpack("<2Q", request[48:])) if start == BATCH_MARK else [(start, end)]
            parts = [content[start:end] for start, end in ranges]
            require(answer == b"".join(parts), f"the answer differs from {blob}")
            if kind == "batch" and len(set(ranges)) < 2:
                continue
            values = {"ranges": [{"start": start, "end": end} for start, end in ranges], "contents": [list(part) for part in parts]}
        found.setdefault(kind, (socket, {"digest": digest, **values}))
    require(len(found) == 3, f"the relay has answered only {list(found)}")
    for kind, (socket, values) in found.items():
        (to / f"{kind}.request").write_bytes(socket.received)
        (to / f"{kind}.answer").write_bytes(socket.sent)
        (to / f"{kind}.json").write_text(json.dumps(values))


def verifier(trace: Path, to: Path) -> None:
    sent = {socket.name: socket.sent for socket in sockets(trace)}
    for end, last_message in [("source", b'{"slice":'), ("sink", b'{"commit":')]:
        hello = b'{"hello":{"end":"%s"' % end.encode()
        (name,) = [name for name, data in sent.items() if data.startswith(hello) and last_message in data]
        (to / f"from-{end}").write_bytes(sent[name])
        (to / f"to-{end}").write_bytes(sent["->".join(reversed(name.split("->")))])


def main() -> None:
    match sys.argv[1:]:
        case ["control", trace, to]:
            control(Path(trace), Path(to))
        case ["relay", trace, to, blobs]:
            relay(Path(trace), Path(to), Path(blobs))
        case ["verifier", trace, to]:
            verifier(Path(trace), Path(to))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
