#!/usr/bin/env bash
# usage: publish.sh DIR TAG
#
# Publishes the packages in DIR on npm, and all files in DIR as a GitHub release. After a failure it can run again.
# Without NPM_TOKEN, npm authenticates the workflow as a trusted publisher.
set -euo pipefail

cd "$1"
tag=$2
version=${tag#v}
[ -e "eraft-$version.tgz" ] || { echo "The tag $tag differs from the version in package.json." >&2 && exit 1; }

dist_tag=latest
is_prerelease=false
if [[ $version == *-* ]]; then dist_tag=next is_prerelease=true; fi
# A fix for an older version must not replace the newest one as the default.
errors=$(mktemp)
newest=$(npm view eraft version 2>"$errors") || grep -q E404 "$errors" || { cat "$errors" >&2 && exit 1; }
rm "$errors"
if [ "$dist_tag" = latest ] && ! printf '%s\n' "${newest%%-*}" "$version" | sort --version-sort --check=quiet; then
  dist_tag=maintenance
fi

registry=$(npm config get registry)
credentials=()
[ -z "${NPM_TOKEN:-}" ] || credentials=("npm_config_${registry#*:}:_authToken=$NPM_TOKEN")

# The main package comes last, so that it can never be installed without its addon.
for file in eraft-{linux,darwin}-*.tgz "eraft-$version.tgz"; do
  published=$(npm view "${file%-"$version".tgz}@$version" dist.integrity 2>/dev/null || true)
  # Skip a package that is already published with the same contents. If the contents differ, `npm publish` fails.
  [ "$published" != "sha512-$(openssl dgst -sha512 -binary "$file" | openssl base64 -A)" ] || continue
  env "${credentials[@]}" npm publish "./$file" --provenance --access public --tag "$dist_tag"
done

sha256sum eraft-* >SHA256SUMS
flags=(--prerelease="$is_prerelease")
[ "$dist_tag" = latest ] || flags+=(--latest=false)
if gh release view "$tag" >/dev/null 2>&1; then
  gh release upload "$tag" --clobber eraft-* SHA256SUMS
  gh release edit "$tag" --draft=false "${flags[@]}"
else
  gh release create "$tag" --verify-tag --generate-notes "${flags[@]}" eraft-* SHA256SUMS
fi
