#!/bin/sh
# Installs the module into a new program in both ways of docs/clients/go.md, and builds the tour.
# Run it from the repository's root. It uses no network, and none of the user's settings of git.
set -eu
root=$PWD
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export GOPROXY=off GOFLAGS=-modcacherw GOMODCACHE="$work/modules" GIT_ALLOW_PROTOCOL=file:https
export GIT_CONFIG_GLOBAL="$work/gitconfig" GIT_CONFIG_NOSYSTEM=1
# Otherwise git leaves a process behind, which could write to the folder while it is removed.
git config --global maintenance.auto false

begin() {
    mkdir "$work/$1"
    cd "$work/$1"
    cp "$root/examples/go/tour.go" .
    go mod init program
}

begin from-checkout
go mod edit -replace "pinion.invalid/pinion=$root/go"
go mod tidy
go build

# A repository of the present files, which need not be committed.
git init --quiet --initial-branch main "$work/repository"
cp -R "$root/go" "$work/repository"
git -C "$work/repository" add .
git -C "$work/repository" -c user.name=test -c user.email=test@pinion.invalid commit --quiet -m Go

begin from-git
git config --global "url.file://$work/repository.insteadOf" https://pinion.invalid/pinion
export GOPRIVATE=pinion.invalid
go mod edit -replace pinion.invalid/pinion=pinion.invalid/pinion.git/go@main
go mod tidy
go build
