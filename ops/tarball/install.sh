#!/bin/sh
# Installs or upgrades Plimsoll under a prefix. Starts and restarts nothing.
set -eu

prefix=${1:-/usr/local}
case "$#:$prefix" in
*[!A-Za-z0-9_./:+-]*) echo "install.sh: the prefix may contain only letters, digits and _./+-" >&2; exit 2 ;;
[01]:/*) ;;
*) echo "usage: install.sh [PREFIX]    (an absolute path; default: /usr/local)" >&2; exit 2 ;;
esac
prefix=${prefix%/}
cd "$(dirname "$0")"
umask 022

# Each file is replaced by a rename, so that a running or restarting process finds a whole binary.
find bin lib share -type f | while read -r file; do
    new=$prefix/$file.new
    mkdir -p "${new%/*}"
    case "$file" in
    *.service) sed "s|/usr/local/bin/|$prefix/bin/|" "$file" >"$new" ;;
    bin/*) install -m 0755 "$file" "$new" ;;
    *) install -m 0644 "$file" "$new" ;;
    esac
    mv -f "$new" "$prefix/$file"
done
echo "Installed $prefix/bin/plimsoll. To run it as a service, see $prefix/share/doc/plimsoll/docs/start/install.md."
