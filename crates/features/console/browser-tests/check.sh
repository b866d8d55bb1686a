#!/usr/bin/env bash
# Checks the console's files without running them. Needs `biome` 2 and `tsc` 5 on PATH.
set -euo pipefail
cd "$(dirname "$0")/.."
readonly BYTES_MAX=400000

fail() { echo "console: $1" >&2; exit 1; }

biome lint --error-on-warnings .
# conda-forge's wrapper finds its files by this variable.
CONDA_PREFIX=$(dirname "$(command -v tsc)")/.. tsc --project .

(cd assets/vendor && grep -E '^[0-9a-f]{64}  ' README.md | sha256sum --check --quiet) || fail "a vendored file has changed"

served=$(cd assets && find . -type f ! -name '*.d.ts' ! -name '*.md' | cut -c3- | LC_ALL=C sort)
diff <(echo "$served") <(sed -n 's/^    "\([^"]*\)",$/\1/p' src/assets.rs) || fail "src/assets.rs does not list the files of assets"

bytes=$(cd assets && echo "$served" | xargs cat | wc -c)
((bytes <= BYTES_MAX)) || fail "the assets have $bytes bytes, at most $BYTES_MAX are wanted"

if grep -rnE 'innerHTML|outerHTML|insertAdjacentHTML|dangerouslySet|document\.(write|cookie)' assets --exclude-dir=vendor; then
    fail "the pages may neither make markup from text nor use cookies"
fi
echo "console: checked, $bytes bytes"
