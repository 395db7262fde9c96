#!/bin/sh
# Installs or removes the manual, man pages and shell completions. Run it from the
# repository root. It uses neither git nor Go, so root can run it in another user's checkout.
#   share.sh install SHARE_DIR GENERATED_DIR   # GENERATED_DIR: output of cmd/internal/mangen
#   share.sh remove SHARE_DIR
set -eu
umask 022

share=${2:?}
doc=$share/doc/resilver
man=$share/man/man1
bash=$share/bash-completion/completions/resilver
zsh=$share/zsh/site-functions/_resilver
fish=$share/fish/vendor_completions.d/resilver.fish

# Also before installing, so that an upgrade leaves no obsolete pages.
rm -rf "$doc"
rm -f "$man/resilver.1.gz" "$man"/resilver-*.1.gz "$bash" "$zsh" "$fish"
[ "$1" = install ] || exit 0
generated=$3

# Keep the repository's layout, so that relative links work. Never copy all of deploy/:
# it may contain secrets.
for file in README.md CHANGELOG.md CONTRIBUTING.md LICENSE docs/*.md docs/*.png watchdog/series/words.txt \
	deploy/resilver.example.yaml deploy/compose.yaml deploy/container/haproxy.cfg deploy/kubernetes/databases.yaml \
	deploy/prometheus/resilver.rules.yml deploy/prometheus/scrape.example.yml deploy/grafana/resilver.json \
	deploy/proxysql/proxysql.yaml deploy/proxysql/setup.sql \
	deploy/haproxy/haproxy.cfg deploy/apparmor/resilver deploy/systemd/*.service deploy/systemd/*.d/*.conf; do
	install -Dm644 "$file" "$doc/$file"
done

# Earlier packages had these files outside deploy/, and users' configurations may point there.
for file in resilver.example.yaml prometheus/resilver.rules.yml prometheus/scrape.example.yml grafana/resilver.json \
	haproxy/haproxy.cfg apparmor/resilver systemd/resilver.service.d/scattered.conf; do
	install -Dm644 "deploy/$file" "$doc/${file#systemd/}"
done

mkdir -p "$man"
for page in "$generated"/*.1; do
	gzip -9n < "$page" > "$man/${page##*/}.gz"
done

install -Dm644 "$generated/resilver.bash" "$bash"
install -Dm644 "$generated/resilver.zsh" "$zsh"
install -Dm644 "$generated/resilver.fish" "$fish"
