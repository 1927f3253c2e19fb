# shellcheck shell=bash
# The version, maintainer and changelog of the Debian package, for packaging/build and packaging/release.

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
maintainer=$(sed -n 's/^maintainer = "\(.*\)"/\1/p' Cargo.toml)
[ -z "${DEBEMAIL:-}" ] || maintainer="${DEBFULLNAME:-steerdns} <$DEBEMAIL>"
: "${SOURCE_DATE_EPOCH:=$(git log -1 --format=%ct 2>/dev/null || date +%s)}"

write_changelog() {
  # The package has the manual in the same directory as CHANGELOG.md.
  sed 's,](docs/,](,g' CHANGELOG.md >target/pages/CHANGELOG.md
  printf 'steerdns (%s-1) stable; urgency=medium\n\n  * See CHANGELOG.md for the list of changes.\n\n -- %s  %s\n' \
    "$version" "$maintainer" "$(date -R -d "@$SOURCE_DATE_EPOCH")" >target/pages/changelog
}
