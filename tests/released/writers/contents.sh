# shellcheck shell=bash
# Lets a writer check that a savepoint or checkpoint contains the format that it is recorded for. Each check takes the directory, and a
# jq condition that has to hold for at least one item.

# Fails unless the condition holds for one of the JSON values on standard input.
require_any() { jq -es "any($2)" >/dev/null || { echo "$1 has nothing with: $2" >&2; return 1; }; }

# The items are the states in the headers of the state files, each with the `file_version` of its file.
require_state() {
  local file version length
  for file in "$1"/*.state; do
    [[ $(head -c 4 "$file") = PRNS ]] || continue
    read -r version length < <(od -An -tu4 --endian=little -j4 -N8 "$file")
    head -c $((12 + length)) "$file" | tail -c +13 | jq ".states[] + {file_version: $version}"
  done | require_any "$@"
}

# The items are the definitions of SQL operators.
require_definition() { jq '.vertices[]?.operators[].states[]? | select(.name == "definition-1").types[1] | fromjson' "$1/_metadata" | require_any "$@"; }

# The items are the elements of list state, as strings with a character for each byte.
require_list_element() { jq '.vertices[]?.subtasks[].operators[].list[] | implode' "$1/_metadata" | require_any "$@"; }
