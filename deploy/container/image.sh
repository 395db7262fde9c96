#!/bin/sh
# What `make image` does, at the top of a clone: the image of deploy/compose.yaml, and what
# that file needs beside it.
#   image.sh BASE [IMAGE]
set -eu
base=$1 image=${2:-}

# Compose calls a project by its file's directory, which is "deploy" in every clone, and its
# volumes by the project. So a clone gets a name of its own only before it has run anything:
# under another name it would not find its data.
if [ ! -e deploy/secrets ] && [ ! -e deploy/.env ]; then
	here=$(pwd -P)
	ran=$(docker ps --all --quiet --filter label=com.docker.compose.project=deploy --filter "label=com.docker.compose.project.working_dir=$here/deploy")
	if [ -z "$ran" ]; then
		name=resilver-$(echo "$here" | sha256sum | cut -c 1-6)
		cat > deploy/.env <<-END
			# Made once by \`make image\`. Keep it: the volumes with the data are found by this name.
			COMPOSE_PROJECT_NAME=$name
			RESILVER_IMAGE=${image:-$name}
			# A replica takes a dead primary's place; writes stop where two nodes are lost.
			RESILVER_POLICY_FAILOVER=auto
		END
		echo "this clone's project is called $name, by deploy/.env"
		if docker volume inspect deploy_db1 >/dev/null 2>&1; then
			echo "it has volumes of its own; to go on with deploy_db1 and the others of an earlier clone, remove that file, bring that clone's deploy/secrets, and run make image again"
		fi
	fi
fi

# The one that compose will look for.
image=${image:-${RESILVER_IMAGE:-$(sed -n 's/^RESILVER_IMAGE=//p' deploy/.env 2>/dev/null | tr -d "\"'" | tail -n 1)}}
docker build --file deploy/container/Dockerfile --build-arg BASE="$base" --tag "${image:-resilver-database}" bin

# The server's user must not read a secret, which accounts with the right FILE would then, too.
[ -d deploy/secrets ] || mkdir -m 700 deploy/secrets
for secret in deploy/secrets/cluster deploy/secrets/root; do
	[ -s $secret ] || od -An -N32 -tx1 /dev/urandom | tr -d ' \n' | xargs > $secret
	chmod 400 $secret
done
