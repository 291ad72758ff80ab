#!/bin/sh
# Installs the kuorum binary for this machine, after verifying its checksum.
#
#   KUORUM_INSTALL_DIR   where to put it; default: /usr/local/bin if that is writable, otherwise ~/.local/bin
#   KUORUM_BASE_URL      a mirror of the release directory
set -eu

version='@VERSION@'
base_url=${KUORUM_BASE_URL:-'@BASE_URL@'}

fail() {
    echo "kuorum was not installed: $*" >&2
    exit 1
}

architecture() {
    case $(uname -sm) in
    "Linux x86_64") echo amd64 ;;
    "Linux aarch64") echo arm64 ;;
    *) fail "there is no binary for $(uname -sm), only for Linux on amd64 and arm64" ;;
    esac
}

default_directory() {
    if [ -w /usr/local/bin ]; then echo /usr/local/bin; else echo "$HOME/.local/bin"; fi
}

download() {
    if command -v curl >/dev/null; then
        curl -fsSL --retry 3 -o "$work/$1" "${base_url%/}/$1"
    elif command -v wget >/dev/null; then
        wget -q -O "$work/$1" "${base_url%/}/$1"
    else
        fail "curl or wget is required"
    fi || fail "cannot download $1"
}

verify() {
    actual=$(cd "$work" && sha256sum "$1")
    grep -qxF "$actual" "$work/SHA256SUMS" || fail "the checksum of $1 does not match SHA256SUMS"
}

main() {
    [ $# = 0 ] || fail "this script takes no arguments; KUORUM_INSTALL_DIR selects the directory"
    name=kuorum_${version}_$(architecture)
    directory=${KUORUM_INSTALL_DIR:-$(default_directory)}
    # In the same directory, a rename replaces the binary atomically, even while it runs.
    work=$(mkdir -p "$directory" && mktemp -d "$directory/.kuorum.XXXXXX") ||
        fail "cannot write to $directory; set KUORUM_INSTALL_DIR to another directory"
    trap 'rm -rf "$work"' EXIT
    trap 'exit 1' HUP INT TERM

    download SHA256SUMS
    download "$name.tar.gz"
    verify "$name.tar.gz"
    tar -xzOf "$work/$name.tar.gz" "$name/bin/kuorum" >"$work/kuorum"
    chmod 0755 "$work/kuorum"
    "$work/kuorum" --version >/dev/null || fail "the binary does not run on this machine; it needs glibc 2.28 or later"
    mv -f "$work/kuorum" "$directory/"

    echo "Installed kuorum $version as $directory/kuorum."
    if [ "$(command -v kuorum)" != "$directory/kuorum" ]; then
        echo "Put it on the PATH with: export PATH=\"$directory:\$PATH\""
    fi
    echo "Start a server with: kuorum dev"
}

# A truncated download of this script runs nothing.
main "$@"
