"""Reads Iceberg tables with DuckDB. src/iceberg/engines.rs describes the protocol."""

import json
import sys
from importlib.resources import files
from pathlib import Path
from urllib.request import Request, urlopen
from uuid import uuid4

import duckdb

# By DuckDB's type: the expression that prints a value, and the expression that parses that text.
CONVERSIONS = {
    "TIMESTAMP": ("epoch_us({})", "make_timestamp(?::BIGINT)"),
    "TIMESTAMP WITH TIME ZONE": ("epoch_us({})", "make_timestamptz(?::BIGINT)"),
    "DATE": ("{} - DATE '1970-01-01'", "DATE '1970-01-01' + ?::INTEGER"),
    "BLOB": ("lower(hex({}))", "unhex(?)"),
}


def connect():
    """DuckDB loads an extension only if it has the signature of DuckDB's makers."""
    connection = duckdb.connect(config={"autoinstall_known_extensions": False, "enable_external_file_cache": False, "threads": 1})
    for name in ["avro", "iceberg"]:
        connection.load_extension(str(files(f"duckdb_extension_{name}") / f"extensions/v{duckdb.__version__}/{name}.duckdb_extension"))
    connection.execute("SET TimeZone = 'UTC'; SET enable_progress_bar = false")
    return connection


def locate(catalog, name):
    """The table's directory in a hadoop catalog. Otherwise a copy of its metadata, which the REST catalog keeps only in memory."""
    namespace, table = name.split(".")
    if catalog.startswith("file://"):
        return Path(catalog.removeprefix("file://"), namespace, table)
    with urlopen(Request(f"{catalog}/v1/namespaces/{namespace}/tables/{table}", headers={"X-Other-Engine": "DuckDB"})) as response:
        copy = Path(f"{uuid4()}.metadata.json").absolute()
        copy.write_text(json.dumps(json.load(response)["metadata"]))
        return copy


def rows(connection, location, columns, column=None, operator=None, value=None):
    scan = f"iceberg_scan('{location}')"
    types = {name: kind for name, kind, *_ in connection.execute(f"DESCRIBE FROM {scan}").fetchall()}
    conversions = {name: CONVERSIONS.get(kind, ("{}", f"?::{kind}")) for name, kind in types.items()}
    values = [conversions[name][0].format(f'"{name}"') for name in (types if columns == "*" else columns.split(", "))]
    query = f"SELECT {', '.join(f'({value})::VARCHAR' for value in values)} FROM {scan}"
    result = (
        connection.execute(f'{query} WHERE "{column}" {operator} {conversions[column][1]}', [value])
        if column
        else connection.execute(query)
    )
    return ["|".join("null" if text is None else text.replace("\n", "\\n") for text in row) for row in result.fetchall()]


def main():
    connection = connect()
    for line in sys.stdin:
        catalog, name, _, *arguments = line.removesuffix("\n").split("\t")
        answer = rows(connection, locate(catalog, name), *arguments)
        print(len(answer), *answer, sep="\n", flush=True)


main()
