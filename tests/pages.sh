# For suites that run the commands of a manual page as written. They source this file.
# shellcheck shell=bash

# Prints a `console` block of a page: the page, the heading of the section, and which block of it (the first by default).
# The empty heading stands for the text before the first section. A fourth argument names another language than `console`.
block() {
  awk -v heading="## $2" -v wanted="${3:-1}" -v language="${4:-console}" '
    BEGIN { here = heading == "## " }
    /^```/ { inside = !inside; selected = inside && here && $0 == "```" language && ++count == wanted; next }
    !inside && /^## / { here = $0 == heading }
    selected { print; found = 1 }
    END { if (!found) print "echo \"" FILENAME " has no block " wanted " under " heading "\" >&2; exit 1" }' "$1"
}

# Fails unless the page has this many `console` blocks, so that a new one is not left untested.
expect_blocks() {
  [[ $(grep -c '^```console' "$1") == "$2" ]] || fail "$1 no longer has $2 blocks of commands: update $0"
}

fail() {
  echo "FAILED: $*" >&2
  exit 1
}

# Waits for a condition: its description, then a command that succeeds when it holds.
await() {
  local deadline=$((SECONDS + 240)) output
  until output=$("${@:2}" 2>&1); do
    ((SECONDS < deadline)) || fail "timed out waiting for $1"$'\n'"$output"
    sleep 0.5
  done
}

# Reads the complete output of the sample job `exactly_once`, run with this parallelism, and fails unless it is exact:
# each key has every count once, and the indices of each source subtask have no gap and no duplicate.
verify_output() {
  awk -F, -v parallelism="$1" '
    counts[$1, $2]++ || indices[$3]++ { duplicates++ }
    $2 > last[$1] { counted += $2 - last[$1]; last[$1] = $2 }
    { subtask = $3 % parallelism; n = int($3 / parallelism) + 1 }
    n > top[subtask] { generated += n - top[subtask]; top[subtask] = n }
    END {
      printf "%d lines, %d duplicates, %d by the counts, %d by the indices\n", NR, duplicates, counted, generated
      exit !(NR && !duplicates && counted == NR && generated == NR)
    }'
}
